name: Gate
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie]
    uses: ./.github/workflows/test.yml
    with:
      debian: ${{ matrix.debian }}
