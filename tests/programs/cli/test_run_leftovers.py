"""By default, pawl run keeps the lock for the processes that outlive its job."""

import os
import signal
from pathlib import Path

import pytest

from clitest import LOST, Redis, alive, await_text, held, pawl, pids_in, started

DAEMON = "setsid sleep 60 >&- 2>&- & echo $! >>pids"


@pytest.mark.parametrize(("ending", "code"), [("exit 6", 6), ("kill -KILL $$", 137)])
def test_background_work_keeps_the_lock_and_is_named(
    redis: Redis, tmp_path: Path, ending: str, code: int
) -> None:
    job = ("sh", "-c", f"{DAEMON}; {ending}")
    with started(redis, "run", "--quiet", "k", "--", *job, cwd=tmp_path) as run:
        notice = run.stderr.readline().decode()
        [pid] = pids_in(tmp_path / "pids")
        assert f"sleep (pid {pid})" in notice
        assert "--leftover" in notice
        assert held(redis)
        assert alive(pid)
        os.kill(pid, signal.SIGTERM)
        assert run.wait(10) == code
        assert run.stderr.read() == b""
        assert not held(redis)


def test_notice_limits_and_escapes_the_names(redis: Redis, tmp_path: Path) -> None:
    (tmp_path / "a) \x1b[2J\n").symlink_to("/bin/sh")
    os.mkfifo(tmp_path / "fifo")
    job = ("sh", "-c", "for i in 1 2 3 4 5 6 7; do ./a* -c 'read x <fifo' & done")
    with started(redis, "run", "k", "--", *job, cwd=tmp_path) as run:
        notice = run.stderr.readline().decode()
        assert notice.count("a) ") == 5
        assert "and 2 more" in notice
        assert "\x1b" not in notice


@pytest.mark.parametrize(
    ("options", "seconds"), [((), "0.3"), (("--quiet", "--leftover", "wait"), "3")]
)
def test_brief_or_expected_work_finishes_without_a_message(
    redis: Redis, options: tuple[str, ...], seconds: str
) -> None:
    done = pawl(redis, "run", *options, "k", "--", "sh", "-c", f"(sleep {seconds}; echo done) &")
    assert (done.code, done.out, done.err) == (0, "done\n", "")


@pytest.mark.parametrize(
    ("trap", "sig", "code"),
    [
        ("", signal.SIGTERM, 143),
        ("trap 'exit 0' TERM;", signal.SIGTERM, 0),
        ("", signal.SIGINT, 130),
    ],
)
def test_stopping_pawl_also_stops_the_background_work(
    redis: Redis, tmp_path: Path, trap: str, sig: int, code: int
) -> None:
    job = ("sh", "-c", f"{trap} {DAEMON}; wait")
    with started(redis, "run", "k", "--", *job, cwd=tmp_path) as run:
        pid = int(await_text(tmp_path / "pids"))
        run.send_signal(sig)
        assert run.wait(10) == code
        assert not alive(pid)
        assert not held(redis)


def test_interrupt_that_the_job_has_survived_stops_nothing(redis: Redis, tmp_path: Path) -> None:
    job = ("sh", "-c", f"trap : INT; {DAEMON}; wait; exit 0")
    with started(redis, "run", "k", "--", *job, cwd=tmp_path) as run:
        pid = int(await_text(tmp_path / "pids"))
        run.send_signal(signal.SIGINT)
        assert b"holding the lock" in run.stderr.readline()
        assert alive(pid)


def test_loss_stops_the_background_work(redis: Redis, tmp_path: Path) -> None:
    with started(redis, "run", "--lease", "3s", "k", "--", "sh", "-c", DAEMON, cwd=tmp_path) as run:
        assert b"holding the lock" in run.stderr.readline()
        redis("DEL", "k")
        assert run.wait(10) == LOST
        assert not alive(*pids_in(tmp_path / "pids"))
