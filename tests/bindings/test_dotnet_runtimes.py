"""Re-entry in each form of the runtime, whose private fields pawl reads, and in real frameworks."""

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
each_kind_of_async = pytest.mark.parametrize(
    "feature, method_kind",
    [("Features=runtime-async=off", "IL"), ("Features=runtime-async=on", "Async")],
)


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


def publish(pawl_dll, folder, properties, project=FORMS):
    """Build a self-contained program, and return its path."""
    with setup_step.running("publishing the forms of re-entry"):
        dotnet_sdk.msbuild(
            "publish",
            project,
            f"-p:PawlAssembly={pawl_dll};{properties}",
            "--self-contained",
            "--use-current-runtime",
            f"--output={folder / 'out'}",
            artifacts=folder,
        )
    return folder / "out" / next(project.glob("*.csproj")).stem


@pytest.fixture(scope="module")
def untrimmed(pawl_dll, tmp_path_factory):
    return publish(pawl_dll, tmp_path_factory.mktemp("untrimmed"), "PublishTrimmed=false")


def test_forms(untrimmed):
    assert check_forms(untrimmed) == (".NET 11, IL", {})


def test_forms_in_a_trimmed_program(pawl_dll, tmp_path):
    assert check_forms(publish(pawl_dll, tmp_path, "PublishTrimmed=true")) == (".NET 11, IL", {})


@pytest.mark.parametrize("trimmed", ["false", "true"])
def test_forms_with_runtime_async(pawl_dll, tmp_path, trimmed):
    program = publish(pawl_dll, tmp_path, f"Features=runtime-async=on;PublishTrimmed={trimmed}")
    assert check_forms(program) == (".NET 11, Async", NEED_STATE_MACHINES)


@each_kind_of_async
def test_siblings_and_callers_stay_out(pawl_dll, tmp_path, feature, method_kind):
    assert run(publish(pawl_dll, tmp_path, feature, HERE / "runtime_async")).strip() == method_kind


@each_kind_of_async
def test_forms_under_native_aot(pawl_dll, tmp_path, feature, method_kind):
    runtime, failures = check_forms(publish(pawl_dll, tmp_path, f"{feature};PublishAot=true"))
    for form in ("in an async iterator", "ToBlockingEnumerable of an async iterator"):
        assert "handle.Lend()" in failures.pop(form)
    assert (runtime, failures) == (f".NET 11, {method_kind}", NEED_STATE_MACHINES)


def test_runtime_with_a_renamed_field_admits_no_task_and_says_why(untrimmed, tmp_path):
    shutil.copytree(untrimmed.parent, tmp_path / "out")
    library = tmp_path / "out/System.Private.CoreLib.dll"
    code = library.read_bytes()
    assert code.count(b"m_continuationObject\0") == 1
    library.write_bytes(code.replace(b"m_continuationObject\0", b"m_continuationObjecX\0"))
    forms = ["awaited", "async call without await", "lent to WaitAsync", "blocking after an await"]
    _, failures = check_forms(tmp_path / "out/Reentry", timeout_s=2, forms=forms)
    assert failures.keys() == {"awaited", "log"}
    for message in failures.values():
        assert "cannot see which task awaits which on .NET 11." in message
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
