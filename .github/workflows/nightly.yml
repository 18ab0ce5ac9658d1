# The verdict, and the shards of the search that fit a runner of GitHub, each in a job of its own.
name: Nightly
on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  verdict:
    uses: ./.github/workflows/test.yml
    with:
      debian: bookworm
      layer: --full
  skips: # a layer that is named fails if it skips a test
    strategy:
      fail-fast: false
      matrix:
        layer: [standalone, harness, scenarios, marked]
    uses: ./.github/workflows/test.yml
    with:
      debian: bookworm
      layer: ${{ matrix.layer }}
  search:
    strategy:
      fail-fast: false
      matrix:
        layer:
          - cluster-archive
          - cluster-backup
          - cluster-clients
          - cluster-config
          - cluster-container
          - cluster-database
          - cluster-fencing
          - cluster-findings
          - cluster-harness
          - cluster-http
          - cluster-membership
          - cluster-node
          - cluster-policy
          - cluster-pooler
          - cluster-postgres
          - cluster-raft
          - cluster-releases
          - cluster-restore
          - cluster-scrub
          - cluster-secrets
          - cluster-setup
          - cluster-sites
          - cluster-slots
          - cluster-sync
          - cluster-upgrade
          - cluster-debezium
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
          - simulation-fresh
          - ten-years-short
          - fuzz
    uses: ./.github/workflows/test.yml
    with:
      debian: bookworm
      layer: ${{ matrix.layer }}
