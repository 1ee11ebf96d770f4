# Attaches the tested packages to a draft release. It also publishes to each registry that a
# maintainer has enabled: see "Releasing" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
      - name: The tag must name the version
        run: |
          version=$(sed -n 's/^#define PAWL_VERSION "\(.*\)"$/\1/p' include/pawl.h)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but include/pawl.h requires v$version."
            exit 1
          fi

  linux:
    needs: version
    uses: ./.github/workflows/linux.yml

  platforms:
    needs: version
    uses: ./.github/workflows/platforms.yml

  containers:
    needs: version
    uses: ./.github/workflows/containers.yml

  release:
    # If linux-x64 or win-x64 has failed, there are no packages, and this job fails to download them.
    # Any other failed target is missing from the packages, and does not stop the release.
    if: ${{ !cancelled() && needs.linux.result == 'success' }}
    needs: [linux, platforms]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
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
      - uses: actions/download-artifact@v8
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
      - uses: actions/download-artifact@v8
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
      - uses: actions/checkout@v7
      - run: docker login "${IMAGE%%/*}" --username "$USERNAME" --password-stdin <<<"$TOKEN"
        env:
          USERNAME: ${{ vars.CONTAINER_USER }}
          TOKEN: ${{ secrets.CONTAINER_TOKEN }}
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - run: |
          docker buildx build --push --platform linux/amd64,linux/arm64 \
            --tag "$IMAGE:${GITHUB_REF_NAME#v}" --tag "$IMAGE:latest" .
