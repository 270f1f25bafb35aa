# Reports what the newest stable compiler would break. No pull request or release waits for it.
name: stable
on:
  schedule:
    - cron: "43 5 * * 1"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: stable
jobs:
  stable:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: cargo xtask test
      - if: ${{ !cancelled() }}
        run: cargo xtask test --group lint
