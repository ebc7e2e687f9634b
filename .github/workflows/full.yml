# Runs .ci/full every night. Each step gets a machine of its own, because together they exceed a job's six hours.
name: Full

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "steps=$(.ci/full --list | jq --raw-input --null-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  step:
    needs: list
    strategy:
      fail-fast: false
      max-parallel: 8
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # As in ci.yml.
      image: rust:1.100-trixie
      options: --privileged --init
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let git use a checkout that the runner's user owns
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
        with:
          full: true
      - run: .ci/full "$STEP"
        env:
          STEP: ${{ matrix.step }}
