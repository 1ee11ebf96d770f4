"""The library and the pawl command in a service with the hardening of the example systemd unit."""

import os
import re
import shlex
import shutil
import signal
import struct
import subprocess
import tempfile
from pathlib import Path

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
NOBODY = 65534
# The result of "setfacl --default --modify group:4:rx" on a folder with the mode 770.
DEFAULT_ACL = struct.pack("<I" + "HHI" * 5, 2, 1, 7, 0, 4, 7, 0, 8, 5, 4, 16, 7, 0, 32, 0, 0)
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


@pytest.fixture
def shared_top():
    """A folder with a copy of pawl that all users can run."""
    skip_unless_permitted("setpriv", f"--reuid={NOBODY}", "true")
    with tempfile.TemporaryDirectory() as top:
        for part in ("bin/pawl", "lib/libpawl.so.0"):
            Path(top, part).parent.mkdir()
            shutil.copy(Path(BUILD, part), Path(top, part))
        subprocess.run(["chmod", "-R", "a+rX", top], check=True)
        yield Path(top)


@pytest.mark.parametrize(
    "owner, group, mode, first_user",
    [
        pytest.param(0, NOBODY, 0o770, 1001, id="group"),
        pytest.param(0, NOBODY, 0o2770, 1001, id="setgid"),
        pytest.param(0, 0, 0o1777, 1001, id="everybody"),
        pytest.param(1002, 1002, 0o700, 0, id="root"),
    ],
)
@pytest.mark.parametrize("acls", ["plain", "inherited", "unsupported"])
def test_services_of_two_users_share_a_folder(shared_top, acls, owner, group, mode, first_user):
    (folder := shared_top / "locks").mkdir()
    if acls == "unsupported":
        skip_unless_permitted("unshare", "--mount", "mount", "-t", "ramfs", "none", str(folder))
    if acls == "inherited":
        os.setxattr(folder, "system.posix_acl_default", DEFAULT_ACL)
    acquire = [f"{shared_top}/bin/pawl", "acquire", "--wait", "0", "k"]
    steps = [
        *([["mount", "-t", "ramfs", "none", folder]] if acls == "unsupported" else []),
        ["chown", f"+{owner}:+{group}", folder],
        ["chmod", f"{mode:o}", folder],
        [*filtered(user=first_user, groups=[NOBODY]), *acquire],
        [*filtered(user=1002, groups=[NOBODY]), *acquire],
    ]
    script = " && ".join(shlex.join(map(str, step)) for step in steps)
    prefix = ["unshare", "--mount"] if acls == "unsupported" else []
    done = run(prefix, folder.as_uri(), "sh", "-c", script, code=BUSY)
    assert done.stdout, "the first user got no lock"
    if acls != "unsupported" and not mode & 0o002:
        folder.chmod(mode | 0o005)  # the files themselves must keep other users out
        run(filtered(user=1003, groups=[]), folder.as_uri(), *acquire, code=DENIED)
