name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/privileged.yml
    with:
      name: gate
      command: .ci/run

  dist-check:
    uses: ./.github/workflows/privileged.yml
    with:
      name: dist-check
      command: make dist-check

  publish:
    needs: [gate, dist-check]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # This tag has the latest patch release of Go, and Debian's apt sources, from which the container images are built.
    container: golang:1.26-bookworm
    defaults:
      run:
        shell: bash
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get -y install --no-install-recommends gh
      - name: Build the release, and sign it if the repository has a key
        run: |
          if [ -n "$KEY" ]; then
            export SIGNING_KEY=$RUNNER_TEMP/release.key
            (umask 077; printf '%s\n' "$KEY" >"$SIGNING_KEY")
          fi
          make dist
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
          SIGNING_PASSWORD: ${{ secrets.SIGNING_PASSWORD }}
          FORMATS: archive deb rpm image sbom installer # so that a missing image is an error
          VERSION: ${{ github.ref_name }}
      - name: Check that the archive installs and reports the tag
        run: |
          dist/install.sh --client --prefix "$RUNNER_TEMP/check"
          "$RUNNER_TEMP/check/bin/troupe" version --client | grep -F "troupe $GITHUB_REF_NAME,"
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          flags=(--verify-tag --generate-notes)
          if [[ $GITHUB_REF_NAME == *-* ]]; then flags+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" dist/*
