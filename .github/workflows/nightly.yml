name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # test/suites/table.go has the parts of "make test-all". Those that need an input directory are left out.
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false # this job must not save an almost empty cache under the key of the job "unit"
      - id: list
        run: |
          jobs=$(go run ./test/suites -nightly)
          echo "jobs=$jobs" >>"$GITHUB_OUTPUT"

  test-all:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    uses: ./.github/workflows/privileged.yml
    with:
      name: ${{ matrix.suite }}
      command: make ${{ matrix.suite }}
      micromamba: ${{ matrix.micromamba }}
