# The work is in the Makefile, so that it runs the same on any machine.
name: ci

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      target:
        description: The size of the parts
        type: choice
        options: [verify, soak]

permissions:
  contents: read

jobs:
  # Each change gets the steps of .ci/run, side by side.
  step:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        step: [check, test TIER=smoke, race, rolls]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      # The step rolls gets all four systems here, so a skip is a failure.
      - if: matrix.step == 'rolls'
        uses: mamba-org/setup-micromamba@v2
      - if: matrix.step == 'rolls'
        run: sudo apt-get update -qq && sudo apt-get install -y -qq --no-install-recommends patroni postgresql python3-etcd
      - run: make ${{ matrix.step }} SKIPS=fail

  # A release's tag gets the parts of `make verify`, side by side, and each night gets those of `make soak`. The jobs
  # share no results, so each part also runs its short tests.
  part:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    # The tests need Debian 12's packages, such as the oldest Patroni that the manual names. They also make namespaces
    # and file systems.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        target: ["${{ inputs.target || (github.event_name == 'schedule' && 'soak' || 'verify') }}"]
        part: [base, race, random, restart, released, scale, certs, faults, load, backup, commands, interop, interop-etcd, interop-nats, interop-valkey, interop-patroni, interop-pooler, interop-certs, etcd, deploy, fuzz]
        exclude:
          - {target: verify, part: fuzz}
        include:
          # The test on Kubernetes needs cgroups v1, and hosted runners have v2.
          - {part: deploy, tests: "^Test(Installs|Hosts|Servers|Patroni|Patch|Etcd)"}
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
      - run: git config --global --add safe.directory "$PWD"
      - run: make ${{ matrix.target }} PART=${{ matrix.part }} RUN='${{ matrix.tests }}'
      # The tests' output has the seeds that repeat a failure, and a fuzz target stores its input.
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: ${{ matrix.target }}-${{ matrix.part }}
          path: |
            .verify
            **/testdata/fuzz
          include-hidden-files: true

  # A tag's release is built once all checks have passed. The job keeps the files, and publishes nothing.
  release:
    if: github.ref_type == 'tag'
    needs: [step, part]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: go tool -modfile=.ci/tools/go.mod goreleaser release --clean
      - uses: actions/upload-artifact@v4
        with:
          name: tidal-${{ github.ref_name }}
          path: dist/*.*
          if-no-files-found: error
