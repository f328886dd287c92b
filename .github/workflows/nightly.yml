name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The parts of "make test-all", one job each. "storage" is missing because it needs
  # CSI programs that this repository does not build.
  test-all:
    strategy:
      fail-fast: false
      matrix:
        part: [test, soak, stress, e2e-clients, addons, conformance, specs, kernel]
    uses: ./.github/workflows/privileged.yml
    with:
      name: ${{ matrix.part }}
      make: test-all ALL=${{ matrix.part }}
