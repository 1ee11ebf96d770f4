"""Fixtures for the tests of the bindings."""

import os

import pytest

import dotnet_sdk
import setup_step


@pytest.fixture(scope="session")
def feed(tmp_path_factory):
    """A folder with the NuGet packages. Its users belong to the xdist group "nuget"."""
    if os.environ.get("PAWL_SANITIZE"):
        pytest.skip(".NET cannot load an instrumented library")
    folder = tmp_path_factory.mktemp("feed")
    dotnet_sdk.build("tests/bindings/dotnet/Tests.csproj")
    with setup_step.running("packing the NuGet packages"):
        dotnet_sdk.msbuild("pack", "bindings/dotnet", "--no-build", "-o", folder)
    return folder
