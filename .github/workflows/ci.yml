# Runs the gate for every change, and each step of the full tier every night.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"

jobs:
  # Without root, as on a developer's host.
  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run test
      # The test of a site maps its user to root in a user namespace, which Ubuntu restricts.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run test-site install

  select:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      runs: ${{ steps.select.outputs.runs }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - id: select
        run: |
          case $GITHUB_EVENT_NAME in
            schedule | workflow_dispatch) names=$(.ci/run --list full) ;;
            *) names=gate ;;
          esac
          echo "runs=$(jq --null-input --raw-input --compact-output '[inputs]' <<<"$names")" >>"$GITHUB_OUTPUT"

  debian:
    needs: select
    name: ${{ matrix.run }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1-bookworm
      # The tests use namespaces, mounts, loop devices and ptrace. systemd-nspawn also needs /run to be a mount of its own.
      options: --privileged --init --tmpfs /run:exec
    strategy:
      fail-fast: false
      matrix:
        run: ${{ fromJSON(needs.select.outputs.runs) }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The step `upgrade` builds earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: |
          git config --global --add safe.directory '*'
          rustup toolchain install
          apt-get update -q
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run --install "$RUN"
        env:
          RUN: ${{ matrix.run }}
