# The checks that take too long for every commit.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade test builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy && rustup default 1.100.1
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Some tests mount file systems in a user namespace, which Ubuntu restricts by default.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The backlog test alone takes half an hour, and a mutant that survives uses up all its seeds. The limit leaves time to
      # save the logs within the six hours of a job.
      - run: .ci/run long
        timeout-minutes: 330
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs
          path: target/ci/*.log
