# Builds every artifact of a version and attaches it to a draft release. It publishes to no package registry.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  version:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag names the version of the server and of the Python client
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" client-python/pyproject.toml
  server:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo xtask dist
      - name: Run the npm package and the wheel
        run: |
          npx --yes ./target/dist/rollcall-server-*-*-*.tgz --version
          pipx run --spec ./target/dist/rollcall_server-*.whl rollcall --version
      # Every platform builds the same clients and package `rollcall-server`, so only one uploads them.
      - if: matrix.runner != 'ubuntu-24.04'
        run: rm "target/dist/rollcall-server-${GITHUB_REF_NAME#v}.tgz" target/dist/rollcall?client-*
      - uses: actions/upload-artifact@v4
        with:
          name: server-${{ matrix.runner }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.tgz
            target/dist/*.whl
            target/dist/*.deb
          if-no-files-found: error
  image:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Build the image and save it for `docker load`
        shell: bash
        run: |
          image="rollcall:${GITHUB_REF_NAME#v}"
          docker build --tag "$image" --file packaging/docker/Dockerfile .
          docker run --rm "$image" --version
          docker save "$image" | gzip > "rollcall-image-${GITHUB_REF_NAME#v}-$(uname -m).tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.runner }}
          path: rollcall-image-*.tar.gz
          if-no-files-found: error
  draft:
    needs: [server, image]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Attach the files and their checksums to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum rollcall* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." rollcall* SHA256SUMS
