"""pawl run signals the job's processes and no others."""

import contextlib
import errno
import os
import signal
import struct
import subprocess

import pytest

from cases import skip_unless_permitted
from clitest import (
    BUILD,
    LOST,
    PAWL,
    alive,
    await_text,
    await_true,
    environment,
    folder,
    supervisor_of,
    pids_in,
    read_file,
    start,
    started,
)

PROBE = os.path.join(BUILD, "tests", "programs", "cli", "tree_probe")
# Three unrelated processes: one in pawl's group, one in its own session, and one that keeps
# forking. The shell starts them and then execs pawl, so they are pawl's children too.
BYSTANDERS = (
    "sleep 300 & echo $! >>{top}/others; setsid sh -c 'echo $$ >>{top}/others; "
    "exec sleep 300' & (while sleep 0.01; do :; done; echo x >{top}/hurt) & "
    "echo $! >>{top}/others; while [ $(wc -l <{top}/others) -lt 3 ]; do :; done; "
    ' exec "$@"'
)
JOB = "sleep 300 & echo $! >>{top}/job; setsid sh -c 'echo $$ >>{top}/job; exec sleep 300' & wait"


@pytest.mark.parametrize(
    "cause, sig",
    [
        ("loss", None),
        ("max-hold", None),
        ("pawl", signal.SIGTERM),
        ("pawl", signal.SIGKILL),
        ("supervisor", signal.SIGKILL),
        ("supervisor", signal.SIGSTOP),
    ],
)
def test_unrelated_processes_survive_the_end_of_the_job(redis, cause, sig):
    options = {"pawl": [], "max-hold": ["--lease", "500ms", "--max-hold", "1s"]}.get(
        cause, ["--lease", "600ms"]
    )
    with (
        folder() as top,
        subprocess.Popen(["sleep", "300"]) as neighbour,
        subprocess.Popen(
            [
                "bash",
                "-c",
                BYSTANDERS.format(top=top),
                "bash",
                PAWL,
                "run",
                *options,
                "k",
                "--",
                "bash",
                "-c",
                JOB.format(top=top),
            ],
            env=environment(redis),
            stderr=subprocess.DEVNULL,
        ) as run,
    ):
        try:
            await_true(lambda: len(pids_in(f"{top}/job")) == 2, "the job runs")
            if cause == "loss":
                redis("DEL", "k")
            elif sig:
                os.kill(run.pid if cause == "pawl" else supervisor_of(redis), sig)
            run.wait(10)
            await_true(
                lambda: not [pid for pid in pids_in(f"{top}/job") if alive(pid)], "the job exits"
            )
            assert neighbour.poll() is None
            assert all(map(alive, pids_in(f"{top}/others"))), "an unrelated process was killed"
            assert not read_file(f"{top}/hurt"), "an unrelated child was killed"
        finally:
            run.kill()
            neighbour.kill()
            for pid in pids_in(f"{top}/others"):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


@pytest.mark.skipif(
    "PAWL_CLI_NAMESPACE" not in os.environ, reason="needs the PID namespace of ./dev test"
)
def test_tree_root_must_be_the_caller_or_its_child():
    with subprocess.Popen(["sleep", "300"]) as neighbour:
        for root in ("0", "1", "-1", "parent", "reaped", str(neighbour.pid)):
            done = subprocess.run([PROBE, root], stdout=subprocess.PIPE, check=False)
            assert done.returncode == 0 and done.stdout == b"0\n", (root, done)
            assert neighbour.poll() is None, root
        neighbour.kill()


def without_proc(env):
    """LeakSanitizer needs a /proc that matches the PID namespace."""
    return dict(env, ASAN_OPTIONS=env.get("ASAN_OPTIONS", "") + ":detect_leaks=0")


def test_pids_from_another_namespace_are_not_signaled():
    """/proc belongs to the parent namespace, so its PIDs name other processes."""
    skip_unless_permitted("unshare", "--pid", "--fork", "--mount-proc", "true")
    done = subprocess.run(
        ["unshare", "--pid", "--fork", "--kill-child", "sh", "-c", '"$0" self; :', PROBE],
        env=without_proc(os.environ),
        stdout=subprocess.PIPE,
        check=False,
    )
    assert done.stdout == b"-1\n", done


def test_the_job_ends_in_a_namespace_without_its_proc(redis, top):
    skip_unless_permitted("unshare", "--pid", "--fork", "--mount-proc", "true")
    line = (
        f'"{PAWL}" run --lease 600ms k -- sh -c "echo x >{top}/in; exec sleep 300"; '
        f"echo $? >{top}/code"
    )
    with subprocess.Popen(
        ["unshare", "--pid", "--fork", "--kill-child", "sh", "-c", line],
        env=without_proc(environment(redis)),
        stderr=subprocess.DEVNULL,
    ) as outer:
        await_text(f"{top}/in")
        redis("DEL", "k")
        assert await_text(f"{top}/code") == "249\n"
        outer.wait(5)


def without_pidfds():
    """Simulates an old kernel or a restrictive seccomp filter."""
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    load, equal, answer = 0x20, 0x15, 0x06  # BPF_LD|W|ABS, BPF_JMP|JEQ|K, BPF_RET|K
    refuse, allow = 0x00050000 | errno.EPERM, 0x7FFF0000
    steps = [
        (load, 0, 0, 0),
        (equal, 1, 0, 424),
        (equal, 0, 1, 434),
        (answer, 0, 0, refuse),
        (answer, 0, 0, allow),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    assert libc.prctl(38, 1, 0, 0, 0) == 0  # PR_SET_NO_NEW_PRIVS
    assert libc.prctl(22, 2, program) == 0  # PR_SET_SECCOMP, SECCOMP_MODE_FILTER


def test_tree_is_stopped_without_pidfds(redis, top):
    line = f"sleep 300 & echo $! $$ >{top}/pids; wait"
    job = ("run", "--lease", "600ms", "k", "--", "sh", "-c", line)
    with subprocess.Popen(
        [PAWL, *job], env=environment(redis), preexec_fn=without_pidfds, stderr=subprocess.PIPE
    ) as run:
        await_text(f"{top}/pids")
        redis("DEL", "k")
        _, err = run.communicate(timeout=20)
        assert run.returncode == LOST, err
        assert not any(map(alive, pids_in(f"{top}/pids"))), err
        assert err.count(b"\n") == 1, err


def test_continuously_forking_tree_is_killed(redis, top):
    line = f"f() {{ echo x >>{top}/log; f & }}; f; sleep 300"
    options = ("--lease", "2s", "--grace", "100ms")
    run = start(redis, "run", *options, "k", "--", "bash", "-c", line)
    await_true(lambda: len(read_file(f"{top}/log")) > 50, "the process forks")
    redis("DEL", "k")
    run.communicate(timeout=20)
    size = len(read_file(f"{top}/log"))
    with started(redis, "run", "k", "--", "sleep", "0.2") as other:
        assert other.wait(5) == 0
    assert len(read_file(f"{top}/log")) == size, "the job is still running"
