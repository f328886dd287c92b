name: vulnerabilities

on:
  schedule:
    - cron: "43 4 * * *"
  pull_request:
    paths: [go.mod]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26" # as releases use it; go.mod names the oldest patch release that works
          check-latest: true
          cache: false
      - run: make vulncheck
