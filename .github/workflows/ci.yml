# Each job runs one part of .ci/run. That script defines the checks, and its usage describes the parts.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        part: [lints, rust, faults, slow, conformance, python, node, go, java]
        include:
          # The fault tests create namespaces and loop devices, and attach strace to running servers.
          - part: faults
            privileges: --privileged
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      # The tests keep data in /dev/shm.
      options: --init --shm-size 4g ${{ matrix.privileges }}
    env:
      # The container's HOME belongs to the runner's user, and pip uses no cache in another user's folder.
      PIP_CACHE_DIR: /root/.cache/pip
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
      - name: Cache the Rust dependencies
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
          # .ci/run installs tools into other folders of target. This action would delete their files and save the empty
          # folders, which the next run would take for installed tools.
          cache-targets: false
          cache-directories: target/debug
      - name: Cache the dependencies of Python, Node, Go and Java
        if: matrix.part != 'rust'
        uses: actions/cache@v4
        with:
          # Maven ignores HOME.
          path: |
            /root/.cache/pip
            ~/.npm
            ~/go/pkg/mod
            ~/.cache/go-build
            /root/.m2/repository
          # A pattern that begins with ** would also search target, which has folders that only root can read.
          key: >-
            packages-${{ matrix.part }}-${{ hashFiles(
            'clients/**/requirements.txt', 'clients/**/package-lock.json', 'clients/**/go.sum', 'clients/**/pom.xml',
            'testsuite/**/requirements.txt', 'testsuite/**/package-lock.json', 'testsuite/**/go.sum', 'testsuite/**/pom.xml',
            'gateway/**/requirements.txt', 'gateway/**/pom.xml') }}
          restore-keys: packages-${{ matrix.part }}-
      - run: .ci/run ${{ matrix.part }}
