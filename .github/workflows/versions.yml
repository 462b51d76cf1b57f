# A framework's new release can break an adapter without a change of ours, so these checks run on a schedule.
name: Versions
on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  ends:
    strategy:
      fail-fast: false
      matrix:
        language: [python, node, go, java]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 4g
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
      - run: apt-get install -y --no-install-recommends postgresql redis-server
      - run: cargo build --locked --workspace
      - run: clients/${{ matrix.language }}/check oldest
      - run: clients/${{ matrix.language }}/check newest
  telemetry:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 4g
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
      - run: IDEM_TELEMETRY=1 testsuite/conformance/apps/build
      - run: cargo xtask conformance http --telemetry
