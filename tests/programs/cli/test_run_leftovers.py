"""By default, pawl run keeps the lock for the processes that outlive its job."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from clitest import (
    BUSY,
    LOST,
    PAWL,
    REFUSED,
    Redis,
    alive,
    await_text,
    await_true,
    held,
    pawl,
    pids_in,
    started,
)
from pawl_cli import Job

DAEMON = "setsid sleep 60 >&- 2>&- & echo $! >>pids"
# Closes all descriptors and leaves the session once the file `go` exists, as gpg-agent does at once.
DETACHING = f"""{sys.executable} -c 'import os, time
while not os.path.exists("go"): time.sleep(0.02)
os.closerange(0, 1024), os.setsid(), print(os.getpid(), file=open("pids", "w"), flush=True)
time.sleep(60)' &"""


def await_lingering(store, name="k"):
    def note():
        return json.loads(pawl(store, "--json", "show", name).out or "{}").get("leftovers")

    return await_true(note, "the end of the job")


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
        n_named = notice.count("a) ")
        assert n_named >= 2
        assert f", +{7 - n_named}." in notice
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


@pytest.mark.parametrize("ending", ["exit", "late", "signal"])
def test_daemon_frees_the_lock_and_keeps_running(redis, tmp_path, ending):
    if ending != "late":
        (tmp_path / "go").touch()
    line = f"{DETACHING} {'exec sleep 60' if ending == 'signal' else ''}"
    with started(redis, "run", "k", "--", "sh", "-c", line, cwd=tmp_path) as run:
        if ending == "late":
            await_lingering(redis)
            (tmp_path / "go").touch()
        pid = int(await_text(tmp_path / "pids"))
        if ending == "signal":
            run.terminate()
        assert run.wait(20) == (143 if ending == "signal" else 0)
        assert alive(pid)
        os.kill(pid, signal.SIGKILL)
    assert pawl(redis, "--json", "ls", code=0).out.strip() == "[]"


@pytest.mark.parametrize("name", ["k", "other"])
def test_background_hold_is_work_only_if_it_reenters_the_lock(redis, name):
    owner = '--owner "$PAWL_OWNER"' if name == "k" else ""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as watched:
        line = f"{PAWL} hold --background --for-pid {watched.pid} {owner} {name} 2>/dev/null"
        with started(redis, "run", "k", "--", "sh", "-c", line) as run:
            if name == "k":
                assert b"holding the lock" in run.stderr.readline()
                watched.stdin.close()
            assert run.wait(10) == 0
            assert run.stderr.read() == b""
            assert not held(redis)


@pytest.mark.parametrize("kind", ["redis", "file"])
def test_later_run_names_the_leftovers_and_fails(redis, tmp_path, kind):
    store = redis if kind == "redis" else f"file://{tmp_path}/locks"
    line = "sleep 60 & echo $! >pids"
    with started(store, "run", "k", "--", "sh", "-c", line, cwd=tmp_path) as run:
        name = f"sleep (pid {int(await_text(tmp_path / 'pids'))})"
        await_true(lambda: name in await_lingering(store), "the name of the leftover")
        for options, code in ("--on-busy skip", REFUSED), ("-n -E 0", REFUSED), ("-n", BUSY):
            later = pawl(store, "run", "-q", *options.split(), "k", "--", "echo", "ran", code=code)
            assert later.out == ""
            assert name in later.err
        assert name in pawl(store, "show", "k", code=0).out
        assert name in pawl(store, "doctor", "k").out
        with started(store, "run", "-q", "k", "--", "echo", "ran") as waiter:
            assert name in waiter.stderr.readline().decode()
            os.kill(*pids_in(tmp_path / "pids"), signal.SIGKILL)
            assert waiter.stdout.read() == b"ran\n"
        assert run.wait(10) == 0


def test_expected_background_work_is_an_ordinary_busy_lock(redis: Redis) -> None:
    with started(redis, "run", "--leftover", "wait", "k", "--", "sh", "-c", "sleep 600 &") as run:
        assert b"holding the lock" in run.stderr.readline()
        assert pawl(redis, "run", "-q", "--on-busy", "skip", "k", "--", "false", code=0).err == ""
        assert pawl(redis, "run", "-q", "-n", "k", "--", "false", code=BUSY).err == ""
        assert "leftovers" not in pawl(redis, "doctor", "k").out


def test_skip_stays_silent_during_a_minimum_hold(redis):
    with started(redis, "run", "--min-hold", "5m", "k", "--", "sh", "-c", "sleep 60 &") as run:
        assert b"holding the lock" in run.stderr.readline()
        assert pawl(redis, "run", "-q", "--on-busy", "skip", "k", "--", "false", code=0).err == ""


def test_skip_stays_silent_while_another_reader_runs_its_job(redis):
    with started(redis, "run", "-s", "k", "--", "sh", "-c", "sleep 60 &"):
        await_lingering(redis)
        with Job(redis, "-s") as job:
            job.token()
            skipped = pawl(redis, "run", "-q", "--on-busy", "skip", "k", "--", "false", code=0)
            assert skipped.err == ""


FOLLOW_UP = f"{PAWL} run --new-owner k -- sh -c 'cat >/dev/null; echo follow-up'"


@pytest.mark.parametrize(
    "line",
    [
        f"{FOLLOW_UP} &",
        f"(sleep 0.3; {FOLLOW_UP}; true) &",
        f"seq 100000 | {FOLLOW_UP} | cat &",
        f"{FOLLOW_UP} >>out & {FOLLOW_UP} &",
        f"(h=$({PAWL} acquire --lease 1m k) && echo follow-up && {PAWL} release k $h) &",
    ],
    ids=["plain", "script", "pipeline", "two", "acquire"],
)
def test_background_command_that_waits_for_the_lock_runs_after_the_work(redis, tmp_path, line):
    job = f"{line} (sleep 1; echo work) &"
    with started(redis, "run", "k", "--", "sh", "-c", job, cwd=tmp_path) as run:
        assert run.wait(30) == 0
        assert run.stdout.read() == b"work\nfollow-up\n"


@pytest.mark.parametrize(
    ("source", "sink"),
    [
        ("pass", "os.splice(0, os.pipe()[1], 99)"),
        ("pass", "os.readv(0, [bytearray(99)])"),
        ("[os.splice(f, 1, 4096) for _ in range(99)]", "os.read(0, 99)"),
        ("[os.sendfile(1, f, None, 4096) for _ in range(99)]", "os.read(0, 99)"),
    ],
    ids=["splice-in", "readv", "splice-out", "sendfile"],
)
def test_filter_of_a_waiting_command_is_no_work(
    redis: Redis, tmp_path: Path, source: str, sink: str
) -> None:
    """The Rust coreutils, which Ubuntu ships, copy with splice()."""
    (tmp_path / "data").write_bytes(bytes(1 << 20))
    python = f"{sys.executable} -Sc \"import os; f = os.open('data', 0); %s\""
    job = f"{python % source} | {FOLLOW_UP} | {python % sink} &"
    assert pawl(redis, "run", "k", "--", "sh", "-c", job, cwd=tmp_path).code == 0


@pytest.mark.parametrize("work", ["time.sleep(1)", "[os.system(':') for _ in range(500)]"])
def test_parent_of_a_waiting_command_keeps_the_lock_while_it_works(redis, tmp_path, work):
    (tmp_path / "worker.py").write_text(
        f"import os, subprocess, time\nsubprocess.Popen({FOLLOW_UP!r}, shell=True)\n"
        f"{work}\nprint('work')"
    )
    job = f"{sys.executable} worker.py &"
    with started(redis, "run", "k", "--", "sh", "-c", job, cwd=tmp_path) as run:
        assert run.stdout.read() == b"work\nfollow-up\n"


def test_command_that_waits_in_another_store_keeps_the_lock(redis, tmp_path):
    other = f"file://{tmp_path}/locks"
    with Job(other) as holder:
        holder.token()
        line = f"{PAWL} run --url {other} --new-owner -q k -- true &"
        with started(redis, "run", "k", "--", "sh", "-c", line) as run:
            assert b"holding the lock" in run.stderr.readline()
