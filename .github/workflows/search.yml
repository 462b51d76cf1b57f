# These checks take new seeds every night. A search that runs long enough finds a rare bug in any commit, so it blocks no pull request.
name: Search
on:
  schedule:
    - cron: "11 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  search:
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: endurance
            command: cargo run -p idem-endurance -- --minutes 60
          - name: random
            command: cargo xtask ci search --minutes 60
          - name: fuzz
            command: cargo install --locked cargo-fuzz && testsuite/fuzz/run 600
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 4g
    steps:
      - uses: actions/checkout@v5
      # rust-toolchain.toml would select the newest Rust instead of the image's.
      - run: echo "RUSTUP_TOOLCHAIN=$RUST_VERSION" >>"$GITHUB_ENV"
      # The timeout of a job would cancel the upload too.
      - run: ${{ matrix.command }}
        timeout-minutes: 120
      # A seed does not fix the timing of real processes, so their logs and data may be the only evidence.
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: ${{ matrix.name }}
          path: |
            /tmp/idem-*
            /dev/shm/idem-*
            testsuite/fuzz/artifacts
