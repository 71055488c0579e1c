# Publishes a tag such as v0.6.0. CONTRIBUTING.md lists the settings that it needs.
# This workflow passes actionlint, but has not yet run on GitHub.
name: Publish

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  distributions:
    strategy:
      matrix:
        include: # Only Python 3.11 also gets the wheels for musl and ARM, which are tested with Debian's Python.
          - {python: "3.11", files: "*"}
          - {python: "3.12", files: "hashslot-*.whl", targets: native}
          - {python: "3.13", files: "hashslot-*.whl", targets: native}
          - {python: "3.14", files: "hashslot-*.whl", targets: native}
    runs-on: ubuntu-24.04
    container: {image: "python:${{ matrix.python }}-bookworm", options: --init}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(python -c 'import cluster; print(cluster.__version__)')"
      - run: make dist PYTHON=/usr/local/bin/python REPOSITORY_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env: {TARGETS: "${{ matrix.targets }}"}
      - uses: actions/upload-artifact@v4
        with: {name: "dist-${{ matrix.python }}", path: "dist/${{ matrix.files }}"}

  pypi:
    needs: distributions
    strategy:
      fail-fast: false
      matrix: {project: [hashslot, hashslot_kit]}
    runs-on: ubuntu-24.04
    environment: pypi-${{ matrix.project }} # PyPI lets one environment of a workflow create only one project.
    permissions: {id-token: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {pattern: dist-*, merge-multiple: true, path: all}
      - run: mkdir dist && mv all/${{ matrix.project }}-* dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  images:
    needs: distributions
    runs-on: ubuntu-24.04
    permissions: {contents: read, packages: write}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: make images
      - env: {TOKEN: "${{ github.token }}"}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for image in {hashslot,hashslot-test-cluster}:"${GITHUB_REF_NAME#v}"; do
            docker tag "$image" "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/$image"
            docker push "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/$image"
          done

  manual:
    needs: distributions
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions: {contents: read, pages: write, id-token: write}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: make docs
      - uses: actions/upload-pages-artifact@v4
        with: {path: build/site}
      - uses: actions/deploy-pages@v4
