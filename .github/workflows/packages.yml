# Builds the static binary, the Debian package and the container image as artifacts of the run. It publishes no release.
name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  package:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          # scripts/package tells a release from other commits by its tag.
          fetch-depth: 0
          persist-credentials: false
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends musl-tools binutils redis-tools python3
      - run: scripts/package
      - uses: actions/upload-artifact@v6
        with:
          name: quorate-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error
