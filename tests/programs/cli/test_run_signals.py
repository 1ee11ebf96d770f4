"""pawl run without a terminal: each signal in each state."""

import contextlib
import os
import signal
import subprocess
import threading

from clitest import (
    PAWL,
    Redis,
    alive,
    await_signals_read,
    await_text,
    await_true,
    environment,
    folder,
    held,
    supervisor_of,
    queued,
    read_file,
    started,
    state_of,
)

ENDING = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGALRM,
    signal.SIGPIPE,
)
ALL = (*ENDING, signal.SIGTSTP, signal.SIGCONT)
RECORDER = """
import os, signal, sys, time
path, ready = sys.argv[1:3]
def record(number, frame):
    with open(path, "a") as out:
        out.write(signal.Signals(number).name + "\\n")
    if number == signal.SIGTERM:
        sys.exit(11)
for name in sys.argv[3].split(","):
    signal.signal(getattr(signal, name), record)
open(ready, "w").write(str(os.getpid()))
while True:
    signal.pause()
"""


@contextlib.contextmanager
def job(redis, *options, line="exec sleep 60"):
    """Start a job under the lock. Return the pawl process and the job's PID."""
    with (
        folder() as top,
        started(
            redis, "run", *options, "k", "--", "sh", "-c", f"echo $$ >{top}/pid; {line}"
        ) as run,
    ):
        yield run, int(await_text(f"{top}/pid"))


def test_signal_cancels_the_wait(redis, top):
    with job(redis):
        mark = os.path.join(top, "mark")
        for sig in ALL:
            with started(redis, "run", "k", "--", "touch", mark) as waiter:
                await_true(lambda: queued(redis) == 1, "in the queue")
                waiter.send_signal(sig)
                if sig in ENDING:
                    assert waiter.wait(1) == 128 + sig, sig
                    await_true(lambda: queued(redis) == 0, f"out of the queue after {sig}")
                    continue
                await_signals_read(waiter)
                if sig == signal.SIGTSTP:
                    await_true(lambda: queued(redis) == 0, "a stopped waiter leaves the queue")
                    waiter.send_signal(signal.SIGCONT)
                await_true(lambda: queued(redis) == 1, "still queued")
                waiter.send_signal(signal.SIGTERM)
                assert waiter.wait(1) == 143
        assert not os.path.exists(mark)


def test_signal_right_after_the_grant_is_not_lost():
    """Sent as soon as the lock is seen: before, while or after the job starts."""
    for sig in ALL * 2:
        with Redis() as redis, started(redis, "run", "k", "--", "sleep", "60") as run:
            await_true(lambda: held(redis), "held")
            run.send_signal(sig)
            if sig == signal.SIGTSTP:
                await_signals_read(run)
                run.send_signal(signal.SIGCONT)
            if sig not in ENDING:
                await_signals_read(run)
                await_true(lambda: held(redis), "held")
                run.send_signal(signal.SIGTERM)
                sig = signal.SIGTERM
            assert run.wait(5) == 128 + sig, sig
            assert not held(redis)


def test_signal_is_forwarded_to_the_job(redis):
    for sig in ALL:
        with job(redis) as (run, pid):
            run.send_signal(sig)
            if sig == signal.SIGTSTP:
                await_true(lambda: state_of(pid) == "T", "the job stops")
                run.send_signal(signal.SIGCONT)
            if sig not in ENDING:
                await_true(lambda: state_of(pid) == "S", "the job resumes")
                run.send_signal(signal.SIGTERM)
                sig = signal.SIGTERM
            assert run.wait(5) == 128 + sig, sig
            assert not held(redis)


def test_signal_during_release_keeps_the_exit_code(redis, top):
    """The job has already exited, so its exit code stands."""
    for sig in ALL:
        go = os.path.join(top, "go")
        os.mkfifo(go)
        with job(redis, line=f"read x <{go}; exit 7") as (run, pid):
            redis("CLIENT", "PAUSE", "10000", "WRITE")
            with open(go, "w", encoding="utf-8") as fifo:
                fifo.write("\n")
            await_true(lambda: not alive(pid), "the job has ended")
            run.send_signal(sig)
            await_signals_read(run)
            redis("CLIENT", "UNPAUSE")
            assert run.wait(5) == 7, sig
        os.unlink(go)
        await_true(lambda: not held(redis), "free")


def test_each_signal_is_forwarded_exactly_once(redis, top):
    log, ready = os.path.join(top, "log"), os.path.join(top, "ready")
    names = "SIGHUP,SIGINT,SIGQUIT,SIGUSR1,SIGUSR2,SIGALRM,SIGWINCH,SIGABRT,SIGTERM"
    with started(
        redis, "run", "k", "--", "/usr/bin/python3", "-S", "-c", RECORDER, log, ready, names
    ) as run:
        await_text(ready)
        expected = []
        for name in names.split(",")[:-1] + ["SIGINT"]:
            run.send_signal(getattr(signal, name))
            expected.append(name)
            await_true(
                lambda: read_file(log).split() == expected,
                f"{expected} in the job, not {read_file(log).split()}",
            )
        run.send_signal(signal.SIGTERM)
        assert run.wait(5) == 11
        assert read_file(log).split() == expected + ["SIGTERM"]
        assert not held(redis)


def test_a_job_that_ignores_term_keeps_the_lock_until_killed(redis):
    with job(redis, line="trap '' TERM; while :; do sleep 0.05; done") as (run, pid):
        for _ in range(2):
            run.send_signal(signal.SIGTERM)
            await_signals_read(run)
        assert run.poll() is None and alive(pid) and held(redis)
        run.kill()
        await_true(lambda: not alive(pid), "the job exits with pawl", 3)
        await_true(lambda: not held(redis), "the lock is free", 3)


def test_signal_cancels_a_wait_for_an_unreachable_store():
    outer = {"PAWL_KEY": "k", "PAWL_OWNER": "0" * 32}
    for sig, env in ((signal.SIGINT, {}), (signal.SIGTERM, outer)):
        with started(
            None, "run", "k", "--", "true", env=environment("redis://127.0.0.1:1", **env)
        ) as waiter:
            # The notice shows that pawl is waiting.
            assert "waiting for 'k'" in waiter.stderr.readline().decode()
            waiter.send_signal(sig)
            assert waiter.wait(1) == 128 + sig


def test_ignored_signal_does_not_cancel_the_wait():
    with (
        Redis() as redis,
        job(redis),
        subprocess.Popen(
            ["nohup", PAWL, "run", "k", "--", "true"],
            env=environment(redis),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as waiter,
    ):
        try:
            await_true(lambda: queued(redis), "in the queue")
            waiter.send_signal(signal.SIGHUP)
            waiter.send_signal(signal.SIGWINCH)
            await_signals_read(waiter)
            waiter.send_signal(signal.SIGTERM)
            assert waiter.wait(5) == 128 + signal.SIGTERM
        finally:
            waiter.kill()


def test_sigterm_ends_a_suspended_job(redis):
    with job(redis) as (run, pid):
        os.kill(pid, signal.SIGSTOP)
        await_true(lambda: state_of(pid) == "T", "stopped")
        os.kill(supervisor_of(redis), signal.SIGTERM)  # the pid that pawl ls shows
        assert run.wait(5) == 143 and not held(redis)


def test_suspended_waiter_does_not_start_the_job():
    """Send SIGSTOP to the frontend or to the supervisor."""
    for who in ("front", "supervisor"):
        with Redis() as redis, folder() as top:
            mark = os.path.join(top, "mark")
            with (
                job(redis) as (holder, _),
                started(redis, "run", "k", "--", "touch", mark) as waiter,
            ):
                await_true(lambda: queued(redis), "in the queue")
                with open(
                    f"/proc/{waiter.pid}/task/{waiter.pid}/children", encoding="utf-8"
                ) as children:
                    frozen = waiter.pid if who == "front" else int(children.read())
                os.kill(frozen, signal.SIGSTOP)
                await_true(lambda pid=frozen: state_of(pid) == "T", "frozen")
                holder.terminate()
                holder.wait(5)
                # Another client acquires the lock once the unconfirmed grant expires.
                with job(redis) as (other, _):
                    os.kill(frozen, signal.SIGCONT)
                    await_true(lambda: queued(redis), "waits again")
                    assert not os.path.exists(mark), f"overlap with the {who} frozen"
                    other.terminate()
                assert waiter.wait(5) == 0 and os.path.exists(mark)


def test_kept_daemon_survives_hangup_but_not_termination(redis):
    with job(redis, "--leftover=wait", line="setsid sleep 60 & exit 6") as (run, _):
        assert b"holding the lock" in run.stderr.readline()
        run.send_signal(signal.SIGHUP)  # a logout must not stop it
        await_signals_read(run)
        supervisor = supervisor_of(redis)
        run.send_signal(signal.SIGTERM)
        assert run.wait(5) == 143 and not alive(supervisor) and not held(redis)


def test_ignored_signal_does_not_stop_a_kept_daemon(redis):
    """A shell ignores SIGINT and SIGQUIT for background commands in a script."""
    was = signal.signal(signal.SIGQUIT, signal.SIG_IGN)
    try:
        with job(redis, "--leftover=wait", line="setsid sleep 60 &") as (run, _):
            assert b"holding the lock" in run.stderr.readline()
            run.send_signal(signal.SIGQUIT)
            await_signals_read(run)
            run.send_signal(signal.SIGTERM)
            assert run.wait(5) == 143 and not held(redis)
    finally:
        signal.signal(signal.SIGQUIT, was)


def test_with_parent_ends_when_the_parent_does(redis, top):
    ready = os.path.join(top, "ready")
    with subprocess.Popen(
        [
            "sh",
            "-c",
            '"$0" run --with-parent k -- sh -c "$1"; true',
            PAWL,
            f"echo $$ >{ready}; exec sleep 60",
        ],
        env=environment(redis),
    ) as shell:
        pid = int(await_text(ready))
        shell.kill()
    await_true(lambda: not alive(pid) and not held(redis), "exit and release", 5)


def test_with_parent_survives_the_exit_of_a_parent_thread():
    """A thread pool may end the thread that started pawl."""
    begun = []

    def begin(redis):
        run = subprocess.Popen(
            [PAWL, "run", "--with-parent", "k", "--", "sh", "-c", "echo in; read line; exit 7"],
            env=environment(redis),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        begun.extend((run, threading.get_native_id()))
        assert run.stdout.readline() == b"in\n"

    with Redis() as redis:
        thread = threading.Thread(target=begin, args=(redis,))
        thread.start()
        thread.join()
        run, number = begun
        await_true(lambda: not os.path.exists(f"/proc/self/task/{number}"), "the thread is gone")
        await_signals_read(run)
        run.communicate(b"go on\n")
        assert run.returncode == 7
