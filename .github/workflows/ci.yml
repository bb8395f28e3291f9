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
          - lint workspaces
          - test docs monitoring root processes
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
          - scenarios simulation
          - mixed
          - providers
          - databases model live system docker nemesis manual
          - kernels
          - rustcrypto
          - docsrs
          - prost
          - features
          - msrv minimal semver targets
          - laptop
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
      # For Vault.
      - if: contains(matrix.stages, 'providers')
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/full ${{ matrix.stages }}

  constant-time:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
      - run: apt-get update && apt-get install -y valgrind
      - run: benches/ct/check

  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install --profile minimal 1.95.0
      - run: cargo +1.95.0 test --all-features --locked -p nodeseal --lib

  # The README's two commands.
  macos:
    runs-on: macos-26
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install --profile minimal 1.95.0 && rustup default 1.95.0
      - run: cargo run -p quickstart
      - run: cargo test --all-features
