# One pull request a month for each ecosystem's compatible updates, because a CI run is long.
# The clients in tests/clients stay pinned: `make newest-clients` tries their newest versions.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: monthly
    commit-message:
      prefix: dependencies
    groups:
      crates:
        patterns: ["*"]
        update-types: [minor, patch]
    ignore:
      # RocksDB must have the version in .ci/prebuilt.lock, so update both by hand.
      - dependency-name: rocksdb
      - dependency-name: librocksdb-sys
      # Its prereleases may break the API. Update it by hand, and run the long simulation.
      - dependency-name: openraft*

  - package-ecosystem: npm
    directory: /node/console
    schedule:
      interval: monthly
    commit-message:
      prefix: console
    groups:
      console:
        patterns: ["*"]
        update-types: [minor, patch]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    commit-message:
      prefix: ci
    groups:
      actions:
        patterns: ["*"]
