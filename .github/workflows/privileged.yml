# Runs a command as root on Debian, whose packages the tests and their images use.
name: privileged

on:
  workflow_call:
    inputs:
      name:
        description: Name of the job's artifact; only "gate" saves the cache
        type: string
        required: true
      command:
        description: Shell command
        type: string
        required: true
      micromamba:
        description: Whether the command needs micromamba
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # the most that GitHub's runners allow
    container:
      image: golang:1.26-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /var/tmp # containerd cannot keep overlay snapshots on an overlay
        - /dev:/dev # new loop devices appear only in the host's /dev
    env:
      GOCACHE: /var/cache/tests/build
      GOMODCACHE: /var/cache/tests/modules
      TROUPE_TEST_CACHE: /var/cache/tests/troupe
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # apidiff and the upgrade tests build earlier commits
      # A cache for each suite would exceed the repository's quota of 10 GB, and evict the gate's.
      - uses: actions/cache/restore@v5
        id: cache
        with:
          path: /var/cache/tests
          key: tests-${{ hashFiles('**/go.sum') }}
          restore-keys: tests-
      - uses: mamba-org/setup-micromamba@v3
        if: inputs.micromamba
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ${{ inputs.command }}
      - uses: actions/cache/save@v5
        if: inputs.name == 'gate' && steps.cache.outputs.cache-hit != 'true'
        with:
          path: /var/cache/tests
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results-${{ inputs.name }}
          path: .cache/results
          include-hidden-files: true
          if-no-files-found: ignore
