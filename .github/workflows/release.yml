# A tag such as v0.1.0 builds the packages for amd64 and arm64, tests the upgrade from the previous release, and attaches
# the packages to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    # Debian 12 is the oldest supported system. The tests run containers, which needs privileges.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - name: Check that the tag is the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: .ci/setup build
      - run: cargo build --release --locked --bin drover
      - run: deploy/dist target/release/drover target/dist
      - run: deploy/test target/dist archive components container
      - name: Add the architecture to the names
        working-directory: target/dist
        run: for file in drover.*; do mv "$file" "drover-${{ matrix.architecture }}${file#drover}"; done
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.architecture }}
          path: target/dist/drover-*

  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - name: Upgrade a cluster from the previous release, if there is one
        run: |
          git config --global --add safe.directory "$PWD"
          previous=$(git tag --list 'v*' --merged HEAD^ --sort=-version:refname | head -n 1)
          [ -z "$previous" ] || make upgrade-test FROM="$previous"

  publish:
    needs: [build, upgrade]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - name: Package the chart, and list all checksums
        working-directory: dist
        run: |
          helm package ../deploy/helm --version "${GITHUB_REF_NAME#v}" --app-version "${GITHUB_REF_NAME#v}"
          sha256sum drover-* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes dist/*
        env:
          GH_TOKEN: ${{ github.token }}
