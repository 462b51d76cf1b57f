# Publishes the site of `cargo xtask docs`. In the repository's settings, the source of Pages must be "GitHub Actions".
name: Docs
on:
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
concurrency: pages
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: cargo install --locked mdbook@0.5.2
      - run: cargo xtask docs
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/site
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v4
