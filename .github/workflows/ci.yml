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
    timeout-minutes: 90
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
        part: [base, race, random, restart, scale, certs, faults, load, backup, commands, interop, etcd, deploy, fuzz]
        include:
          # The test on Kubernetes needs cgroups v1, and hosted runners have v2.
          - {part: deploy, tests: "^Test(Installs|Servers)"}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # earlier releases are built from their commits
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
      # Root can make namespaces and file systems.
      - run: sudo env "PATH=$PATH" make soak PART=${{ matrix.part }} RUN='${{ matrix.tests }}'
