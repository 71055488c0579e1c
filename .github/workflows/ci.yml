# This workflow passes actionlint, but has not yet run on GitHub. The tests have never run on macOS itself.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: debian:12
      # The tests mount small file systems and create network namespaces. --init reaps orphaned processes.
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
      - run: bash .ci/run

  macos:
    runs-on: macos-15
    continue-on-error: true # Remove this when the job has passed once.
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      # Under CI=true a skipped test is an error, and macOS skips the tests that need Linux.
      - run: env -u CI make test PYTHON="$(command -v python)"
      - name: The fast tests of five more directories
        run: >-
          env -u CI .venv/bin/python -m pytest -q --hypothesis-profile=quick -m "not (slow or ci or release or isolated)"
          tests/admin/watch tests/docs tests/extensions/documents tests/extensions/search tests/simulation
      - run: env -u CI .venv/bin/python -m pytest -q --hypothesis-profile=quick tests/commands/test_random_writes.py
