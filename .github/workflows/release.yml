# Needs the environment `release`, with the variable RELEASE_URL and the secret RELEASE_KEY: an armored secret key
# without a passphrase. The artifact `release` is the directory to serve. The image goes to this repository's packages,
# and the files of this version to its release page.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  gate:
    uses: ./.github/workflows/gate.yml
  nightly:
    uses: ./.github/workflows/nightly.yml
  versions:
    uses: ./.github/workflows/versions.yml
  packages:
    needs: [gate, nightly, versions]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    container:
      image: buildpack-deps:bookworm-scm
      options: --privileged # mmdebstrap unpacks the arm64 libraries
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: scripts/install-dependencies --release
      - run: scripts/release --url "$RELEASE_URL" --key <(printenv RELEASE_KEY) "$GITHUB_REF_NAME"
        shell: bash
        env:
          RELEASE_URL: ${{ vars.RELEASE_URL }}
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: build-release
          if-no-files-found: error
  page:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: build-release
      - run: scripts/release-page build-release "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
  install: # nothing waits for it
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        image: ["ubuntu:22.04", "ubuntu:24.04", "rockylinux/rockylinux:9", "rockylinux/rockylinux:10"]
    container:
      image: ${{ matrix.image }}
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: build-release
      - run: scripts/dev/try-package build-release
  image:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: build-release
      - uses: docker/login-action@v3 # Podman reads Docker's credentials
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: scripts/release-image build-release "$GITHUB_REF_NAME" "ghcr.io/${GITHUB_REPOSITORY,,}"
        shell: bash
