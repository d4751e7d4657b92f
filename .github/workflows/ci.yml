# The steps of .ci/run as parallel jobs: with --all for main, and without it for a pull request.
# Checks that need the shared test data are listed at the end of each job's log.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # For io_uring, loop devices and namespaces. The init process reaps the nodes that tests kill.
      # The package checks mount an overlay, whose upper directory cannot be on the container's own overlay.
      options: --privileged --init --ulimit memlock=-1 --volume /tmp
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: lints
            steps: lints clippy
          - name: tests
            steps: build tests list_of_skipped_tests tests_in_a_bare_clone
          - name: simulators
            steps: build simulator
          - name: tools
            steps: build tests_of_tools load_generator web_ui packages
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare the container
        run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$PWD"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
      - name: Run ${{ matrix.steps }}
        run: .ci/run ${{ github.event_name == 'push' && '--all' || '' }} install ${{ matrix.steps }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.name }}
          path: target/gate/*.log
