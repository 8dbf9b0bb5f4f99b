# Builds, tests and publishes the packages of a version when its tag is pushed, such as v0.2.0.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  release:
    needs: ci
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - name: Install the tools
        run: |
          rustup toolchain install 1.100 --profile minimal
          rustup default 1.100
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl
          rustup component add llvm-tools
          pip install cargo-zigbuild ziglang
          sudo apt-get update -q
          sudo apt-get install -yq debian-archive-keyring mmdebstrap pebble qemu-user-static runc skopeo \
            systemd-container umoci
      - name: Build the packages
        run: packaging/build
      - name: Check that the tag is the version
        run: test -e "dist/filegrid_${GITHUB_REF_NAME#v}_amd64.deb"
      - name: Test the packages
        working-directory: tests/packages
        run: sudo env "PATH=$PATH" python3 -m unittest test_archives test_debian test_image
      - name: Publish
        run: gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
