name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # .ci/run installs Debian's packages. Rust is pinned because new lints of clippy would fail unrelated changes.
      image: rust:1.100-trixie
      # The tests of name lookup create namespaces, and tests that kill processes leave orphans to be reaped.
      options: --privileged --init
      # Nodes warn of a data directory on the container's overlayfs.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility step compiles programs from the commits of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - name: Let git use a checkout that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo build --locked
      - run: scripts/smoke-test target/debug/quorate
