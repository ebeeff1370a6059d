# The commands of this project. `make help` lists them. `check` never edits a file, `fix` does.

# All clones of this user share their compiled files.
SHARED_TARGET := $(shell .ci/cache)/target
export CARGO_TARGET_DIR ?= $(SHARED_TARGET)
# Cargo with a prebuilt RocksDB, and with Clippy. Builds select the whole workspace, so that dependencies keep the same features.
CARGO := .ci/cargo
# The quick tests use the unoptimised build of `make run`. Only long runs repay the time that optimising takes (decision 1).
export PROFILE = dev
test-extended test-all sim sim-mutants long-runs soak: PROFILE = test
BUILD = $(CARGO) build --workspace --profile $(PROFILE) --bins --examples --tests --keep-going
NEXTEST = $(CARGO) nextest run --workspace --cargo-profile $(PROFILE)
CHAOS := .ci/no-panics $(CARGO_TARGET_DIR)/debug/chaos
# Releases go where a plain `cargo build --release` puts them, so that neither repeats the work of the other.
RELEASE_TARGET := $(or $(filter-out $(SHARED_TARGET),$(CARGO_TARGET_DIR)),target)
RELEASE_BUILD := cargo build --release --locked --target-dir $(RELEASE_TARGET)
RELEASE := $(RELEASE_TARGET)/release
DIST := target/dist
export SKIPPED_TESTS := $(CARGO_TARGET_DIR)/skipped-tests.txt
ARGS ?=

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: $(shell sed -nE 's/^([a-z0-9-]+):( .*)?$$/\1/p' Makefile)

help: ## list the commands
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*##/\t/' | expand -t 14

setup: ## install what building needs (libclang, Node)
	@.ci/setup build

npm-clients: setup
	@.ci/clients npm

clients: npm-clients ## install the clients and servers of `make test-extended`; asks first
	@.ci/setup extended
	@.ci/clients python
	@.ci/clients node-opcua
	@.ci/clients seaweedfs
	@.ci/clients grpcurl

run: setup ## run a hub with a demo on this machine: make run ARGS="--no-demo --nodes 3", or ARGS=--sites
	@.ci/dev --demo $(ARGS)

env: ## put the program of `make run` on the PATH: eval "$(make -s env)"
	@echo 'export PATH="$(CARGO_TARGET_DIR)/run:$$PATH"'

build: setup ## build the programs and the tests, with lints
	$(BUILD)

test: ## run the checks and the quick tests; needs no root, and no more system packages than `make run`
	@.ci/stages npm-clients build check quick-suite
	@tests=$$(NEXTEST_LOG=warn $(CARGO) nextest list --workspace --cargo-profile $(PROFILE) --profile extended --cargo-quiet --message-format oneline) && \
		echo "$$tests" | .ci/left-out

test-extended: ## run the other tests of CI: third-party servers, the browser, faults
	@.ci/stages clients build extended-suite

test-all: test test-extended ## both, then large clients, long runs, the book and the packages
	@.ci/stages large-clients long-runs fuzz book dist-test newest-clients

quick-suite:
	$(NEXTEST) --profile quick $(ARGS)

extended-suite:
	$(NEXTEST) --profile extended $(ARGS)

suite: npm-clients ## run quick and extended tests by name, without the checks: make suite ARGS=failover
	$(NEXTEST) $(ARGS)

# `drover` has no unit tests. Selecting it gives the dependencies the features of the whole workspace (decision 46).
unit: setup ## run the tests beside the code, or those of one package: make unit PACKAGE=mqtt ARGS=codec
	$(CARGO) nextest run --cargo-profile $(PROFILE) $(if $(PACKAGE),-p drover-$(PACKAGE) -p drover,--workspace) --lib $(ARGS)

e2e: npm-clients ## run the tests of whole processes: make e2e ARGS=failover
	$(CARGO) build --workspace --profile $(PROFILE) --bin drover --example drover-newer
	$(NEXTEST) --test e2e $(ARGS)

large-clients: build clients ## install and run the clients that are too large for CI: JDBC, Go, ODBC, DuckDB, gateways, Home Assistant, Node-RED, OpenAPI tools
	@.ci/setup large
	@.ci/clients large
	$(NEXTEST) --test e2e --ignore-default-filter ::large::

newest-clients: build clients ## run the tests of the Python and Node clients with the newest version of each
	@.ci/clients newest
	TEST_CLIENTS=.env/newest $(NEXTEST) --test e2e -E 'test(/::needs_.*(python|npm)/) and not test(chromium)' $(ARGS)

upgrade-test: build ## upgrade a loaded cluster from a real earlier build: make upgrade-test FROM=v0.1.0
	earlier=$$(.ci/earlier $(or $(FROM),$(error name a revision: make upgrade-test FROM=v0.1.0))) && \
		UPGRADE_FROM=$$earlier $(NEXTEST) --test e2e --ignore-default-filter upgrade::on_demand::

fixture: build clients ## store a data folder and a backup of the latest feature level in tests/data/fixtures
	KEEP_FIXTURE=1 $(NEXTEST) --test e2e --ignore-default-filter fixtures::on_demand::

long-runs: build clients
	$(NEXTEST) -E 'test(/::needs_.*minutes/)'
	PROPTEST_CASES=1280 $(NEXTEST) --lib 10_000_devices raft::tests::sealed::
	SEEDS=10 $(NEXTEST) --test simulation no_false_will
	$(CHAOS) sim --seeds 200
	$(CHAOS) grow --nodes 50
	$(CHAOS) grow --nodes 50 --shards 128
	$(CHAOS) run --minutes 10

sim: build ## run the simulation: make sim ARGS="--seeds 100"
	$(CHAOS) sim $(ARGS)

sim-mutants: setup ## plant one mistake after the other: the simulation must find each
	$(NEXTEST) --test simulation --no-capture planted

mutants: setup ## count how many of 100 random mutants of cluster/core its tests catch: make mutants SEED=2 ARGS=drover-cluster
	@.ci/mutants $(ARGS)

fuzz: setup ## run each fuzz target under libFuzzer: make fuzz FUZZ_SECONDS=600 ARGS="mqtt https"
	@.ci/fuzz $(ARGS)

chaos: build ## kill nodes of a real cluster and check the promises: make chaos ARGS="--minutes 10"
	$(CHAOS) kill $(ARGS)

faults: build clients ## cut networks, disks and power of a real cluster once each and check the promises
	$(NEXTEST) --test faults --no-capture every_kind

faults-proof: build clients ## let disks lie about syncs: the checks must then find lost messages
	$(NEXTEST) --test faults --no-capture disks_that_lie

faults-hour: clients ## put an aged hub of the release build under faults for an hour, and write a page for the manual
	$(RELEASE_BUILD) --bins
	.ci/no-panics $(RELEASE)/chaos run --minutes 60 --aged --scheduled-backups --report $(RELEASE_TARGET)/faults-hour $(ARGS)

soak: build clients ## cut networks, disks and power of a real cluster, seed after seed, until stopped or something breaks
	$(CHAOS) run --until-stopped --minutes 10 --report $(CARGO_TARGET_DIR)/soak $(ARGS)

release: setup ## build the program for production, with RocksDB from its source, and print its path
	$(RELEASE_BUILD) --bin drover
	@echo $(RELEASE)/drover

dist: release ## build an archive, a Debian package and an OCI image into target/dist
	deploy/dist $(RELEASE)/drover $(DIST)

dist-test: dist ## install and run these packages; needs root
	deploy/test $(DIST)

install-test: setup ## install the last commit with `cargo install --git --debug` and try it; compiles everything anew
	deploy/test-install $(ARGS)

bench: clients ## measure the release build for about 65 minutes, and write its tables; resumes: make bench ARGS="--stop-after 20m"
	@.ci/setup bench
	@.ci/clients gateway
	$(RELEASE_BUILD) --bins
	$(RELEASE)/chaos bench $(ARGS)

# This builds nothing. `make bench` has changed the manual, so a build would give another program, with results of its own.
bench-long: ## after `make bench`, add the soak: a million devices for an hour
	$(RELEASE)/chaos bench --only soak $(ARGS)

check: build ## formatting, lints, layers, stable interfaces and formats, licences; edits nothing
	cargo fmt --all --check
	@cargo clippy --version >/dev/null
	@# Cargo repeats the warnings of a finished build.
	@! $(BUILD) --quiet --color never --message-format short 2>&1 | grep ': warning'
	$(CARGO) test --quiet --workspace --profile $(PROFILE) --test tidy
	@cd node/console && npm run --silent check
	node tests/stability.mjs
	node tests/guards/released.mjs
	node --test tests/guards/history.test.mjs
	.ci/lint
	@.ci/deny

fix: setup ## format, and apply what clippy can apply
	cargo fmt --all
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cd node/console && npm run --silent format

book: ## build the manual into target/book
	.ci/tool mdbook build docs --dest-dir $(CURDIR)/target/book

doc: setup ## build the pages of the code
	$(CARGO) doc --workspace --no-deps --document-private-items

screenshot: build clients ## take the README's screenshot
	NODE_PATH=.env/node/node_modules node tests/clients/screenshot.js $(CARGO_TARGET_DIR)/debug/drover docs/console.png
