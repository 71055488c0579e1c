# Publishes a tag such as v0.10.0. CONTRIBUTING.md lists the settings that it needs.
# A run by hand is a dry run, which builds and checks everything, and publishes nothing.
# This workflow passes actionlint, but has not yet run on GitHub.
name: Publish

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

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
          - {python: "3.15", files: "hashslot-*.whl", targets: native}
    runs-on: ubuntu-24.04
    container: {image: "python:${{ matrix.python }}-bookworm", options: --init}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version
        if: github.event_name == 'push'
        run: test "$GITHUB_REF_NAME" = "v$(python -c 'import cluster; print(cluster.__version__)')"
      - run: make dist PYTHON=/usr/local/bin/python REPOSITORY_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env: {TARGETS: "${{ matrix.targets }}"}
      - uses: actions/upload-artifact@v7
        with: {name: "dist-${{ matrix.python }}", path: "dist/${{ matrix.files }}"}

  images:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: make images
      - name: Save the images. Those built on stand-ins have no version tag, and fail here
        run: |
          version=$(python3 -c 'import cluster; print(cluster.__version__)')
          docker save --output ${{ matrix.architecture }}.tar {hashslot,hashslot-redis,hashslot-test-cluster}:"$version"
      - uses: actions/upload-artifact@v7
        with: {name: "images-${{ matrix.architecture }}", path: "${{ matrix.architecture }}.tar"}

  manual:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: sudo .ci/install-packages libjs-lunr
      - run: make docs
      - uses: actions/upload-pages-artifact@v5
        with: {path: build/site}

  # The jobs from here on publish. PyPI never accepts a version twice, so it follows the images.
  push-images:
    if: github.event_name == 'push'
    needs: [distributions, images, manual]
    runs-on: ubuntu-24.04
    permissions: {packages: write}
    steps:
      - uses: actions/download-artifact@v8
        with: {pattern: images-*, merge-multiple: true}
      - env: {TOKEN: "${{ github.token }}"}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          version=${GITHUB_REF_NAME#v} registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}
          images=(hashslot hashslot-redis hashslot-test-cluster)
          for architecture in amd64 arm64; do
            docker load --input "$architecture.tar"
            for image in "${images[@]}"; do
              docker tag "$image:$version" "$registry/$image:$version-$architecture"
              docker push "$registry/$image:$version-$architecture"
            done
          done
          for image in "${images[@]/#/$registry/}"; do
            docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" "$image:$version"-{amd64,arm64}
          done

  pypi:
    needs: push-images
    strategy:
      fail-fast: false
      matrix: {project: [hashslot, hashslot_kit]}
    runs-on: ubuntu-24.04
    environment: pypi-${{ matrix.project }} # PyPI lets one environment of a workflow create only one project.
    permissions: {id-token: write}
    steps:
      - uses: actions/download-artifact@v8
        with: {pattern: dist-*, merge-multiple: true, path: all}
      - run: mkdir dist && mv all/${{ matrix.project }}-* dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  pages:
    needs: pypi
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions: {pages: write, id-token: write}
    steps:
      - uses: actions/deploy-pages@v5
