# Runs the checks that take too long for each change, or that can fail without one.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          # Each run takes new seeds.
          - name: simulation
            command: make sim ARGS="--seeds $((GITHUB_RUN_NUMBER * 200))..$((GITHUB_RUN_NUMBER * 200 + 200))"
          - name: planted-mistakes
            command: make sim-mutants
          - name: fuzzers
            command: make fuzz FUZZ_SECONDS=120
          - name: advisories
            command: .ci/deny
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.95-bookworm
      options: --init
    env:
      REQUIRE_ADVISORIES: "1"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}
      - name: Keep the inputs that failed
        if: failure() && matrix.name == 'fuzzers'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz
          path: |
            target/fuzz/*-crash-*
            target/fuzz/*-timeout-*
            target/fuzz/*-oom-*
            target/fuzz/*.log
