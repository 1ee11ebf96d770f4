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
# Native AOT hides the state machines of async methods, so pawl cannot refuse these forms there.
NEED_STATE_MACHINES = dict.fromkeys(
    [
        "blocking in an async call without await",
        "sync over async in an async call without await",
        "sync over async in a timer while the holder computes",
        "blocking while the holder awaits a semaphore",
        "blocking while the holder awaits a stream",
        "blocking while the holder awaits a channel",
        "blocking while the holder awaits a task that computes",
        "blocking while the holder computes",
        "blocking while the holder yields",
    ],
    "re-entered",
)
PROFILER_STATES = ("off", "on", "changing")
STATE_MACHINES = ("Features=runtime-async=off", "IL")
RUNTIME_ASYNC = ("Features=runtime-async=on", "Async")


@pytest.fixture(scope="module")
def pawl_dll():
    dotnet_sdk.build(HERE / "dotnet/Tests.csproj")
    return dotnet_sdk.assembly("Pawl")


def run(*command):
    """Unlike other tests, these keep the JIT compiler's default settings."""
    env = {name: value for name, value in os.environ.items() if name not in dotnet_sdk.LESS_JIT}
    env |= {**dotnet_sdk.ENVIRONMENT, "PAWL_LIBRARY": f"{BUILD}/lib/libpawl.so.0"}
    done = run_captured([*DIES_WITH_PARENT, *map(str, command)], HANG_TIMEOUT_S, env=env)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_forms(*command, timeout_s=20, profiler="off", forms=()):
    """Return the program's description of its runtime, and what went wrong in each form."""
    runtime, *failures = run(*command, timeout_s, profiler, *forms).splitlines()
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


@pytest.mark.parametrize("profiler", PROFILER_STATES)
def test_forms(untrimmed, profiler):
    assert check_forms(untrimmed, profiler=profiler) == (".NET 11, IL", {})


def test_forms_in_a_trimmed_program(pawl_dll, tmp_path):
    program = publish(pawl_dll, tmp_path, "PublishTrimmed=true")
    for profiler in PROFILER_STATES:
        assert check_forms(program, profiler=profiler) == (".NET 11, IL", {}), profiler


@pytest.mark.parametrize(
    "trimmed", ["false", pytest.param("true", marks=pytest.mark.other_version)]
)
def test_forms_with_runtime_async(pawl_dll, tmp_path, trimmed):
    program = publish(pawl_dll, tmp_path, f"Features=runtime-async=on;PublishTrimmed={trimmed}")
    for profiler in PROFILER_STATES:
        assert check_forms(program, profiler=profiler) == (".NET 11, Async", {}), profiler


@pytest.mark.parametrize("feature, method_kind", [STATE_MACHINES, RUNTIME_ASYNC])
def test_siblings_and_callers_stay_out(pawl_dll, tmp_path, feature, method_kind):
    assert run(publish(pawl_dll, tmp_path, feature, HERE / "runtime_async")).strip() == method_kind


@pytest.mark.parametrize(
    "feature, method_kind",
    [STATE_MACHINES, pytest.param(*RUNTIME_ASYNC, marks=pytest.mark.other_version)],
)
def test_forms_under_native_aot(pawl_dll, tmp_path, feature, method_kind):
    program = publish(pawl_dll, tmp_path, f"{feature};PublishAot=true")
    for profiler in PROFILER_STATES:
        runtime, failures = check_forms(program, timeout_s=10, profiler=profiler)
        for form in ("in an async iterator", "ToBlockingEnumerable of an async iterator"):
            assert "handle.Lend()" in failures.pop(form)
        assert runtime == f".NET 11, {method_kind}"
        assert failures.items() <= NEED_STATE_MACHINES.items(), profiler


def test_runtime_with_a_renamed_field_admits_no_task_and_says_why(untrimmed, tmp_path):
    shutil.copytree(untrimmed.parent, tmp_path / "out")
    library = tmp_path / "out/System.Private.CoreLib.dll"
    code = library.read_bytes()
    assert code.count(b"m_continuationObject\0") == 1
    library.write_bytes(code.replace(b"m_continuationObject\0", b"m_continuationObjecX\0"))
    forms = ["awaited", "async call without await", "lent to WaitAsync", "blocking after an await"]
    _, failures = check_forms(tmp_path / "out/Reentry", timeout_s=2, forms=forms)
    assert failures.keys() == {"awaited", "log"}
    assert "lacks System.Threading.Tasks.Task.m_continuationObject." in failures["log"]
    assert "cannot see which task awaits which on .NET 11." in failures["awaited"]
    assert "handle.Lend()" in failures["awaited"]


def test_untested_runtime_is_reported_and_its_memory_is_not_read(
    pawl_dll: Path, tmp_path: Path
) -> None:
    """Changes the version that pawl was tested with, as if the runtime were a later one."""
    program = publish(pawl_dll, tmp_path, "Features=runtime-async=on")
    library = program.with_name("Pawl.dll")
    tested, earlier = ".NET 11".encode("utf-16-le"), ".NET 10".encode("utf-16-le")
    library.write_bytes(library.read_bytes().replace(tested, earlier))
    needs_raw_memory = "blocking after an await"
    _, failures = check_forms(program, timeout_s=2, forms=["awaited", needs_raw_memory])
    assert failures.keys() == {"log", needs_raw_memory}
    assert "lacks a memory layout that pawl was tested with." in failures["log"]
    assert "handle.Lend()" in failures[needs_raw_memory]


def test_runtime_without_the_lookup_of_transactions_is_reported(untrimmed, tmp_path):
    shutil.copytree(untrimmed.parent, tmp_path / "out")
    library = tmp_path / "out/System.Transactions.Local.dll"
    library.write_bytes(
        library.read_bytes().replace(b"TransactionAndScope\0", b"TransactionAndScopX\0")
    )
    _, failures = check_forms(tmp_path / "out/Reentry", forms=["async call without await"])
    assert failures.keys() == {"log"}
    assert "lacks System.Transactions.Transaction.GetCurrentTransactionAndScope." in failures["log"]


def test_nested_calls_reenter_through_the_pipelines_of_real_frameworks(pawl_dll, tmp_path):
    with setup_step.running("building the pipelines of frameworks"):
        dotnet_sdk.msbuild(
            "build", HERE / "dotnet_pipelines", f"-p:PawlAssembly={pawl_dll}", artifacts=tmp_path
        )
    expected = [
        f"{framework}: hold count 2, overlap False"
        for framework in ("MassTransit", "Hangfire", "MediatR", "Polly", "AsyncEx")
    ] + [
        "HybridCache: with Owner, hold count 2",
        "FusionCache: with Lend, hold count 2",
        "Hedging: with Lend, hold count 2",
    ]
    program = dotnet_sdk.assembly("Pipelines", tmp_path)
    assert run(dotnet_sdk.find(), program).splitlines() == expected
    assert run(dotnet_sdk.find(), program, "observed").splitlines() == expected
