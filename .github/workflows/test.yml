name: test
on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs these tests on its tag.
  workflow_call:
permissions:
  contents: read
env:
  # Warnings are errors, so a newer compiler could fail a tag. stable.yml tries the newest one.
  RUSTUP_TOOLCHAIN: "1.95"
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  # Together, the groups run every check of `cargo xtask test --all`, on the development and release builds.
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    env:
      MORE_CASES: 1
      ALL_CASES: 1
    strategy:
      fail-fast: false
      matrix:
        group: [quick, server, lint, search, package, storage, clients, browser]
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # Without micromamba, the tests that need Dart or SeaweedFS are skipped.
      - uses: mamba-org/setup-micromamba@v3
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.group }}
      - uses: actions/cache@v5
        with:
          path: target/tools
          key: tools-${{ matrix.group }}-${{ hashFiles('xtask/src/tools.rs', 'xtask/src/tools/*.rs', 'xtask/src/cross.rs', '**/package-lock.json') }}
      - run: cargo xtask test nextest
      - run: cargo xtask test --shipped --group ${{ matrix.group }}
  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask test 'dev smoke'
      - run: cargo test --locked
