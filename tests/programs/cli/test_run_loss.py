"""pawl run stops the job after lock loss, an outage, the maximum hold or a crash."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import pytest

from clitest import (
    LOST,
    MAX_HOLD,
    SLOW,
    Redis,
    alive,
    await_renewals,
    await_text,
    await_true,
    folder,
    full_pipe,
    held,
    supervisor_of,
    pawl,
    pids_in,
    queued,
    read_file,
    started,
    state_of,
)

# Process trees that survive a signal to one process or one group.
TREES = {
    "program in a shell": "sleep 300 & echo $! >>{pids}; wait",
    "pipeline": "sleep 300 | sleep 300 & echo $! >>{pids}; jobs -p >>{pids}; wait",
    "new session": "setsid sh -c 'echo $$ >>{pids}; exec sleep 300' & wait",
    "double fork": "(sh -c 'echo $$ >>{pids}; exec sleep 300' &) ; sleep 300",
    "ignores TERM": "trap '' TERM; echo $$ >>{pids}; while :; do sleep 0.05; done",
}


# Appears as a zombie while another thread keeps running.
WITHOUT_FIRST_THREAD = """
import ctypes, os, sys, threading, time
def work():
    while ") Z" not in open("/proc/self/stat").read():
        time.sleep(0.01)
    open(sys.argv[1], "w").write(str(os.getpid()))
    time.sleep(300)
threading.Thread(target=work).start()
ctypes.CDLL(None).pthread_exit(None)
"""


def each_tree(redis, *options):
    """Run each tree under the lock. Yield the process, the PID file and the tree name."""
    for name, line in TREES.items():
        with folder() as top:
            pids = os.path.join(top, "pids")
            with started(
                redis, "run", *options, "k", "--", "bash", "-c", line.format(pids=pids)
            ) as run:
                await_text(pids)
                yield run, pids, name


def test_a_deleted_lock_stops_the_whole_tree(redis):
    for run, pids, name in each_tree(redis, "--lease", "600ms", "--grace", "200ms"):
        begun = time.monotonic()
        redis("DEL", "k")
        assert run.wait(5) == LOST, name
        assert time.monotonic() - begun < 1.5, name
        assert not [pid for pid in pids_in(pids) if alive(pid)], name


def test_a_job_whose_first_thread_has_ended_is_stopped(redis, top):
    pids = os.path.join(top, "pids")
    with started(
        redis,
        "run",
        "--lease",
        "600ms",
        "k",
        "--",
        sys.executable,
        "-c",
        WITHOUT_FIRST_THREAD,
        pids,
    ) as run:
        await_text(pids)
        redis("DEL", "k")
        assert run.wait(5) == LOST
        assert b"not responding" not in run.stderr.read()  # the supervisor stopped it


def test_store_outage_stops_the_tree_before_the_lease_expires():
    for name, line in TREES.items():
        with Redis() as redis, folder() as top:
            pids = os.path.join(top, "pids")
            with started(
                redis,
                "run",
                "--lease",
                "1s",
                "--grace",
                "200ms",
                "k",
                "--",
                "bash",
                "-c",
                line.format(pids=pids),
            ) as run:
                await_text(pids)
                await_renewals(redis, 1)
                redis.pause()
                stopped = time.monotonic()
                await_true(lambda: not [pid for pid in pids_in(pids) if alive(pid)], name, 3)
                assert time.monotonic() - stopped < 1.0, name
                assert run.wait(5) == LOST, name


def test_blocked_stderr_does_not_delay_shutdown():
    """A pager or a stuck log collector can block stderr."""
    for lose in (lambda redis: redis.pause(), lambda redis: redis("DEL", "k")):
        with Redis() as redis, folder() as top, full_pipe() as (stderr, read_all):
            pids = os.path.join(top, "pids")
            with started(
                redis,
                "run",
                "--lease",
                "1s",
                "--grace",
                "200ms",
                "k",
                "--",
                "bash",
                "-c",
                TREES["ignores TERM"].format(pids=pids),
                stderr=stderr,
                stdout=subprocess.DEVNULL,
            ) as run:
                await_text(pids)
                lose(redis)
                await_true(lambda: not alive(pids_in(pids)[0]), "the job exits", 1.5 * SLOW)
                assert "stopping the job" in read_all()
                assert run.wait(5) == LOST


def test_max_hold_stops_the_job_before_the_next_grant(redis):
    options = ("--lease", "900ms", "--max-hold", "1s", "--grace", "250ms")
    for run, pids, name in each_tree(redis, *options):
        while redis("EXISTS", "k"):
            time.sleep(0.001)
        assert not [pid for pid in pids_in(pids) if alive(pid)], f"released before exit: {name}"
        assert run.wait(5) == MAX_HOLD, name


@pytest.mark.parametrize(
    "command",
    [["run", "k", "--", "sleep", "30"], ["hold", "--for-pid", str(os.getpid()), "--no-stop", "k"]],
    ids=["run", "hold"],
)
def test_max_hold_is_announced_and_both_lines_name_the_option(redis, command):
    done = pawl(redis, command[0], "--max-hold", "3s", *command[1:])
    lines = [line for line in done.err.splitlines() if "maximum hold of 3s" in line]
    assert done.code == MAX_HOLD and len(lines) == 2 and "two thirds" in lines[0], done
    assert all("raise --max-hold" in line for line in lines), done


def test_max_hold_without_grace_is_not_reported_as_a_loss(redis):
    with contextlib.ExitStack() as stack:
        options = ("--lease", "900ms", "--max-hold", "1s", "--grace", "0")
        runs = [
            stack.enter_context(started(redis, "run", *options, f"k{i}", "--", "sleep", "30"))
            for i in range(8)
        ]
        assert {run.wait(5) for run in runs} == {MAX_HOLD}


@pytest.mark.slow  # A starved machine cannot meet its time bound.
def test_no_renew_ends_with_the_lease(redis):
    begun = time.monotonic()
    done = pawl(redis, "run", "--no-renew", "--lease", "1s", "k", "--", "sleep", "30")
    assert done.code == LOST and time.monotonic() - begun < 1.0, done
    done = pawl(redis, "run", "--no-renew", "--lease", "5s", "k", "--", "true")
    assert done.code == 0


def test_restart_at_job_exit_is_not_reported_as_a_loss(redis):
    with started(redis, "run", "--lease", "10s", "k", "--", "cat", stdin=subprocess.PIPE) as run:
        await_true(lambda: held(redis), "held")
        redis.kill()
        redis.start()
        run.communicate(timeout=10)
        assert run.returncode in (0, LOST)


def test_sigkill_of_the_frontend_kills_the_tree(redis):
    for run, pids, name in each_tree(redis):
        run.kill()
        await_true(lambda: not [pid for pid in pids_in(pids) if alive(pid)], name, 3)
        await_true(lambda: not redis("EXISTS", "k"), "the lock is released", 3)


def test_sigkill_of_the_supervisor_kills_the_tree(redis):
    for run, pids, name in each_tree(redis):
        os.kill(supervisor_of(redis), signal.SIGKILL)
        assert run.wait(5) == LOST, name
        assert not [pid for pid in pids_in(pids) if alive(pid)], name
        redis("DEL", "k")


def test_sigkill_of_both_processes_kills_the_job(redis, top):
    pids = os.path.join(top, "pids")
    with started(redis, "run", "k", "--", "sh", "-c", f"echo $$ >{pids}; exec sleep 300") as run:
        await_text(pids)
        supervisor = supervisor_of(redis)
        os.kill(run.pid, signal.SIGSTOP)
        os.kill(supervisor, signal.SIGKILL)
        run.kill()
        await_true(lambda: not alive(pids_in(pids)[0]), "the job exits", 3)


def test_suspended_frontend_keeps_the_lock(redis, top):
    pids = os.path.join(top, "pids")
    with started(
        redis, "run", "--lease", "600ms", "k", "--", "sh", "-c", f"echo $$ >{pids}; exec sleep 300"
    ) as run:
        await_text(pids)
        os.kill(run.pid, signal.SIGSTOP)
        await_true(lambda: state_of(run.pid) == "T", "stopped")
        await_renewals(redis, 6)
        os.kill(run.pid, signal.SIGCONT)
        run.send_signal(signal.SIGTERM)
        assert run.wait(5) == 143


def test_hung_supervisor_cannot_cause_an_overlap(redis, top):
    pids, log = os.path.join(top, "pids"), os.path.join(top, "log")
    with started(
        redis,
        "run",
        "--lease",
        "1s",
        "k",
        "--",
        "bash",
        "-c",
        TREES["new session"].format(pids=pids),
    ) as run:
        await_text(pids)
        with started(redis, "run", "k", "--", "sh", "-c", f"echo in >{log}; sleep 60"):
            await_true(lambda: queued(redis), "a waiter")
            os.kill(supervisor_of(redis), signal.SIGSTOP)
            while not read_file(log):
                left = [pid for pid in pids_in(pids) if alive(pid)]
                time.sleep(0.002)
            assert not left, "the jobs overlapped"
            assert run.wait(5) == LOST


def test_signal_flood_with_a_hung_supervisor_does_not_delay_shutdown(redis, top):
    """Resizing a terminal window causes such a flood."""
    pids = os.path.join(top, "pids")
    with started(
        redis, "run", "--lease", "3s", "k", "--", "sh", "-c", f"echo $$ >{pids}; exec sleep 300"
    ) as run:
        await_text(pids)
        os.kill(supervisor_of(redis), signal.SIGSTOP)
        while held(redis):
            run.send_signal(signal.SIGWINCH)
        assert not alive(pids_in(pids)[0]), "the job ran without the lock"
        assert run.wait(5) == LOST
