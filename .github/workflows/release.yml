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
  linux:
    uses: ./.github/workflows/linux.yml

  platforms:
    uses: ./.github/workflows/platforms.yml

  containers:
    uses: ./.github/workflows/containers.yml

  release:
    # A failed platform is already missing from the packages, so it does not stop the release.
    if: ${{ !cancelled() && needs.linux.result == 'success' }}
    needs: [linux, platforms]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - name: The tag must name the version
        run: grep -F "PAWL_VERSION \"${GITHUB_REF_NAME#v}\"" include/pawl.h
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - name: Create the draft, or update it after a failed platform was run again
        run: |
          gh release view "$GITHUB_REF_NAME" ||
            gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md
          gh release upload "$GITHUB_REF_NAME" --clobber packages/*
        env:
          GH_TOKEN: ${{ github.token }}

  nuget:
    if: ${{ !cancelled() && needs.release.result == 'success' && vars.NUGET_SOURCE != '' }}
    needs: release
    runs-on: ubuntu-latest
    environment: publish
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - uses: NuGet/login@v1
        id: login
        with:
          user: ${{ vars.NUGET_USER }}
      - run: dotnet nuget push 'packages/*.nupkg' --source "$SOURCE" --api-key "$API_KEY" --skip-duplicate
        env:
          SOURCE: ${{ vars.NUGET_SOURCE }}
          API_KEY: ${{ steps.login.outputs.NUGET_API_KEY }}

  pypi:
    if: ${{ !cancelled() && needs.release.result == 'success' && vars.PUBLISH_TO_PYPI == 'true' }}
    needs: release
    runs-on: ubuntu-latest
    environment: publish
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: packages
      - run: rm packages/*.nupkg
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: packages
          skip-existing: true

  image:
    if: >-
      !cancelled() && needs.release.result == 'success' && needs.containers.result == 'success' &&
      vars.CONTAINER_IMAGE != ''
    needs: [release, containers]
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
