# CI, and for a tag the release. The work is in make targets, so that it also runs without GitHub.
# tests/README.md says which steps have never run.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # Every night: the second tier, and the advisories, which can appear without any change of ours.
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  METASTORE_CACHE: /cache
  REGISTRY: ghcr.io/${{ github.repository }}
  # The checkout belongs to the runner's user, and the containers run as root.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container:
      image: rust:1.100-bookworm
      volumes: [/cache]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: make advisories

  test:
    # The gate always runs. A tag, the nightly run and a manual run add the second tier, each part on its own machine.
    strategy:
      fail-fast: false
      matrix:
        part: >-
          ${{ fromJSON((github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch')
          && '["gate", "faults", "ageing", "clients", "pod", "packages"]' || '["gate"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.100-bookworm
      # Tests mount loop devices, and run a Kubernetes node in namespaces and cgroups of its own.
      options: --privileged
      volumes: [/cache, "/dev:/dev"]
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests read released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/delegate-cgroups
      - if: matrix.part == 'gate'
        run: make ci
      - if: matrix.part != 'gate'
        run: make test-long
        env:
          PART: ${{ matrix.part }}
          CARGO_INCREMENTAL: "0"

  images:
    if: github.ref_type == 'tag'
    needs: [test, advisories]
    # Each architecture builds its own images: compiling RocksDB under emulation would take hours.
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
    container:
      image: rust:1.100-bookworm
      options: --privileged
      volumes: [/var/lib/containers]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make release-images
        env:
          TAG: ${{ github.ref_name }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}

  publish:
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      packages: write
    container:
      image: rust:1.100-bookworm
      options: --privileged
      volumes: [/var/lib/containers]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: make release-index release-chart
        env:
          TAG: ${{ github.ref_name }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}

  packages:
    if: github.ref_type == 'tag'
    needs: [test, advisories]
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      volumes: [/cache]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      # For the compilers, whose glibc decides on which hosts the programs run.
      - uses: mamba-org/setup-micromamba@v2
      - run: make dist
      - run: tests/tools/pytest tests/packages/test_packages.py
        env:
          METASTORE_PACKAGES_DIR: target/dist
          METASTORE_REQUIRE_ALL: "1"
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: target/dist/metastore*
          if-no-files-found: error

  release:
    needs: [packages, publish]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/dist
      - run: make release-packages
        env:
          TAG: ${{ github.ref_name }}
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
