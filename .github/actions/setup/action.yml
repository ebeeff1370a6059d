name: setup
description: Installs the tools of `make` in Rust's container, and restores the compiled dependencies.

inputs:
  save-cache:
    description: Whether this job replaces the cache, which all jobs share.
    default: "false"

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version: 22
    # For the prebuilt RocksDB and tools.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        rustup component add clippy rustfmt
        git config --global --add safe.directory "$PWD"
        echo "CARGO_TARGET_DIR=$PWD/target" >>"$GITHUB_ENV"
    # Keeps only dependencies. The whole build folder would exceed the cache's limit.
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: test
        save-if: ${{ inputs.save-cache }}
        cache-on-failure: true
