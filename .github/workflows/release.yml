name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Check that the tag names the workspace's version
        run: test "v$(cargo pkgid --package meridian | sed 's/.*[@#]//')" = "$GITHUB_REF_NAME"
      - name: Build the packages with profile-guided optimization
        run: |
          rustup component add llvm-tools
          cargo xtask package --out packages
          rm packages/SHA256SUMS
      - name: Build the image from the packaged binary
        if: runner.os == 'Linux'
        run: |
          mkdir "$RUNNER_TEMP/unpacked"
          tar -xzf packages/meridian-*-linux.tar.gz -C "$RUNNER_TEMP/unpacked" --strip-components=1
          version=${GITHUB_REF_NAME#v}
          docker build --build-context binary="$RUNNER_TEMP/unpacked/bin" --tag "meridian:$version" .
          docker run --rm "meridian:$version" --version
          docker save "meridian:$version" | gzip > "packages/meridian-$version-$(uname -m)-image.tar.gz"
        shell: bash
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.runner }}
          path: packages

  draft:
    needs: [checks, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Attach the files to a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum meridian* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." meridian* SHA256SUMS
