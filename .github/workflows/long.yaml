name: Long proofs
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [semver, proofs, product, clients, engine, size, fuzz, upgrade, soak]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The same container as in ci.yaml.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The parts semver and upgrade need an older commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends jq python3-venv
      - run: .ci/long ${{ matrix.part }}
      - if: failure() && matrix.part == 'fuzz'
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs
          path: tests/fuzz/artifacts
