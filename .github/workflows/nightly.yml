# The layers that `scripts/test --full` adds to the gate, each in a job of its own.
name: Nightly
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        layer:
          - cluster-procedures
          - cluster-failover
          - cluster-replication
          - cluster-members
          - cluster-operation
          - postgresql-12
          - postgresql-18
          - postgresql-19
          - acceptance
          - acceptance-18
          - jepsen-life
          - jepsen-life-shape
          - unit-long
          - mutants-postgresql
          - mutants
          - clang
          - lint-deep
          - simulation-more
          - fuzz
    uses: ./.github/workflows/test.yml
    with:
      debian: bookworm
      layer: ${{ matrix.layer }}
