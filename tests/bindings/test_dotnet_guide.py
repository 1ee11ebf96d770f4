"""Follows the .NET guide like a newcomer: its commands, its classes and then its tests.

PAWL_TEST_SHELL=pwsh runs the commands in PowerShell. test_job_pages.py runs the shop on Redis.
"""

import os
import re
from pathlib import Path

import pytest

import dotnet_sdk
import setup_step
from cases import DIES_WITH_PARENT, run_captured
from dotnet_apps import GUIDE, application_files, code_blocks, documented, replace_once

SHELL = os.environ.get("PAWL_TEST_SHELL", "sh")
SETUP_COMMANDS = [block for block in code_blocks("sh", GUIDE) if not block.startswith("curl ")]


def run_in_shell(commands: str, folder: Path) -> str:
    env = {
        **os.environ,
        **dotnet_sdk.ENVIRONMENT,
        **dotnet_sdk.BUILD_ENVIRONMENT,
        "PATH": f"{Path(dotnet_sdk.find()).parent}:{os.environ['PATH']}",
        "UseSharedCompilation": str("SharedCompilationId" in os.environ),
    }
    # The latest release of one of Microsoft's packages can need a later .NET.
    commands = re.sub(r"add package Microsoft\.\S+", r"\g<0> --version 11.0.1", commands)
    with setup_step.running(f"running the guide's commands in {folder.name}"):
        done = run_captured(
            [*DIES_WITH_PARENT, SHELL, "-c", " && ".join(commands.splitlines())],
            setup_step.timeout_s(None),
            cwd=folder,
            env=env,
        )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_commands_use_no_syntax_that_differs_between_shells() -> None:
    for line in "".join(SETUP_COMMANDS).splitlines():
        assert re.fullmatch(r'(cd|dotnet)( [\w./:=-]+| "\$PWD/\w+")+', line)


@pytest.mark.slow
@pytest.mark.timeout(900)  # This also makes its group, which takes longest, start early.
@pytest.mark.xdist_group("nuget")
def test_shop_builds_without_warnings_and_passes_its_tests(feed: Path, tmp_path: Path) -> None:
    create_shop, create_tests = SETUP_COMMANDS
    tests = documented("class ShopTests")

    # Create the project, without changing the user's NuGet configuration.
    (tmp_path / "clone").mkdir()
    (tmp_path / "clone/packages").symlink_to(feed)
    (config := tmp_path / "nuget.config").write_text("<configuration />")
    dotnet_sdk.forget_packages()
    if "nuget add source" in create_shop:
        create_shop = replace_once(create_shop, "--name", "--configfile ../nuget.config --name")
    else:  # The page installs a published package, but the test must use this build's.
        dotnet_sdk.run("nuget", "add", "source", feed, "--configfile", config)
    run_in_shell(create_shop, tmp_path / ("clone" if "../Shop" in create_shop else "."))

    examples = [code for code in code_blocks("csharp", GUIDE) if code != tests]
    for name, code in application_files(examples).items():
        (tmp_path / "Shop" / name).write_text(code, "utf-8")
    run_in_shell(create_tests, tmp_path / "Shop")
    (tmp_path / "Shop.Tests/UnitTest1.cs").write_text(tests, "utf-8")

    output = run_in_shell("dotnet test -p:TreatWarningsAsErrors=true", tmp_path / "Shop.Tests")
    assert re.search(rf"Failed: +0, Passed: +{tests.count('[Fact]')},", output), output
