# Links and runs the programs on the platforms for which packaging/check/targets only compiles them. It publishes nothing.
name: Platforms
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
env:
  # rust-toolchain.toml would select the newest Rust.
  RUSTUP_TOOLCHAIN: "1.95"
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: ubuntu-24.04-arm
            filters: ""
          # Many other tests read /proc, or rely on details of Linux's sockets and file systems.
          - runner: macos-15
            filters: "process_dev:: process_recovery:: log_growth_triggers_snapshots"
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package={idem-server,idemctl,walctl,idem-gateway}
      # packaging/check/targets names the same tests.
      - run: cargo test --locked --package idem-server --test server -- ${{ matrix.filters }}
      - run: cargo test --locked --package idem-replica --test copies

  wheel:
    if: github.event_name != 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends musl-tools python3-venv
          rustup target add aarch64-unknown-linux-musl
          cargo xtask package --only static,wheel
      # `cargo xtask package` needs Linux.
      - if: runner.os == 'macOS'
        run: |
          cargo build --locked --release --package={idem-server,walctl}
          cargo build --locked --release --package={idem-gateway,idemctl}
          packaging/build-wheel target/release target/package
          cd target/package
          shasum --algorithm 256 idemd_server-*.whl >SHA256SUMS
      - run: packaging/check/wheel target/package
      - uses: actions/upload-artifact@v6
        with:
          name: idemd-${{ runner.os }}-${{ runner.arch }}
          path: target/package
          if-no-files-found: error

  image:
    if: github.event_name != 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: docker build --file packaging/Dockerfile --tag idemd .
      - name: Start the Compose file, and call the server from the host
        run: |
          docker compose --file packaging/compose.yaml up --wait
          docker run --rm --network host --entrypoint /usr/bin/idemctl idemd horizon 127.0.0.1:7379
      - run: docker save --output "idemd-image-$(uname -m).tar" idemd
      - uses: actions/upload-artifact@v6
        with:
          name: idemd-image-${{ runner.arch }}
          path: idemd-image-*.tar
          if-no-files-found: error
