# Builds and publishes a release from a tag such as v1.2.3. CONTRIBUTING.md has the steps before that.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the versions
        run: deploy/publish check "$GITHUB_REF_NAME"

  build:
    name: build ${{ matrix.arch }}
    needs: check
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # The packages are installed in namespaces, on an overlay. Its upper directory cannot be on the container's own overlay.
      options: --privileged --init --ulimit memlock=-1 --volume /tmp
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    steps:
      - uses: actions/checkout@v4
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends etcd-client etcd-server iproute2 jq lintian procps systemd zstd
      - name: Build the binary, the packages and the image
        run: deploy/release target/packages
      - name: Install and upgrade the packages
        run: deploy/test-packages target/*-linux-gnu/release/m3ring
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.arch }}
          path: target/packages/m3ring*
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/packages
      - name: Add the multi-arch image, the chart, checksums and notes
        run: |
          deploy/publish collect "$GITHUB_REF_NAME" target/packages
          deploy/publish notes "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >target/notes.md
      - name: Push the image and the chart
        if: env.REGISTRY != ''
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          skopeo login --username "$REGISTRY_USER" --password-stdin "${REGISTRY%%/*}" <<<"$REGISTRY_PASSWORD"
          helm registry login --username "$REGISTRY_USER" --password-stdin "${REGISTRY%%/*}" <<<"$REGISTRY_PASSWORD"
          deploy/publish push "$GITHUB_REF_NAME" target/packages
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "m3ring ${GITHUB_REF_NAME#v}" --notes-file target/notes.md target/packages/*
