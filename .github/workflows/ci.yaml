# Tests each push, runs the slow tests each night, and publishes the release of a tag.
# The steps only call scripts; config/packaging/README.md describes them.
name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1.100-bookworm
      # The tests make network namespaces and start a container engine, whose files cannot be on an overlay.
      # Its memory limits need the host's control groups.
      options: --privileged --init --volume /tmp --cgroupns host
      # The run needs more disk space than a runner promises, so its first step empties these.
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
      env:
        # The runner mounts the socket of the host's engine, whose ports and files are not this
        # container's. No engine answers here, so docker/test starts its own.
        DOCKER_HOST: unix:///run/no-engine.sock
    steps:
      - run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The upgrade test builds the previous release.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/prepare test
      # Keeps the downloaded crates and their builds. The jobs of a release build everything anew.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-bin: false # The image has the toolchain.
          cache-on-failure: true
      - if: github.event_name != 'schedule'
        run: .ci/run
      # This includes 3,000 simulator seeds, which start at the current time.
      - if: github.event_name == 'schedule'
        run: .ci/run --full

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: test
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm # The packages need its C library or a later one.
    steps:
      - uses: actions/checkout@v7
      - uses: azure/setup-helm@v5
      - run: .ci/prepare release
      - run: config/packaging/release --tag "$GITHUB_REF_NAME" --image "$IMAGE" --output target/release-files
        env:
          IMAGE: ${{ vars.IMAGE }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-files
          path: target/release-files

  image:
    needs: packages
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - run: integration-tests/run --only setup # The client that tests the image.
      - run: .ci/publish image "$GITHUB_REF_NAME" ${{ matrix.architecture }}
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}

  publish:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: release-files
          path: target/release-files
      - run: .ci/publish manifest "$GITHUB_REF_NAME"
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: .ci/publish files "$GITHUB_REF_NAME" target/release-files
        env:
          GH_TOKEN: ${{ github.token }}
