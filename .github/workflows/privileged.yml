# Runs a command as root on Debian, whose packages the tests and their images use.
name: privileged

on:
  workflow_call:
    inputs:
      name:
        description: Name of the job's cache and artifact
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
    timeout-minutes: 180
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
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build an earlier commit
      - uses: actions/cache@v4
        with:
          path: /var/cache/tests
          key: ${{ inputs.name }}-${{ hashFiles('**/go.sum') }}
          restore-keys: ${{ inputs.name }}-
      - uses: mamba-org/setup-micromamba@v2
        if: inputs.micromamba
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ${{ inputs.command }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: results-${{ inputs.name }}
          path: .cache/results
          include-hidden-files: true
          if-no-files-found: ignore
