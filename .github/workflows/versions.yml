# The gate runs Debian's versions of PostgreSQL. These layers run the others that scripts/runner/table.py names.
name: PostgreSQL versions
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  versions:
    strategy:
      fail-fast: false
      matrix:
        layer: [postgresql-12, postgresql-13, postgresql-14, postgresql-16, postgresql-18, postgresql-19, acceptance-18]
    uses: ./.github/workflows/test.yml
    with:
      debian: bookworm
      layer: ${{ matrix.layer }}
