name: ci
# release.yml calls this workflow for a tag.
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  all:
    strategy:
      fail-fast: false
      matrix:
        run: [.ci/run, .ci/run rebuilds]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade test builds the last release.
          fetch-depth: 0
      - run: rustup toolchain install 1.100.1 --profile minimal --component rustfmt,clippy && rustup default 1.100.1
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Some tests mount file systems in a user namespace, which Ubuntu restricts by default.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: ${{ matrix.run }}

  # The build that the README gives, on the platforms where the tests do not run.
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: cargo build --release --locked
      - run: target/release/henge --version
