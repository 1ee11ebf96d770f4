"""Runs the first example of the README in a new project."""

import pytest

import dotnet_sdk
from dotnet_apps import documented

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]


@pytest.fixture(scope="module")
def example(feed, tmp_path_factory):
    address = '"redis://localhost"'
    code = documented(address, "README.md").replace(address, "args[0]")
    return dotnet_sdk.Application(tmp_path_factory.mktemp("readme"), feed, code).publish()


def test_first_example_works_on_every_store(example, store):
    assert "handles order 1001" in dotnet_sdk.run(example / "app.dll", store.url)
