# Runs each step of `make release` as a job of its own. This workflow passes actionlint, but has not yet run on GitHub.
name: Release checks

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: |
          steps=$(python3 -m checks.release --list)
          echo "steps=$steps" >>"$GITHUB_OUTPUT"

  step:
    needs: list
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
        exclude: [{step: containers}]
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    container:
      # All images are Debian 12. The action setup-python cannot add the second Python, because it supports only Ubuntu.
      image: ${{ matrix.step == 'pythons' && 'python:3.13-bookworm' || matrix.step == 'newest' && 'python:3-bookworm' || 'debian:12' }}
      # The steps mount small file systems and create network namespaces. --init reaps orphaned processes.
      options: --privileged --init
    env:
      LANG: C.UTF-8
    steps:
      - name: Install git, so that the checkout has its history
        run: apt-get update -qq && apt-get install -y -qq --no-install-recommends git ca-certificates
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install Debian's Python beside that of the image
        if: matrix.step == 'pythons' || matrix.step == 'newest'
        run: .ci/install-packages python3-dev
      - name: Install Node.js
        if: matrix.step == 'clients-npm'
        uses: actions/setup-node@v7
        with:
          node-version: 20
      - run: .ci/install-tools
      - run: make release ONLY="$STEP" SEED="${GITHUB_RUN_NUMBER}0000" PYTHON=/usr/bin/python3
        env:
          STEP: ${{ matrix.step }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.step }}
          path: build/release/*.log

  containers: # This step needs the runner's Docker engine and its network, which a job in a container lacks.
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo .ci/install-packages iproute2 python3-venv redis-tools
      - run: sudo make test-containers PYTHON=/usr/bin/python3
