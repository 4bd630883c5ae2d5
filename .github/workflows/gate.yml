# Runs the gate. docs/testing.md describes its steps, and says which of them need a machine of your own.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

# A new push to a pull request makes its earlier run pointless.
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      # The gate installs missing packages only as root, and the runner's user is not root.
      - name: Install what the quick steps need
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends bsdutils curl flake8 mypy procps python3 shellcheck
      - run: .ci/run

  # The steps of the full gate that guard what users depend on. They need neither root nor namespaces.
  compatibility:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v6
        with:
          # `semver` and `upgrade` build earlier releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Install the toolchain that rust-toolchain.toml pins
        run: rustup toolchain install --no-self-update
      - run: .ci/run licences user semver upgrade
