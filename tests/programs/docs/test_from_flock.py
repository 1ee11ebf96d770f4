"""Runs the example of the C guide's "Coming from flock"."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cases import BUILD, HANG_TIMEOUT_S, SOURCE, await_true
from pawl_cli import try_lock

NAME = "rotate"
BUSY = 246
# The work ends when the test closes the FIFO "input". A daemon has no standard input.
MAIN = r"""
#include <stdio.h>

int main(int argc, char **argv)
{
    FILE *input = fopen("input", "r"), *pid = fopen("pid", "w");
    int rc = argc > 2 ? lock_and_daemonize(argv[1]) : lock_process(argv[1], NULL);

    if (rc != PAWL_OK)
        return rc == PAWL_EBUSY ? 246 : 2;
    fprintf(pid, "%d\n", (int)getpid());
    fclose(pid);
    return fgetc(input) != EOF;
}
"""
both_ways = pytest.mark.parametrize("daemon", [False, True], ids=["process", "daemon"])


class Program(subprocess.Popen[bytes]):
    def __init__(self, command: list[Any], folder: Path) -> None:
        folder.mkdir()
        os.mkfifo(folder / "input")
        self.input = (folder / "input").open("r+b", buffering=0)
        self.pid_file = folder / "pid"
        self.pid_file.touch()
        super().__init__(command, cwd=folder)

    def working_pid(self) -> int:
        return int(await_true(self.pid_file.read_text, "the start of the work", HANG_TIMEOUT_S))

    def __exit__(self, *error: object) -> None:
        self.input.close()
        self.kill()
        self.wait()


Start = Callable[[Any, bool], Program]


@pytest.fixture(scope="module")
def executable(tmp_path_factory: pytest.TempPathFactory) -> Path:
    blocks = re.findall(
        r"```c .*?\n(.*?)```", Path(SOURCE, "docs/bindings/c.md").read_text("utf-8"), re.S
    )
    [example] = (code for code in blocks if "lock_and_daemonize" in code)
    output = tmp_path_factory.mktemp("flock") / "rotate"
    subprocess.run(
        [
            *shlex.split(os.environ.get("CC", "cc")),
            *("-xc", "-", "-o", str(output), f"-I{SOURCE}/include"),
            *(f"-L{BUILD}/src", f"-Wl,-rpath,{BUILD}/src", "-lpawl"),
        ],
        input=example + MAIN,
        text=True,
        check=True,
    )
    return output


@pytest.fixture
def start(executable: Path, tmp_path: Path) -> Iterator[Start]:
    def start_program(store: Any, daemon: bool) -> Program:
        command = [executable, store.url, *["daemon"] * daemon]
        return running.enter_context(Program(command, tmp_path / os.urandom(8).hex()))

    with contextlib.ExitStack() as running:
        yield start_program


def has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


@both_ways
def test_lock_lasts_until_the_process_exits(start: Start, store: Any, daemon: bool) -> None:
    first = start(store, daemon)
    if daemon and store.url.startswith("zookeeper"):
        assert first.wait(HANG_TIMEOUT_S) == 2  # as the guide says
    else:
        pid = first.working_pid()
        if daemon:
            assert first.wait(HANG_TIMEOUT_S) == 0 and pid != first.pid
        assert start(store, daemon).wait(HANG_TIMEOUT_S) == BUSY
        first.input.close()
        await_true(lambda: has_ended(pid), "the exit", HANG_TIMEOUT_S)
    try_lock(store, NAME, code=0)


@pytest.mark.slow
@both_ways
def test_lock_is_renewed_and_its_loss_ends_the_process(
    start: Start, redis: Any, daemon: bool
) -> None:
    program = start(redis, daemon)
    pid = program.working_pid()
    expiry_ms = [redis("PTTL", NAME)]

    def was_renewed() -> bool:
        expiry_ms.append(redis("PTTL", NAME))
        return bool(expiry_ms[-1] > expiry_ms[-2] + 1000)

    await_true(was_renewed, "a renewal", HANG_TIMEOUT_S)
    assert not has_ended(pid)
    redis("SET", NAME, "another holder")
    await_true(lambda: has_ended(pid), "the exit", HANG_TIMEOUT_S)


@both_ways
def test_killed_process_leaves_its_lock_to_expire(start: Start, redis: Any, daemon: bool) -> None:
    pid = start(redis, daemon).working_pid()
    os.kill(pid, signal.SIGKILL)
    await_true(lambda: has_ended(pid), "the exit", HANG_TIMEOUT_S)
    assert 0 < redis("PTTL", NAME) <= 30000
