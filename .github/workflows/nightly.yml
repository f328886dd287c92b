name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The parts of "make test-all", one job each. "storage" and "published" are missing
  # because their inputs are not in this repository.
  test-all:
    strategy:
      fail-fast: false
      matrix:
        part: [gate, apidiff, e2e, race-all, flakes, soak, churn, stress, faults, guarantees, hangs, years, backups, reachability, twin, api-twin, diagnosis, compose, registries, containerd2, dist-check, e2e-clients, addons, gateway-api, conformance, specs, kernel]
    uses: ./.github/workflows/privileged.yml
    with:
      name: ${{ matrix.part }}
      command: make ${{ matrix.part }}
      micromamba: ${{ matrix.part == 'reachability' || matrix.part == 'twin' || matrix.part == 'e2e-clients' || matrix.part == 'addons' }}
