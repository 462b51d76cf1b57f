# Looks up the pinned dependencies of all five languages in osv.dev, which includes the advisories of RustSec, PyPA, Go and GitHub.
# An advisory can appear without a change of ours, so this check runs on a schedule, and does not block pull requests.
name: Advisories
on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: micromamba create --yes --prefix "$RUNNER_TEMP/osv" --channel conda-forge osv-scanner=2.2.2
      - name: List the Java dependencies, because Maven has no lock file
        working-directory: clients/java
        run: >-
          mvn --batch-mode --no-transfer-progress --projects spring-boot-starter --also-make
          org.cyclonedx:cyclonedx-maven-plugin:2.9.1:makeAggregateBom -DoutputFormat=json -DoutputName=java.cdx
      # The modules idemgin and idemecho list only lower bounds. The conformance applications pin the versions that CI tests.
      - name: Check Rust, Python, Node, Go and Java
        run: >-
          "$RUNNER_TEMP/osv/bin/osv-scanner" scan source --config .github/osv-scanner.toml --no-resolve --no-call-analysis go
          --lockfile Cargo.lock
          --lockfile clients/python/tests/requirements.txt
          --lockfile clients/node/test/package-lock.json
          --lockfile clients/go/go.mod
          --lockfile testsuite/conformance/apps/go/go.mod
          --lockfile clients/java/target/java.cdx.json
