name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    name: .ci/run ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        # The default stages, and each stage that runs only when named and needs no Cargo plugin.
        stage: ["", compat-earlier, upgrade, drivers, alerts, 32-bit, desktops]
    runs-on: ubuntu-latest
    # Debian, as root: the scripts install servers from its packages.
    container:
      image: rust:1.95-bookworm
      options: --privileged # The full-disk test mounts a tmpfs in its own namespace.
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # `.ci/compat` needs the earlier releases.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: rustup toolchain install 1.85 1.96 --profile minimal --component rust-src --no-self-update
      - run: .ci/run ${{ matrix.stage }}

  plugins:
    name: .ci/run ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { stage: msrv-newer, tool: cargo-hack }
          - { stage: semver, tool: cargo-semver-checks }
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: taiki-e/install-action@v2
        with:
          tool: ${{ matrix.tool }}
      - run: .ci/run ${{ matrix.stage }}

  web:
    name: .ci/web
    runs-on: ubuntu-latest
    container: rust:1.95-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 20
      - run: rustup toolchain install 1.96 --profile minimal --component rust-src --no-self-update
      - run: .ci/web --no-skip

  baselines:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      commits: ${{ steps.list.outputs.commits }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: echo "commits=$(.ci/compat --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  # One job for each baseline, because together they take hours.
  compat:
    name: .ci/compat --run ${{ matrix.baseline }}
    needs: baselines
    strategy:
      fail-fast: false
      matrix:
        baseline: ${{ fromJSON(needs.baselines.outputs.commits) }}
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      options: --privileged
    timeout-minutes: 180
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/compat --run ${{ matrix.baseline }}

  desktop:
    name: cargo test on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.95 --profile minimal --no-self-update
      - run: cargo +1.95 test --locked --no-fail-fast
      - run: cargo +1.95 test --locked --no-fail-fast --lib

  deny:
    name: cargo deny
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked cargo-deny
      - run: .ci/run deny

  newest:
    name: newest dependencies
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    container:
      image: rust:bookworm
      options: --privileged
    timeout-minutes: 90
    env:
      # Otherwise Cargo holds back versions that need a newer Rust than our minimum.
      CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS: allow
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo update
      - run: .ci/test
