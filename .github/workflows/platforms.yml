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
  RUSTUP_TOOLCHAIN: "1.100"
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

  packages:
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
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends musl-tools python3-venv
          rustup target add aarch64-unknown-linux-musl
          cargo xtask package --only static,wheel,npm
      # `cargo xtask package` needs Linux.
      - if: runner.os == 'macOS'
        run: |
          cargo build --locked --release --package=idem-server
          cargo build --locked --release --package={walctl,idem-gateway,idemctl}
          packaging/build-wheel target/release target/package
          packaging/build-npm target/release target/package
          cd target/package
          shasum --algorithm 256 idemd_server-*.whl idemd-server-*.tgz >SHA256SUMS
      # The check `pip` needs the library's wheel, which only the release workflow builds.
      - run: packaging/check/no-compiler target/package uvx npx npm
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
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: docker build --file packaging/Dockerfile --tag idemd .
      - name: Start the Compose file, and call the server from the host
        run: |
          docker compose --file packaging/compose.yaml up --wait
          docker run --rm --network host --entrypoint /usr/bin/idemctl idemd horizon 127.0.0.1:7379
      - uses: actions/setup-go@v6
        if: runner.arch == 'X64'
        with:
          go-version-file: clients/go/go.mod
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
        if: runner.arch == 'X64'
        with:
          init-shell: none
      - name: Check the chart on kind
        if: runner.arch == 'X64'
        run: |
          go install sigs.k8s.io/kind@v0.30.0
          kind create cluster --wait 5m --config - <<END
          kind: Cluster
          apiVersion: kind.x-k8s.io/v1alpha4
          nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
          END
          docker tag idemd idemd:check
          kind load docker-image idemd:check
          mkdir "$RUNNER_TEMP/bin"
          docker cp "$(docker create idemd)":/usr/bin/idemctl "$RUNNER_TEMP/bin"
          PATH=$RUNNER_TEMP/bin:$PATH packaging/check/chart idemd:check
      - run: docker save --output "idemd-image-$(uname -m).tar" idemd
      - uses: actions/upload-artifact@v6
        with:
          name: idemd-image-${{ runner.arch }}
          path: idemd-image-*.tar
          if-no-files-found: error
