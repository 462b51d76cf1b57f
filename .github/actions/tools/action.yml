name: Tools
description: Installs the tools that the Rust image lacks, and that `.ci/run` cannot take from Debian 12.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        # packaging/check/reproducible clones the checkout, and git then checks this folder.
        git config --global --add safe.directory "$PWD/.git"
        # rust-toolchain.toml would select the newest Rust instead of the image's.
        echo "RUSTUP_TOOLCHAIN=$RUST_VERSION" >>"$GITHUB_ENV"
        apt-get update
    - uses: actions/setup-go@v6
      with:
        go-version-file: clients/go/go.mod
        # All jobs would share this cache, and the first one to finish would save it, even if it has compiled no Go.
        cache: false
    - uses: actions/setup-node@v6
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    # The builds of actions/setup-python need the runner's C library, which is newer than the image's.
    - shell: bash
      run: |
        micromamba create --yes --quiet --prefix "$RUNNER_TEMP/python" --channel conda-forge python=3.15 pip
        echo "$RUNNER_TEMP/python/bin" >>"$GITHUB_PATH"
