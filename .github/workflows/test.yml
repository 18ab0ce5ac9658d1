# One run of scripts/test, for the other workflows.
name: Test
on:
  workflow_call:
    inputs:
      debian:
        type: string
        required: true
      layer:
        description: A layer, a group of layers or --full; without it, the gate
        type: string
        default: ""
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: buildpack-deps:${{ inputs.debian }}-scm # Debian with Git, without which the checkout has no history
      options: --privileged --init --shm-size=2g # the tests make namespaces and mounts, and leave orphans to reap
      volumes:
        - /var/tmp # the hosts' overlays are there, and cannot lie on the container's own overlay
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: scripts/dev/prepare-job-container
        if: startsWith(inputs.layer, 'ten-years')
      - run: scripts/test ${LAYER:+"$LAYER"}
        env:
          LAYER: ${{ inputs.layer }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-results-${{ inputs.debian }}-${{ inputs.layer || 'gate' }}
          path: build/test-results
