"""Re-entry on each runtime of .NET, whose private fields pawl reads, and in real frameworks."""

import json
import os
import shutil
from pathlib import Path

import pytest

import dotnet_sdk
import setup_step
from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S, run_captured

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip(".NET cannot load an instrumented library", allow_module_level=True)

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("dotnet-runtimes")]

HERE = Path(__file__).parent
FORMS = HERE / "dotnet_reentry"
# The forms that pawl cannot refuse where it cannot read the state machines of async methods.
NEED_STATE_MACHINES = {
    "blocking in an async call without await": "re-entered",
    "sync over async in an async call without await": "re-entered",
}


@pytest.fixture(scope="module")
def pawl_dll():
    dotnet_sdk.build(HERE / "dotnet/Tests.csproj")
    return dotnet_sdk.assembly("Pawl")


def run(*command):
    environment = {**dotnet_sdk.ENVIRONMENT, "PAWL_LIBRARY": f"{BUILD}/lib/libpawl.so.0"}
    done = run_captured(
        [*DIES_WITH_PARENT, *map(str, command)], HANG_TIMEOUT_S, env={**os.environ, **environment}
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_forms(*command, timeout_s=20, forms=()):
    """Return the program's description of its runtime, and what went wrong in each form."""
    runtime, *failures = run(*command, timeout_s, *forms).splitlines()
    return runtime, dict(line.split(": ", 1) for line in failures)


def publish(pawl_dll, folder, framework, properties):
    """Build the forms as a self-contained program, and return its path."""
    with setup_step.running("publishing the forms of re-entry"):
        dotnet_sdk.msbuild(
            "publish",
            FORMS,
            f"-p:PawlAssembly={pawl_dll};TestedFramework={framework};{properties}",
            "--self-contained",
            "--use-current-runtime",
            f"--output={folder / 'out'}",
            artifacts=folder,
        )
    return folder / "out/Reentry"


@pytest.fixture(scope="module")
def on_dotnet_8(pawl_dll, tmp_path_factory):
    return publish(pawl_dll, tmp_path_factory.mktemp("net8"), "net8.0", "PublishTrimmed=false")


def test_forms_on_dotnet_8(on_dotnet_8):
    assert check_forms(on_dotnet_8) == (".NET 8, IL", {})


@pytest.mark.parametrize("version", [8, 10])
def test_forms_in_a_trimmed_program(pawl_dll, tmp_path, version):
    program = publish(pawl_dll, tmp_path, f"net{version}.0", "PublishTrimmed=true")
    assert check_forms(program) == (f".NET {version}, IL", {})


def test_forms_under_native_aot(pawl_dll, tmp_path):
    runtime, failures = check_forms(publish(pawl_dll, tmp_path, "net10.0", "PublishAot=true"))
    for form in ("in an async iterator", "ToBlockingEnumerable of an async iterator"):
        assert "handle.Lend()" in failures.pop(form)
    assert (runtime, failures) == (".NET 10, IL", NEED_STATE_MACHINES)


def test_runtime_with_a_renamed_field_admits_no_task_and_says_why(on_dotnet_8, tmp_path):
    shutil.copytree(on_dotnet_8.parent, tmp_path / "out")
    library = tmp_path / "out/System.Private.CoreLib.dll"
    code = library.read_bytes()
    assert code.count(b"m_continuationObject\0") == 1
    library.write_bytes(code.replace(b"m_continuationObject\0", b"m_continuationObjecX\0"))
    forms = ["awaited", "async call without await", "lent to WaitAsync", "blocking after an await"]
    _, failures = check_forms(tmp_path / "out/Reentry", timeout_s=2, forms=forms)
    assert failures.keys() == {"awaited", "log"}
    for message in failures.values():
        assert "cannot see which task awaits which on .NET 8." in message
        assert "handle.Lend()" in message


def test_nested_calls_reenter_through_the_pipelines_of_real_frameworks(pawl_dll, tmp_path):
    with setup_step.running("building the pipelines of frameworks"):
        dotnet_sdk.msbuild(
            "build", HERE / "dotnet_pipelines", f"-p:PawlAssembly={pawl_dll}", artifacts=tmp_path
        )
    assert run(dotnet_sdk.find(), dotnet_sdk.assembly("Pipelines", tmp_path)).splitlines() == [
        f"{framework}: hold count 2, overlap False"
        for framework in ("MassTransit", "Hangfire", "MediatR", "Polly", "AsyncEx")
    ]


@pytest.fixture(scope="module")
def on_dotnet_11(pawl_dll, tmp_path_factory):
    """A function that compiles sources for .NET 11, and returns the command that runs them."""
    folder = tmp_path_factory.mktemp("net11")
    dotnet_sdk.run(
        "restore", HERE / "runtime_async", "--artifacts-path", folder, "--disable-build-servers"
    )
    packages = dotnet_sdk.NUGET_CACHE
    [runtime] = packages.glob("microsoft.netcore.app.runtime.*/11.0.0/runtimes/*")
    compiler = packages / "microsoft.net.compilers.toolset/5.12.0/tasks/netcore/bincore/csc.dll"
    for part in ("lib/net11.0", "native"):
        shutil.copytree(
            runtime / part, folder / "shared/Microsoft.NETCore.App/11.0.0", dirs_exist_ok=True
        )
    (folder / "host/fxr/11.0.0").mkdir(parents=True)
    shutil.copy(runtime / "native/libhostfxr.so", folder / "host/fxr/11.0.0")
    for file in (dotnet_sdk.find(), pawl_dll):
        shutil.copy(file, folder)
    framework = {"name": "Microsoft.NETCore.App", "version": "11.0.0"}
    (folder / "app.runtimeconfig.json").write_text(
        json.dumps({"runtimeOptions": {"framework": framework}})
    )
    namespaces = ["", ".Collections.Generic", ".Linq", ".Threading", ".Threading.Tasks"]
    (folder / "Usings.cs").write_text("".join(f"global using System{n};" for n in namespaces))
    references = [pawl_dll, *packages.glob("microsoft.netcore.app.ref/11.0.0/ref/*/*.dll")]
    dotnet = [folder / "dotnet", "exec", "--roll-forward", "Major"]

    def compile_for(runtime_async, sources):
        options = [f"-features:runtime-async={runtime_async}", *(f"-r:{r}" for r in references)]
        run(
            *dotnet,
            compiler,
            f"-out:{folder}/app.dll",
            "-nullable",
            *options,
            folder / "Usings.cs",
            *sources,
        )
        return [*dotnet, folder / "app.dll"]

    return compile_for


@pytest.mark.parametrize(
    "runtime_async, method_kind, failures",
    [("off", "IL", {}), ("on", "Async", NEED_STATE_MACHINES)],
)
def test_forms_on_dotnet_11(on_dotnet_11, runtime_async, method_kind, failures):
    command = on_dotnet_11(runtime_async, FORMS.glob("*.cs"))
    assert check_forms(*command) == (f".NET 11, {method_kind}", failures)
    command = on_dotnet_11(runtime_async, [HERE / "runtime_async/Program.cs"])
    assert run(*command).strip() == method_kind
