# Checks advisories, licences and sources. It is not part of CI, so that a new advisory blocks no unrelated change.
name: Dependencies
on:
  push:
    branches: [main]
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml]
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml]
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install cargo-deny --version 0.19.0 --locked --debug
      - run: cargo deny --locked check
