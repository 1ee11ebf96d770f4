"""pawl hold stops the watched process and its descendants when its lock ends."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from clitest import (
    LOST,
    PAWL,
    USAGE,
    Redis,
    Terminal,
    alive,
    await_renewals,
    await_text,
    await_true,
    environment,
    held,
    pawl,
    pids_in,
    skip_unless_permitted,
    started,
    supervisor_of,
)

HOLD = '"$0" hold --for-pid $$ --background --lease 3s'
WORK = "sh -c 'echo $$ >>pids; exec sleep 60'"


@contextlib.contextmanager
def script(redis: Redis, folder: Path, text: str, n_pids: int = 1) -> Iterator[subprocess.Popen]:
    """Run a script as cron does, and wait until its work has written n_pids to the file "pids"."""
    with subprocess.Popen(
        ["bash", "-c", text, PAWL],
        env=environment(redis),
        cwd=folder,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            await_true(lambda: len(pids_in(folder / "pids")) >= n_pids, "the work starts")
            yield shell
        finally:
            shell.kill()
            for pid in survivors(folder):
                os.kill(pid, signal.SIGKILL)


def survivors(folder: Path) -> list[int]:
    return [pid for pid in pids_in(folder / "pids") if alive(pid)]


def test_acquire_requires_a_lease(redis: Redis) -> None:
    done = pawl(redis, "acquire", "k", code=USAGE)
    assert all(word in done.err for word in ("--lease", "pawl run", "pawl hold")), done
    assert not held(redis)


@pytest.mark.parametrize(
    ("work", "sig"),
    [
        (WORK, signal.SIGTERM),
        (f"setsid {WORK} & wait", signal.SIGTERM),
        (f"({WORK} &); sleep 60", signal.SIGTERM),
        (f"(trap '' TERM; {WORK})", signal.SIGTERM),
        (f"trap '' TERM; {WORK}", signal.SIGKILL),
        (f"trap : TERM; while :; do {WORK}; done", signal.SIGKILL),
    ],
    ids=["command", "session", "orphan", "stubborn-child", "stubborn-script", "restarting"],
)
def test_loss_stops_all_work(redis: Redis, tmp_path: Path, work: str, sig: int) -> None:
    with script(redis, tmp_path, f"{HOLD} k || exit; {work}; touch after") as shell:
        redis("DEL", "k")
        err = shell.communicate(timeout=20)[1]
        assert shell.returncode == -sig
        assert f"stopping process {shell.pid} and its descendants" in err
        assert not survivors(tmp_path)
        assert not (tmp_path / "after").exists()


@pytest.mark.parametrize("trap", ["", "trap 'sleep 2; touch cleaned; exit' TERM;"])
def test_terminated_hold_stops_the_script_and_then_releases(
    redis: Redis, tmp_path: Path, trap: str
) -> None:
    with script(redis, tmp_path, f"{trap} {HOLD} k || exit; {WORK}; touch after") as shell:
        os.kill(supervisor_of(redis), signal.SIGTERM)
        await_true(lambda: not held(redis), "the release")
        assert shell.poll() is not None
        assert not survivors(tmp_path)
        assert "pawl hold was terminated; stopping" in shell.stderr.read()
        assert (tmp_path / "cleaned").exists() == bool(trap)
        assert not (tmp_path / "after").exists()


def test_script_can_clean_up_and_a_revoked_lock_is_released_afterwards(
    redis: Redis, tmp_path: Path
) -> None:
    cleanup = "echo x >cleaning; read -r _ <fifo; exit 3"
    os.mkfifo(tmp_path / "fifo")
    text = f"{HOLD} --lease 12s k || exit; trap '{cleanup}' TERM; {WORK}"
    with script(redis, tmp_path, text) as shell:
        pawl(redis, "break", "--yes", "k", code=0)
        await_text(tmp_path / "cleaning")
        assert held(redis)
        (tmp_path / "fifo").write_text("\n")
        assert shell.wait(10) == 3
        await_true(lambda: not held(redis), "a release before the lease ends", 3)


@pytest.mark.parametrize("cause", ["outage", "max-hold"])
def test_work_ends_before_the_lock_does(redis: Redis, tmp_path: Path, cause: str) -> None:
    options = "--max-hold 6s" if cause == "max-hold" else ""
    text = f"{HOLD} --lease 6s {options} k || exit; trap '' TERM; {WORK}; true"
    with script(redis, tmp_path, text) as shell:
        if cause == "outage":
            redis("ACL", "SETUSER", "default", "-@scripting")
        await_true(lambda: not held(redis), "the end of the lock", 20)
        assert not survivors(tmp_path)
        assert not alive(shell.pid)
        assert ("raise --max-hold" in shell.communicate()[1]) == (cause == "max-hold")


def test_loss_is_reported_to_the_script_if_the_output_was_captured(
    redis: Redis, tmp_path: Path
) -> None:
    with script(redis, tmp_path, f"owner=$({HOLD} k 2>&1) || exit; {WORK}; true") as shell:
        redis("DEL", "k")
        assert "stopping process" in shell.communicate(timeout=20)[1]


def test_no_stop_only_reports_the_loss(redis: Redis, tmp_path: Path) -> None:
    with script(redis, tmp_path, f"{HOLD} --no-stop k || exit; {WORK}; true") as shell:
        hold = supervisor_of(redis)
        redis("DEL", "k")
        assert "lost" in shell.stderr.readline()
        await_true(lambda: not alive(hold), "the exit of pawl hold")
        assert shell.poll() is None
        assert survivors(tmp_path)


def test_normal_exit_leaves_the_children_alone(redis: Redis, tmp_path: Path) -> None:
    text = f"{HOLD} k || exit; {WORK} & until [ -e finish ]; do sleep 0.05; done"
    with script(redis, tmp_path, text) as shell:
        hold = supervisor_of(redis)
        await_renewals(redis, 3)
        (tmp_path / "finish").touch()
        assert shell.wait(10) == 0
        await_true(lambda: not alive(hold), "the exit of pawl hold")
        assert not held(redis)
        assert survivors(tmp_path)


def test_caller_and_its_other_processes_survive(redis: Redis, tmp_path: Path) -> None:
    """They share the script's process group. pawl hold is a child of the script here."""
    (tmp_path / "inner").write_text(
        '"$1" hold --for-pid $$ --lease 3s k >owner &\n'
        "trap '' TERM; until [ -s owner ]; do sleep 0.05; done; echo $$ >inner.pid; sleep 60"
    )
    text = f'({WORK} &); sh inner "$0" | cat; echo ${{PIPESTATUS[@]}} >codes; {WORK}'
    with script(redis, tmp_path, text):
        await_text(tmp_path / "inner.pid")
        hold = supervisor_of(redis)
        redis("DEL", "k")
        assert await_text(tmp_path / "codes") == "137 0\n"
        await_true(lambda: not alive(hold), "the exit of pawl hold")
        await_true(lambda: len(survivors(tmp_path)) == 2, "the orphan and the next command")


def test_daemon_of_the_callers_next_step_survives(redis: Redis, tmp_path: Path) -> None:
    """It becomes an orphan in the shared group while pawl hold waits for a stubborn child."""
    (tmp_path / "inner").write_text(
        '"$1" hold --for-pid $$ --background --lease 3s k\n'
        "sh -c 'trap \"\" TERM; echo $$ >stubborn; exec sleep 60' & wait"
    )
    with script(redis, tmp_path, f'sh inner "$0"; ({WORK} &); read -r _ <fifo', 0):
        os.mkfifo(tmp_path / "fifo")
        stubborn = int(await_text(tmp_path / "stubborn"))
        hold = supervisor_of(redis)
        redis("DEL", "k")
        await_true(lambda: not alive(hold), "the exit of pawl hold")
        assert not alive(stubborn)
        await_true(lambda: len(survivors(tmp_path)) == 1, "the daemon")


def test_exit_code_tells_of_the_loss(redis: Redis) -> None:
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as job,
        started(redis, "hold", "--for-pid", str(job.pid), "--lease", "3s", "k") as hold,
    ):
        assert hold.stdout.readline()
        redis("DEL", "k")
        assert hold.wait(10) == LOST
        assert job.poll() == -signal.SIGTERM


@pytest.mark.parametrize("words", ["bash --norc -i", "dash -i", "zsh -f -i"])
@pytest.mark.parametrize("is_busy", [False, True])
def test_interactive_shell_survives(
    redis: Redis, tmp_path: Path, words: str, is_busy: bool
) -> None:
    if shutil.which(words.split()[0]) is None:
        pytest.skip(f"{words} is not installed")
    with Terminal(*words.split(), env=environment(redis, TERM="dumb")) as shell:
        shell.type(f"cd {tmp_path}; {WORK} &\n")
        older = int(await_text(tmp_path / "pids"))
        time.sleep(0.02)  # start times have a resolution of 10 ms
        shell.type(f"{PAWL} hold --for-pid $$ --background --lease 3s k && echo he''ld\n")
        shell.await_text("held")
        hold = supervisor_of(redis)
        if is_busy:
            shell.type(f"{WORK}\n")
            await_true(lambda: len(survivors(tmp_path)) == 2, "the command starts")
        redis("DEL", "k")
        shell.await_text("continues without the lock")
        await_true(lambda: not alive(hold), "the exit of pawl hold")
        shell.type("echo ali''ve\n")
        shell.await_text("alive")
        assert survivors(tmp_path) == [older]
        os.kill(older, signal.SIGKILL)


def test_script_on_a_terminal_is_no_interactive_shell(redis: Redis) -> None:
    text = f"trap '' TERM TSTP; {HOLD} k; echo held; sleep 60; true"
    with Terminal("bash", "-c", text, PAWL, env=environment(redis)) as shell:
        shell.await_text("held")
        redis("DEL", "k")
        assert shell.end() == -signal.SIGKILL


def test_process_1_and_its_descendants_are_never_signaled(redis: Redis) -> None:
    namespace = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
    skip_unless_permitted(*namespace, "true")
    init = (
        "import subprocess, sys; other = subprocess.Popen(['sleep', '60']); "
        "subprocess.call(sys.argv[1:]); sys.exit(other.poll() is not None)"
    )
    hold = (PAWL, "hold", "--for-pid", "1", "--max-hold", "1s", "k")
    done = subprocess.run(
        [*namespace, sys.executable, "-c", init, *hold],
        env=environment(redis),
        capture_output=True,
        text=True,
        check=True,
        timeout=20,
    )
    assert "process 1 cannot be stopped" in done.stderr
