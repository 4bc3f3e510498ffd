# Builds and tests the files of a release. A maintainer publishes them: see docs/dev/release.md.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The programs must link with the glibc of the image's base. debootstrap and buildah mount file systems.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends buildah debootstrap jq awscli iproute2 python3-venv python3-yaml umoci
          cargo install cargo-deb --version 3.8.0 --locked
      - run: RELEASE_TAG="$GITHUB_REF_NAME" deploy/release target/files
      - run: tests/release.sh target/files
      - run: tests/install.sh target/files/*.whl
      - uses: actions/upload-artifact@v6
        with:
          name: kvnode-${{ github.ref_name }}
          path: target/files
          if-no-files-found: error
