"""pawl run starts its job only after it has handled the signals from before the grant."""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from clitest import Redis, await_true, held, pawl, queued, started

PTRACE_DETACH = 17
PTRACE_SEIZE = 0x4206
PTRACE_INTERRUPT = 0x4207


@contextlib.contextmanager
def without_cpu(pid: int) -> Iterator[None]:
    """Keep a process from running, as an overloaded machine can, without a SIGSTOP."""
    ptrace = ctypes.CDLL(None).ptrace
    if ptrace(PTRACE_SEIZE, pid, None, None) != 0:
        pytest.skip("ptrace is not permitted")
    assert ptrace(PTRACE_INTERRUPT, pid, None, None) == 0
    os.waitpid(pid, 0)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, pid, None, None)


@contextlib.contextmanager
def waiter(redis: Redis, mark: Path, *options: str) -> Iterator[tuple[subprocess.Popen, str]]:
    """Yield a run that waits for the lock, and the handle of the lock's holder."""
    handle = pawl(redis, "acquire", "--lease", "1m", "k", code=0).out.strip()
    with started(redis, "run", "--wait", "1m", *options, "k", "--", "touch", mark) as run:
        await_true(lambda: queued(redis), "a waiter")
        yield run, handle


@pytest.mark.parametrize("options", [(), ("--min-hold", "5m")], ids=["plain", "min-hold"])
@pytest.mark.parametrize("sig", [signal.SIGINT, signal.SIGTERM])
def test_signal_just_before_the_grant_prevents_the_start(
    redis: Redis, tmp_path: Path, options: tuple[str, ...], sig: int
) -> None:
    with waiter(redis, tmp_path / "ran", *options) as (run, handle):
        with without_cpu(run.pid):
            run.send_signal(sig)
            pawl(redis, "release", "k", handle, code=0)
            time.sleep(0.5)  # enough for a job that starts at the grant
        assert run.wait(10) == 128 + sig
    assert not (tmp_path / "ran").exists()
    assert pawl(redis, "ls", "--json").out.strip() == "[]"


def test_silent_frontend_gives_up_the_lock_and_starts_later(redis: Redis, tmp_path: Path) -> None:
    with waiter(redis, tmp_path / "ran") as (run, handle):
        with without_cpu(run.pid):
            pawl(redis, "release", "k", handle, code=0)
            await_true(lambda: not held(redis), "the release of the unused lock", 15)
            assert not (tmp_path / "ran").exists()
        assert run.wait(10) == 0
    assert (tmp_path / "ran").exists()


def test_job_that_starts_late_gets_a_full_lease(redis):
    handle = pawl(redis, "acquire", "--lease", "1m", "k", code=0).out.strip()
    options = ("--no-renew", "--lease", "6s", "--grace", "0")
    with started(redis, "run", *options, "k", "--", "sleep", "3") as run:
        await_true(lambda: queued(redis), "a waiter")
        with without_cpu(run.pid):
            pawl(redis, "release", "k", handle, code=0)
            await_true(lambda: redis("PTTL", "k") < 2800, "the end of half the lease")
        assert run.wait(20) == 0, run.stderr.read()
