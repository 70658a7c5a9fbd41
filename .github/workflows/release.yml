# Builds the packages of a tag vVERSION, and attaches them to a draft release. Publishing that release updates the
# package repository, if it has a key. docs/development/release.md has the checklist and the settings.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  release:
    types: [released]

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.architecture }}
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The programs need the glibc of the system that builds them, so use the oldest Debian that is supported.
    container: rust:1-bookworm
    strategy:
      matrix:
        architecture: [amd64, arm64]
    steps:
      - uses: actions/checkout@v6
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
          apt-get install -y -q --no-install-recommends rpm squashfs-tools
      - name: Install the cross tools
        if: matrix.architecture == 'arm64'
        run: |
          rustup target add aarch64-unknown-linux-gnu
          apt-get install -y -q --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
      # With --fastest, the build would need 13 GB, and the runner of a private repository has 8 GB.
      - run: >-
          packaging/build --arch ${{ matrix.architecture }} --formats deb,rpm,sysext
          --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/latest/download/"
      - name: Collect the files that SHA256SUMS lists
        working-directory: target/package
        run: |
          mkdir release
          awk '{ print $2 }' SHA256SUMS | xargs cp -t release
          cp client/oxetcd-client* release
          cat SHA256SUMS client/SHA256SUMS >release/SHA256SUMS
      - uses: actions/upload-artifact@v7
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
      - uses: actions/download-artifact@v8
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

  repository:
    if: github.event_name == 'release' && vars.REPOSITORY_KEY != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    concurrency: repository
    environment: github-pages
    permissions:
      contents: read
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: |
          sudo apt-get update -q
          sudo apt-get install -y -q --no-install-recommends apt-utils createrepo-c gnupg rpm
      # A deployment replaces the whole site, so it needs the earlier versions too.
      - name: Download the packages of the last five releases
        run: |
          tags=$(gh release list --exclude-drafts --exclude-pre-releases --limit 5 --json tagName --jq '.[].tagName')
          for tag in $tags; do
            gh release download "$tag" --dir "releases/$tag" --pattern '*.deb' --pattern '*.rpm' --pattern SHA256SUMS
            (cd "releases/$tag" && sha256sum --check --strict --ignore-missing SHA256SUMS)
          done
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Sign the repository
        run: |
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'rm -rf "$GNUPGHOME"' EXIT
          printenv SECRET_KEY | gpg --batch --import
          packaging/repository --key "$KEY" --output repository releases/*
        env:
          KEY: ${{ vars.REPOSITORY_KEY }}
          SECRET_KEY: ${{ secrets.REPOSITORY_SECRET_KEY }}
      - uses: actions/upload-pages-artifact@v5
        with:
          path: repository
      - uses: actions/deploy-pages@v5
