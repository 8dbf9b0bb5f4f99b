# Runs the gate for each push, and at night with the tests that take hours.
name: ci
on:
  push:
    branches: ["**"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  # For tags, see release.yml.
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  ci:
    runs-on: ubuntu-24.04
    # Debian, whose packages the tests install. They need network namespaces, FUSE, mounts and io_uring.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    env:
      FILEGRID_NIGHTLY: ${{ github.event_name == 'schedule' && '1' || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests build released commits, and install from the repository.
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Keep compiled libraries and installed programs
        uses: actions/cache@v4
        with:
          path: |
            ~/.cache/filegrid
            /usr/local/cargo/registry
          key: ci-${{ github.event_name == 'schedule' && 'nightly' || 'push' }}-${{ hashFiles('Cargo.*', 'tests/runner/*') }}
      - name: Prepare git and Rust
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
      - run: .ci/run
