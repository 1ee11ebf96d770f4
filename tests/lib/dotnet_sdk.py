"""Finds the .NET SDK and builds projects into the build folder."""
import fcntl
import functools
import os
import shutil
import subprocess
import unittest
import uuid
from pathlib import Path

from cases import BUILD, DIES_WITH_PARENT, SOURCE

ARTIFACTS = Path(BUILD, "dotnet")
ENVIRONMENT = {"DOTNET_CLI_TELEMETRY_OPTOUT": "1", "DOTNET_NOLOGO": "1",
               "DOTNET_CLI_HOME": str(ARTIFACTS), "DOTNET_GENERATE_ASPNET_CERTIFICATE": "0",
               "DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE": "1", "DOTNET_EnableDiagnostics": "0",
               "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1"}
RUN_ID = os.environ.get("PYTEST_XDIST_TESTRUNUID") or uuid.uuid4().hex


@functools.cache
def find():
    """Return the path of dotnet. Without SDK 10, skip, or fail if PAWL_REQUIRE_DOTNET is set."""
    for search_path in (os.environ.get("DOTNET_ROOT"), None):
        program = shutil.which("dotnet", path=search_path)
        if program and any(Path(program).resolve().parent.glob("sdk/10.*")):
            return program
    error = RuntimeError if os.environ.get("PAWL_REQUIRE_DOTNET") else unittest.SkipTest
    raise error("no .NET 10 SDK in DOTNET_ROOT or PATH; see docs/bindings/dotnet.md")


def run(*arguments, env=None, **options):
    """Run dotnet and return its output. Fail with the output unless it succeeds."""
    done = subprocess.run([*DIES_WITH_PARENT, find(), *map(str, arguments)], encoding="utf-8",
                          env={**os.environ, **ENVIRONMENT, **(env or {})}, capture_output=True,
                          check=False, **options)
    assert done.returncode == 0, f"exit status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def msbuild(verb, project, *arguments, artifacts=ARTIFACTS, env=None):
    """Run `dotnet build` or `dotnet pack` without leaving a build server behind."""
    run(verb, Path(SOURCE, project), "-c", "Release", "--artifacts-path", artifacts, "-m:1",
        "--disable-build-servers", "-p:TreatWarningsAsErrors=true", "-p:RunAnalyzers=false",
        "-p:UseAppHost=false", "-p:EnableSourceControlManagerQueries=false",
        f"-p:PawlLibrary={Path(BUILD, 'lib/libpawl.so.0').resolve()}", *arguments,
        env={"DOTNET_TieredPGO": "0", "DOTNET_gcServer": "0", **(env or {})})


def build(project):
    """Build a project or solution once per test run, however many workers ask for it."""
    ARTIFACTS.mkdir(exist_ok=True)
    with open(ARTIFACTS / f"{Path(project).name}.stamp", "a+", encoding="utf-8") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        stamp.seek(0)
        run_id, _, errors = stamp.read().partition("\n")
        if run_id != RUN_ID:
            try:
                msbuild("build", project)
                errors = ""
            except AssertionError as error:
                errors = str(error)
            stamp.truncate(0)
            stamp.write(f"{RUN_ID}\n{errors}")
    assert not errors, errors


def assembly(name, artifacts=ARTIFACTS):
    return artifacts / f"bin/{name}/release/{name}.dll"
