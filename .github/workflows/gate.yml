# Runs the gate. docs/testing.md describes its steps, and says which of them need a machine of your own.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
    - cron: "43 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

# A new push to a pull request makes its earlier run pointless.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Together, the two tiers are a plain `.ci/run`.
  gate:
    name: ${{ matrix.tier }}
    strategy:
      fail-fast: false
      matrix:
        tier: [quick, deep]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      # The gate installs missing packages only as root, and the runner's user is not root.
      - name: Install what the steps need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends bsdutils curl flake8 jq mypy procps python3 shellcheck
      - run: .ci/run ${{ matrix.tier }}

  # The steps of the full gate that guard what users depend on. They need neither root nor namespaces.
  compatibility:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v6
        with:
          # `upgrade` builds earlier releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      - run: .ci/run licences user upgrade

  # Long runs and random seeds, which find faults that no single change has caused.
  nightly:
    if: github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: [simulator, seeds, slow, errors]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      - name: Install micromamba, with which the gate gets rclone
        if: matrix.step == 'slow'
        uses: mamba-org/setup-micromamba@v2
      # The runner has Chromium and its driver already.
      - name: Install what the slow tests need, and let them mount small disks and trace their nodes
        if: matrix.step == 'slow'
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends nginx postgresql prometheus python3-pip strace
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 kernel.yama.ptrace_scope=0
      - run: .ci/run ${{ matrix.step }}

  # What a release of somebody else's crate can break, without a change here.
  weekly:
    if: github.event.schedule == '43 5 * * 1' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      - run: .ci/run newest
