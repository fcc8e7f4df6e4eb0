name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  # .ci/run defines what must pass. Its stages smoke, renderer and histories need Debian 12, so they run only before a release.
  # The make targets add what does not fit into its budget.
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run lint, .ci/run compat, .ci/run simulation, .ci/run windows, make cross, make dist, make vuln]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: ${{ matrix.command }}

  # As root, the container tests run, and an unexpected skip fails the job.
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run race, .ci/run tests, make lab TESTFLAGS=-count=1, make race-all TESTFLAGS=-count=1]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false # root has caches of its own
      - run: sudo .ci/deps --optional
      - run: sudo env "PATH=$PATH" ${{ matrix.command }}

  web:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: .ci/run web
