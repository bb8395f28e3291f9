name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests mount file systems and start daemons.
    container:
      image: rust:1.95-bookworm
      options: --privileged --volume /dev:/dev --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        stages:
          - format dependencies
          - lint workspaces providers api
          - test databases docs root model live nemesis
          - servers
          - fuzz
    steps:
      - uses: actions/checkout@v6
      - run: git config --global safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: FUZZ_SEED=${{ github.run_number }} .ci/run ${{ matrix.stages }}

  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      options: --privileged --volume /dev:/dev --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        stages:
          - searches
          - system docker nemesis manual
          - kernels valgrind
          - rustcrypto
          - docsrs
          - openraft10 prost
          - features
          - msrv minimal semver targets
          - windows
          - musl
          - aarch64
          - s390x
          - ifma
          - builds
          - latest
          - benches
          - vet
          - package
          - dist
          - reproducible
          - faults
          - servers
          - fuzz
          - schedules
          - miri
          - sanitizers
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - run: git config --global safe.directory "$PWD" && rustup component add clippy
      - run: echo core >/proc/sys/kernel/core_pattern
      - run: .ci/full ${{ matrix.stages }}

  platforms:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-24.04-arm, command: test --all-features }
          - { os: macos-26, command: test --features cluster }
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install --profile minimal 1.95.0
      - run: cargo +1.95.0 ${{ matrix.command }} --locked -p nodeseal --lib
