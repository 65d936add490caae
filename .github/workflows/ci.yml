# The steps are in .ci, so that they run the same on any machine.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: .ci/run

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # All groups of `make help-long` but kubernetes, which needs cgroups v1: hosted runners have v2.
        group: [random, restarts, scaling, faults, load, manual, interop]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # earlier releases are built from their commits
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - if: matrix.group == 'manual'
        run: sudo apt-get update && sudo apt-get install -y debian-archive-keyring debootstrap jq prometheus tmux
      - if: matrix.group == 'interop'
        uses: mamba-org/setup-micromamba@v2
      # Root can make namespaces and file systems; other users skip those faults.
      - run: sudo env "PATH=$PATH" .ci/nightly ${{ matrix.group }}
