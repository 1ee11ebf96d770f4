"""Finds the .NET SDK and builds projects into the build folder."""

import contextlib
import fcntl
import functools
import os
import shutil
import sys
import unittest
import uuid
import zipfile
from pathlib import Path

import setup_step
from cases import (
    BUILD,
    DIES_WITH_PARENT,
    LOW_PRIORITY,
    SOURCE,
    VERSION,
    WARNINGS_ARE_ERRORS,
    run_captured,
)

sys.path.append(os.path.join(SOURCE, "tools"))

import dotnet_cli

ARTIFACTS = Path(BUILD, "dotnet")
ENVIRONMENT = dotnet_cli.environment(ARTIFACTS)
# By default, a program that runs for a minute spends half of its CPU time on optimizing its code.
LESS_JIT = {
    "DOTNET_TieredPGO": "0",
    "DOTNET_TC_CallCountThreshold": "2000",  # in hexadecimal: recompile only the hottest methods
}
# No server outlives a build, except the compiler of shared_compiler().
BUILD_ENVIRONMENT = {
    **LESS_JIT,
    "DOTNET_gcServer": "0",
    "DOTNET_CLI_USE_MSBUILD_SERVER": "0",
    "MSBUILDDISABLENODEREUSE": "1",
    "UseRazorBuildServer": "false",
    "NuGetAudit": "false",
}
NUGET_CACHE = Path(ENVIRONMENT["NUGET_PACKAGES"])
NUGET_UNREACHABLE = "error NU1301"
RUN_ID = os.environ.get("PYTEST_XDIST_TESTRUNUID") or uuid.uuid4().hex


def unavailable(reason):
    """Return an exception that skips the test, or fails it if PAWL_REQUIRE_DOTNET is set."""
    return (RuntimeError if dotnet_cli.is_required() else unittest.SkipTest)(reason)


@functools.cache
def find():
    """Return the path of dotnet, which must have SDK 11."""
    if program := dotnet_cli.find():
        return program
    raise unavailable(dotnet_cli.NOT_FOUND)


def run(*arguments, env=None, prefix=DIES_WITH_PARENT, **options):
    """Run dotnet and return its output. Fail with the output unless it succeeds."""
    done = run_captured(
        [*prefix, find(), *map(str, arguments)],
        setup_step.timeout_s(None),
        env={**os.environ, **ENVIRONMENT, **(env or {})},
        **options,
    )
    assert done.returncode == 0, f"exit status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


@contextlib.contextmanager
def shared_compiler():
    """Let all builds of child processes use one C# compiler, whose start costs more than most builds.

    The first build starts it. It has its own pipe, so that it does not serve the user's other builds.
    """
    pipe = Path("/tmp", f"pawl-compiler-{uuid.uuid4().hex}")  # the compiler ignores TMPDIR
    os.environ["SharedCompilationId"] = pipe.name
    try:
        yield
    finally:
        if pipe.exists():
            server = max(Path(find()).resolve().parent.glob("sdk/11.*/Roslyn/*/VBCSCompiler.dll"))
            run(server, "-shutdown", f"-pipename:{pipe.name}")


def msbuild(verb, project, *arguments, artifacts=ARTIFACTS, env=None):
    """Run `dotnet build`, `dotnet pack` or `dotnet publish`."""
    run(
        verb,
        Path(SOURCE, project),
        "-c",
        "Release",
        "--artifacts-path",
        artifacts,
        "-m:1",
        f"-p:UseSharedCompilation={'SharedCompilationId' in os.environ}",
        f"-p:TreatWarningsAsErrors={WARNINGS_ARE_ERRORS}",
        f"-p:EnableNETAnalyzers={WARNINGS_ARE_ERRORS}",  # they are slow, and report only warnings
        "-p:EnableSourceControlManagerQueries=false",
        f"-p:PawlLibrary={Path(BUILD, 'lib/libpawl.so.0').resolve()}",
        *arguments,
        env={**BUILD_ENVIRONMENT, **(env or {})},
        prefix=LOW_PRIORITY,
    )


def build(project):
    """Build a project or solution once per test run, however many workers ask for it."""
    with setup_step.running(f"building {Path(project).name}"):
        errors = _build_once(project)
        if NUGET_UNREACHABLE in errors:
            raise unavailable("the NuGet feed is unreachable")
        assert not errors, errors


def _build_once(project):
    """Return the output if the build of this test run has failed, and otherwise an empty string."""
    ARTIFACTS.mkdir(exist_ok=True)
    with open(ARTIFACTS / f"{Path(project).name}.stamp", "a+", encoding="utf-8") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        stamp.seek(0)
        run_id, _, errors = stamp.read().partition("\n")
        if run_id != RUN_ID:
            try:
                msbuild("build", project)
                errors = ""
            except (AssertionError, RuntimeError) as error:
                errors = str(error)
            stamp.truncate(0)
            stamp.write(f"{RUN_ID}\n{errors}")
    return errors


def assembly(name, artifacts=ARTIFACTS):
    return artifacts / f"bin/{name}/release/{name}.dll"


def host_command():
    """Build tests/bindings/dotnet_host, and return the command that starts it."""
    if os.environ.get("PAWL_SANITIZE"):
        raise unittest.SkipTest(".NET cannot load an instrumented library")
    build("tests/bindings/dotnet/Tests.csproj")
    return [find(), assembly("TestHost")]


def forget_packages():
    """Remove earlier builds of pawl from NuGet's cache, because they have the same version."""
    for earlier in NUGET_CACHE.glob("pawl*"):
        shutil.rmtree(earlier)


def assert_assemblies_are_optimized(feed):
    """Check every assembly in the NuGet packages of the folder `feed`."""
    # The encoded argument of DebuggableAttribute. A Debug build sets DisableOptimizations, 0x100.
    debug, release = (
        b"\x08\x01\x00" + modes.to_bytes(4, "little") + b"\x00\x00" for modes in (0x107, 0x002)
    )
    assemblies = {}
    for path in feed.glob("*.nupkg"):
        with zipfile.ZipFile(path) as package:
            for name in package.namelist():
                if name.startswith(("lib/", "analyzers/")) and name.endswith(".dll"):
                    assemblies[name] = package.read(name)
    assert assemblies
    unoptimized = [
        name for name, code in assemblies.items() if debug in code or release not in code
    ]
    assert not unoptimized, f"not optimized: {unoptimized}"


class Application:
    """A new project outside the source tree that installs pawl's packages from the folder `feed`.

    Applications share NuGet's cache with the build, so only one may be in use at a time.
    """

    def __init__(self, folder, feed, code, packages=("Pawl",), framework="net11.0"):
        self.folder, self.output = folder, folder / "out"
        forget_packages()
        references = "".join(
            f'<PackageReference Include="{name}" Version="[{VERSION}]" />' for name in packages
        )
        (folder / "Program.cs").write_text(code, "utf-8")
        (folder / "app.csproj").write_text(f"""
<Project Sdk="Microsoft.NET.Sdk{".Web" if "Pawl.AspNetCore" in packages else ""}">
  <PropertyGroup>
    <OutputType>Exe</OutputType>
    <TargetFramework>{framework}</TargetFramework>
    <ImplicitUsings>enable</ImplicitUsings>
    <InvariantGlobalization>true</InvariantGlobalization>
    <TreatWarningsAsErrors>true</TreatWarningsAsErrors>
    <RestoreAdditionalProjectSources>{feed}</RestoreAdditionalProjectSources>
  </PropertyGroup>
  <ItemGroup>{references}</ItemGroup>
</Project>""")

    def publish(self, *arguments):
        with setup_step.running(f"publishing {self.folder.name}"):
            options = ("-c", "Release", "-o", self.output, *arguments)
            run("publish", *options, cwd=self.folder, env=BUILD_ENVIRONMENT, prefix=LOW_PRIORITY)
        return self.output
