name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-bookworm
      # The slow steps make network namespaces and start a Docker daemon, whose files cannot be on the container's overlay.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility checks take the last release from the history
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/sinew-ci
            /usr/local/cargo/bin/cargo-deny
          key: ci-${{ github.sha }}
          restore-keys: ci-
      - uses: actions/setup-node@v4
        with:
          node-version: 20 # the oldest that the npm package supports; the image's Debian has 18
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash .ci/run ${{ github.event_name == 'schedule' && '--all' || '' }}

  macos:
    runs-on: macos-latest
    timeout-minutes: 120
    env:
      # The default is so long that the paths of Unix sockets in it can exceed the limit of 103 bytes.
      TMPDIR: /tmp
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: ./.github/actions/gnu-tools
      - name: Build the node, and send a message over each transport
        run: |
          cargo build --locked --package sinew
          .ci/lib/try-binary target/debug/sinew
      - name: Run the commands and the Rust program of the README
        run: .ci/pages --sinew target/debug/sinew README.md
      - name: Test the store
        run: cargo test --locked --package sinew-store --features simulation
      - name: Build the Python package, and run the programs of the README and the tutorial
        run: |
          pip install --requirement python/tests/requirements.txt
          maturin build --locked --manifest-path python/Cargo.toml --out dist
          .ci/wheel try dist/*.whl
      - name: Test the Python package
        run: |
          pip install --no-index dist/*.whl
          # Where `import sinew` finds the installed package.
          cd "$RUNNER_TEMP"
          pytest --quiet "$GITHUB_WORKSPACE/python/tests"
