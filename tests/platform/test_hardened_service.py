"""The library and the pawl command in a service with the hardening of the example systemd unit."""

import os
import re
import signal
import subprocess

import pytest

import conformance_runner
import stores
from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S, run_captured, skip_unless_permitted
from hardened_service import UNIT, allowed_calls, expand, filtered, sandboxed
from pawl_cli import BUSY, DENIED, MAX_HOLD, PAWL, environment
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("the sanitizers need system calls and files of their own", allow_module_level=True)

pytestmark = pytest.mark.slow

PROC_SUBSET = "hidepid=invisible,subset=pid"
CASES = ["holder_and_waiter_outlive_their_leases", "closing_a_client_releases_its_locks"]


def run(prefix, store, *command, code=0):
    done = run_captured(
        [*DIES_WITH_PARENT, *prefix, *map(str, command)],
        HANG_TIMEOUT_S,
        env=environment(store, PAWL_CONFIG=None),
        stdin=subprocess.DEVNULL,
    )
    assert code in (None, done.returncode), done
    return done


@pytest.fixture
def files():
    with stores.create("file") as store:
        yield store


def test_sandbox_has_its_effects(tmp_path):
    service = sandboxed(tmp_path, PROC_SUBSET)
    run(service, None, "touch", tmp_path / "file")
    run(service, None, "chown", "+0", tmp_path / "file", code=128 + signal.SIGSYS)
    run(service, None, "nice", "true", code=128 + signal.SIGSYS)
    assert "Read-only" in run(service, None, "touch", tmp_path.parent / "file", code=1).stderr
    assert "CapEff:\t0000000000000000" in run(service, None, "cat", "/proc/self/status").stdout
    run(service, None, "test", "-e", "/proc/sys", code=1)


def test_unit_is_valid(tmp_path):
    skip_unless_permitted("systemd-analyze", "--version")
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("ExecStart=pawl", "ExecStart=true"))
    assert UNIT.name not in run([], None, "systemd-analyze", "verify", unit).stderr


@pytest.mark.parametrize("program", ["lib/libpawl.so.0", "bin/pawl"])
def test_no_forbidden_call_is_linked(program):
    """Covers the code that the other tests do not reach. fchown() is not called under a filter."""
    allowed = allowed_calls() | {"fchown"}
    symbols = run([], None, "nm", "--dynamic", "--undefined-only", f"{BUILD}/{program}").stdout
    # The functions that make another system call than their name says.
    renamed = {
        "gethostname": "uname",
        "initgroups": "setgroups",
        "setegid": "setresgid",
        "seteuid": "setresuid",
        "syscall": "getrandom",  # its only use in pawl
    }
    calls = {renamed.get(name, name) for name in re.findall(r" U (\w+)", symbols)}
    assert "close" in calls & expand("@known")
    assert calls & expand("@known") <= allowed


def use_all_commands(service, url):
    run(service, url, PAWL, "init", "--force")
    nested = [PAWL, "--url", url, "run", "--new-owner", "--wait", "200ms", "k", "--", "true"]
    run(service, url, PAWL, "run", "k", "--", *nested, code=BUSY)
    assert "k" in run(service, url, PAWL, "run", "k", "--", PAWL, "--url", url, "ls").stdout
    assert "connected" in run(service, url, PAWL, "doctor", code=None).stdout
    # pawl renews the lock, and then has to find and kill a process that has left the job's session.
    job = "setsid sh -c \"trap '' TERM; sleep 300\" & wait"
    limits = ["--max-hold", "1s", "--grace", "300ms"]
    run(service, url, PAWL, "run", *limits, "long", "--", "sh", "-c", job, code=MAX_HOLD)


def test_command_works_on_every_store(store):
    is_file = store.url.startswith("file:")
    service = sandboxed(store.folder) if is_file else sandboxed(store.folder, PROC_SUBSET)
    use_all_commands(service, store.url.replace("127.0.0.1", "localhost"))


def test_command_works_with_tls(tmp_path):
    service = sandboxed(tmp_path, PROC_SUBSET)
    with RedisServer("--tls-auth-clients", "no", tls=True) as redis:
        url = f"rediss://localhost:{redis.tls_port}?ca_file={redis.path('ca.crt')}"
        run(service, url, PAWL, "run", "k", "--", "true")
    with PostgreSQL() as server:
        server.primary().require_tls()
        run(service, f"{server.url}?sslmode=require", PAWL, "run", "k", "--", "true")


def test_library_renews_and_hands_over_on_every_store(store):
    """Runs without namespaces, and so also in an unprivileged container."""
    command = [*filtered(), f"{BUILD}/tests/conformance/conformance"]
    for case in CASES:
        code, output = conformance_runner.run(command, store, HANG_TIMEOUT_S, case, False)
        assert code == 0 and f"OK ] {case}" in output, output


@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("proc", [PROC_SUBSET, None])
def test_file_store_names_the_hidden_boot_id(files, proc, is_used):
    if is_used:
        run([], files, PAWL, "init")
    service = sandboxed(files.folder, proc)
    # Without /proc, the loader cannot find the library relative to the program.
    pawl = ["env", f"LD_LIBRARY_PATH={BUILD}/lib", PAWL]
    refused = run(service, files, *pawl, "run", "k", "--", "true", code=DENIED).stderr
    diagnosis = run(service, files, *pawl, "doctor", code=2).stdout
    for text in (refused, diagnosis):
        assert "/proc/sys/kernel/random/boot_id" in text and "ProcSubset=all" in text
        assert "disk" not in text


def test_file_store_names_the_read_only_folder(files, tmp_path):
    done = run(sandboxed(tmp_path), files, PAWL, "run", "-n", "k", "--", "true", code=None)
    assert done.returncode != 0
    assert str(files.path) in done.stderr and "ReadWritePaths=" in done.stderr


def test_job_runs_with_a_warning_if_all_of_proc_is_hidden(redis, tmp_path):
    pawl = ["env", f"LD_LIBRARY_PATH={BUILD}/lib", PAWL]
    done = run(sandboxed(tmp_path, None), redis, *pawl, "run", "k", "--", "echo", "ran")
    assert done.stdout == "ran\n" and "InaccessiblePaths=" in done.stderr
