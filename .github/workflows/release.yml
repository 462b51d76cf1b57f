# Builds and checks the artifacts of a tag. A maintainer uploads them, as CONTRIBUTING.md describes.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  advisories:
    uses: ./.github/workflows/advisories.yml
  platforms:
    uses: ./.github/workflows/platforms.yml
  package:
    needs: [ci, advisories]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The Debian package needs this image's glibc, or a later one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/tools
      - name: Install the packaging tools
        run: |
          apt-get install -y --no-install-recommends musl-tools redis-tools zip
          rustup target add "$(uname -m)-unknown-linux-musl"
          cargo install --locked cargo-deb
          micromamba create --yes --prefix "$RUNNER_TEMP/helm" --channel conda-forge kubernetes-helm=4.2.0
          echo "$RUNNER_TEMP/helm/bin" >>"$GITHUB_PATH"
      - run: cargo xtask package
      - run: packaging/check/reproducible target/package
      - run: packaging/check/no-compiler target/package
      - name: Call the static server from each client package
        run: |
          tar -xf target/package/*-musl.tar.gz -C "$RUNNER_TEMP"
          packaging/check/clients target/package "$RUNNER_TEMP"/idemd-*/idemd
      - uses: actions/upload-artifact@v6
        with:
          name: idemd-${{ github.ref_name }}
          path: target/package
          if-no-files-found: error
