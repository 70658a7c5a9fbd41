# Builds the packages of a tag vVERSION, and attaches them to a draft release. docs/development/release.md has the checklist.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.architecture }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The programs need the glibc of the system that builds them, so use the oldest Debian that is supported.
    container: rust:1-bookworm
    strategy:
      matrix:
        include:
          - architecture: x86-64
            runner: ubuntu-24.04
          - architecture: arm64
            runner: ubuntu-24.04-arm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install
          apt-get update -q
          apt-get install -y -q --no-install-recommends squashfs-tools
      - run: packaging/build --fastest --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/latest/download/"
      - name: Collect the files that SHA256SUMS lists
        working-directory: target/package
        run: |
          mkdir release
          awk '{ print $2 }' SHA256SUMS | xargs cp -t release SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/package/release
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: builds
      # Both builds have the files that belong to no architecture. If those differ, the check fails.
      - name: Merge the builds and their checksums
        run: |
          mkdir release
          for build in builds/*; do cp "$build"/* release; done
          sort -u builds/*/SHA256SUMS >release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --draft --notes "See CHANGELOG.md." release/*
        env:
          GH_TOKEN: ${{ github.token }}
