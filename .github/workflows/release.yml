# Attaches the tested packages to a draft release. It also publishes to each registry that a
# maintainer has enabled: see "Releasing" in CONTRIBUTING.md.
# This workflow passes actionlint, but has not run on GitHub yet.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  platforms:
    uses: ./.github/workflows/platforms.yml

  containers:
    uses: ./.github/workflows/containers.yml

  release:
    needs: [platforms, containers]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - name: The tag must name the version
        run: grep -F "PAWL_VERSION \"${GITHUB_REF_NAME#v}\"" include/pawl.h
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: build-dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md build-dist/packages/*
        env:
          GH_TOKEN: ${{ github.token }}

  nuget:
    if: vars.NUGET_SOURCE != ''
    needs: release
    runs-on: ubuntu-latest
    environment: publish
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - uses: NuGet/login@v1
        id: login
        with:
          user: ${{ vars.NUGET_USER }}
      - run: dotnet nuget push 'packages/*.nupkg' --source "$SOURCE" --api-key "$API_KEY" --skip-duplicate
        env:
          SOURCE: ${{ vars.NUGET_SOURCE }}
          API_KEY: ${{ steps.login.outputs.NUGET_API_KEY }}

  pypi:
    if: vars.PUBLISH_TO_PYPI == 'true'
    needs: release
    runs-on: ubuntu-latest
    environment: publish
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: rm packages/*.nupkg
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: packages
          skip-existing: true

  image:
    if: vars.CONTAINER_IMAGE != ''
    needs: release
    runs-on: ubuntu-latest
    environment: publish
    env:
      IMAGE: ${{ vars.CONTAINER_IMAGE }}
    steps:
      - uses: actions/checkout@v4
      - run: docker login "${IMAGE%%/*}" --username "$USERNAME" --password-stdin <<<"$TOKEN"
        env:
          USERNAME: ${{ vars.CONTAINER_USER }}
          TOKEN: ${{ secrets.CONTAINER_TOKEN }}
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - run: |
          docker buildx build --push --platform linux/amd64,linux/arm64 \
            --tag "$IMAGE:${GITHUB_REF_NAME#v}" --tag "$IMAGE:latest" .
