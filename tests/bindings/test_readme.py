"""Runs the first example of the README in a new project."""

import re
import shlex
from pathlib import Path

import pytest

import dotnet_sdk
from cases import SOURCE
from dotnet_apps import code_blocks, documented

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]


@pytest.fixture(scope="module")
def example(feed, tmp_path_factory):
    address = '"redis://localhost"'
    code = documented(address, "README.md").replace(address, "args[0]")
    return dotnet_sdk.Application(tmp_path_factory.mktemp("readme"), feed, code).publish()


def test_first_example_works_on_every_store(example, store):
    assert "handles order 1001" in dotnet_sdk.run(example / "app.dll", store.url)


def test_commands_create_a_project_that_takes_the_first_lock(feed: Path, tmp_path: Path) -> None:
    """The packages of this build stand in for those of ./dev pack."""
    [block] = (code for code in code_blocks("sh", "README.md") if code.startswith("./dev pack\n"))
    [start] = re.findall(r"`(dotnet run .*?)`", Path(SOURCE, "README.md").read_text("utf-8"))
    (clone := tmp_path / "clone").mkdir()
    (clone / "packages").symlink_to(feed)
    (config := tmp_path / "nuget.config").write_text("<configuration />")

    def run(command: str) -> str:
        _, *arguments = (word.replace("$PWD", str(clone)) for word in shlex.split(command))
        if arguments[0] == "nuget":  # leave the user's configuration alone
            arguments += ["--configfile", str(config)]
        return dotnet_sdk.run(*arguments, cwd=clone, env=dotnet_sdk.BUILD_ENVIRONMENT)

    dotnet_sdk.forget_packages()
    for command in block.splitlines()[1:]:
        run(command)
    example = documented("LockProvider", "README.md")
    (tmp_path / "Shop/Program.cs").write_text(example.replace("redis://localhost", "memory://"))
    assert "handles order 1001" in run(start)
