# Calls the steps of .ci/run, except `cloudinit` and `packages`. Those boot Debian 12 hosts with systemd-nspawn, and need a
# Debian 12 machine instead of a container: run `.ci/run` there before a release.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "0"

jobs:
  # Without root, as on a developer's host.
  portable:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format lint workflows rustdoc api
          - test install
          - simulation
    steps:
      - uses: actions/checkout@v4
        with:
          # `api` reads the sources of the releases.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      - if: contains(matrix.steps, 'workflows')
        run: |
          go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
          echo "$(go env GOPATH)/bin" >>"$GITHUB_PATH"
      # The test of a site maps its user to root in a user namespace, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run ${{ matrix.steps }}

  # Checks all targets with the oldest Rust that Cargo.toml promises.
  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install --profile minimal "$version"
          echo "RUSTUP_TOOLCHAIN=$version" >>"$GITHUB_ENV"
      - uses: Swatinem/rust-cache@v2
      - run: cargo check --locked --all-targets

  # The steps that use packages of Debian 12, or root. Privileged for namespaces, mounts and ptrace.
  debian:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1-bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        steps:
          - test-all
          - instructions faults v3
          - discovery clients console docs book hooks alerts dependencies soak
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install
          apt-get update -q
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      # For kube-apiserver and mdBook.
      - if: contains(matrix.steps, 'v3') || contains(matrix.steps, 'book')
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run --install ${{ matrix.steps }}
