"""A held lock outlasts what its process does to itself, and what other processes do around it."""

import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import stores
from cases import BUILD, DIES_WITH_PARENT, SOURCE, await_true, skip_unless_permitted
from pawl_cli import BUSY, pawl, try_lock

HOUR_MS = 3600000
NO_WAIT = -2  # PAWL_NO_WAIT
NOBODY = 65534
SAME_BUCKET = "k88"  # as the lock "k"
ENVIRONMENT = {
    "PYTHONPATH": f"{SOURCE}/bindings/python",
    "PAWL_LIBRARY": f"{BUILD}/src/libpawl.so.0",
}
# Runs each line of its input, and replies with "ok" or the exception.
PROGRAM = """
import os, pawl, resource, sys, threading, time
client = pawl.Client(sys.argv[1])

def use_all_descriptors():
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    try:
        while True:
            os.dup(0)
    except OSError:
        pass

def await_renewals(count):
    goal = client.stats().renewals + count
    while client.stats().renewals < goal:
        held.check()
        time.sleep(0.02)

def await_loss():
    while True:
        held.check()
        time.sleep(0.02)

def fork_a_sleeper():
    if os.fork() == 0:
        time.sleep(3600)

for line in sys.stdin:
    try:
        exec(line)
        print("ok", flush=True)
    except Exception as error:
        print(repr(error), flush=True)
"""
CHANGES = {
    "setuid": f"os.setuid({NOBODY})",
    "chroot": "os.chroot(jail)",
    "descriptors": "use_all_descriptors()",
    "chdir": "os.chdir(jail)",
}


class Program:
    """A Python process with a client."""

    def __init__(self, url: str) -> None:
        self.process = subprocess.Popen(
            [*DIES_WITH_PARENT, sys.executable, "-W", "ignore", "-c", PROGRAM, url],
            env={**os.environ, **ENVIRONMENT},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def attempt(self, line: str) -> str:
        assert self.process.stdin and self.process.stdout
        print(line, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()

    def run(self, line: str) -> None:
        assert self.attempt(line) == "ok"


@pytest.fixture
def store() -> Iterator[Any]:
    with stores.create("file") as running:
        yield running


@pytest.fixture
def program(store: Any) -> Iterator[Program]:
    if os.environ.get("PAWL_SANITIZE"):
        pytest.skip("Python cannot load an instrumented library")
    started = Program(store.url)
    with started.process:
        yield started
        os.killpg(started.process.pid, signal.SIGKILL)


def hold_and_change(store: Any, program: Program, change: str) -> Path:
    """Make the program hold the lock "k" and then change itself. Returns its empty jail."""
    if change in ("setuid", "chroot"):
        skip_unless_permitted("chroot", f"--userspec={NOBODY}", "/", "true")
    (jail := store.folder / "jail").mkdir()
    program.run(f"jail = {str(jail)!r}; held = client.lock('k', lease=2).acquire()")
    program.run(CHANGES[change])
    return Path(jail)


def only_bucket(store: Any) -> Path:
    [bucket] = store.path.glob("pawl-[0-9a-f][0-9a-f]")
    return Path(bucket)


# ---- The holder's own process ----


@pytest.mark.parametrize("change", CHANGES)
def test_lock_is_renewed_and_released_after_a_change_of_the_process(
    store: Any, program: Program, change: str
) -> None:
    hold_and_change(store, program, change)
    program.run("await_renewals(4)")
    try_lock(store, code=BUSY)
    program.run("held.extend(3600); held.release()")
    try_lock(store, code=0)


@pytest.mark.parametrize("change", CHANGES)
def test_holder_that_has_changed_notices_that_the_folder_was_deleted(
    store: Any, program: Program, change: str
) -> None:
    hold_and_change(store, program, change)
    shutil.rmtree(store.path)
    assert "deleted or has another owner" in program.attempt("await_loss()")


@pytest.mark.parametrize("change", CHANGES)
def test_no_lock_is_granted_from_a_folder_that_was_moved_away(
    store: Any, program: Program, actor: Callable[..., Any], change: str
) -> None:
    program.run(f"keeps_the_file_open = client.lock({SAME_BUCKET!r}).acquire()")
    jail = hold_and_change(store, program, change)
    assert only_bucket(store)
    store.path.rename(store.folder / "moved")
    actor(store.url).hold("a", lease=HOUR_MS)
    program.attempt("held.release()")
    assert program.attempt("client.lock('k', wait=0, reentrant=False).acquire()") != "ok"
    assert not list(jail.iterdir())


def test_acquire_after_chroot_fails_and_harms_no_held_lock(store: Any, program: Program) -> None:
    hold_and_change(store, program, "chroot")
    for name in "k", "other":
        refusal = program.attempt(f"client.lock({name!r}, reentrant=False).acquire()")
        assert "changed its root" in refusal
    program.run("await_renewals(2)")


def test_loss_names_why_the_renewals_failed(program: Program) -> None:
    """Reads still succeed, so only the renewals themselves show the cause."""
    program.run("held = client.lock('k', lease=1.5).acquire()")
    program.run("resource.setrlimit(resource.RLIMIT_FSIZE, (1, 1))")
    loss = program.attempt("await_loss()")
    assert "LockLost" in loss and "File too large" in loss


def test_renewal_and_release_need_no_reserved_token(store: Any, actor: Callable[..., Any]) -> None:
    holder = actor(store.url)
    holder.hold("a", lease=1500)
    pawl(store, "init", "--token-offset", str(2**52), code=0)  # beyond the holder's reserve
    with (store.path / "pawl-state").open() as stopped:
        fcntl.flock(stopped, fcntl.LOCK_EX)
        assert holder.release("a") == "PAWL_OK"


def test_files_are_open_only_while_their_locks_are_in_use(program: Program) -> None:
    def count_buckets() -> int:
        folder = Path(f"/proc/{program.process.pid}/fd")
        names = [Path(os.path.realpath(link)).name for link in folder.iterdir()]
        return sum(len(name) == len("pawl-00") and name.startswith("pawl-") for name in names)

    program.run("resource.setrlimit(resource.RLIMIT_NOFILE, (120, 120))")
    program.run("handles = [client.lock(f'k{i}').acquire() for i in range(500)]")
    assert 16 < count_buckets() <= 40
    program.run("for handle in handles: handle.release()")
    await_true(lambda: count_buckets() == 0, "closed files")


# ---- Forked children ----


def test_killed_waiter_is_skipped_although_its_child_lives(
    store: Any, program: Program, actor: Callable[..., Any]
) -> None:
    holder, survivor = actor(store.url), actor(store.url)
    holder.hold("a", lease=HOUR_MS)
    program.run("threading.Thread(target=client.lock('k', lease=3600, wait=None).acquire).start()")
    holder.await_waiters(1)
    program.run("fork_a_sleeper()")
    survivor.acq("a", lease=HOUR_MS, wait=20000)
    holder.await_waiters(2)
    os.kill(program.process.pid, signal.SIGKILL)
    os.waitid(os.P_PID, program.process.pid, os.WEXITED | os.WNOWAIT)
    holder.release("a")
    assert survivor.got("a").result == "PAWL_OK"


def test_child_of_a_holder_has_none_of_the_folders_files(store: Any, program: Program) -> None:
    """It would keep a bucket locked for ever if its parent died in the middle of a write."""
    program.run("held = client.lock('k').acquire()")
    paths = "(os.path.realpath(f'/proc/self/fd/{fd}') for fd in os.listdir('/proc/self/fd'))"
    program.run(f"child = os.fork() or os._exit(any({str(store.path)!r} in p for p in {paths}))")
    program.run("assert os.waitpid(child, 0)[1] == 0")
    try_lock(store, code=BUSY)


# ---- Crowds ----


def test_waiters_poll_without_the_file_lock(store: Any, actor: Callable[..., Any]) -> None:
    holder, waiter = actor(store.url), actor(store.url)
    holder.hold("a", lease=HOUR_MS)
    waiter.acq("a", lease=HOUR_MS)
    holder.await_waiters(1)
    with only_bucket(store).open() as stopped:
        fcntl.flock(stopped, fcntl.LOCK_EX)
        assert waiter.acquire("try", wait=NO_WAIT) == "PAWL_EBUSY"


@contextlib.contextmanager
def file_locked_while_it_is_written(bucket: Path, write: Callable[[], None]) -> Iterator[None]:
    """Keep a bucket locked, but let its contents change as in a crowd."""
    done = threading.Event()

    def keep_writing() -> None:
        while not done.wait(0.05):
            write()

    with bucket.open() as locked:
        fcntl.flock(locked, fcntl.LOCK_EX)
        (writer := threading.Thread(target=keep_writing)).start()
        yield
        done.set()
        writer.join()


def test_busy_file_is_not_blamed_on_a_stopped_process(
    store: Any, actor: Callable[..., Any]
) -> None:
    try_lock(store, code=0)
    bucket = only_bucket(store)
    client = actor((twin := store.folder / "twin").as_uri())

    def write() -> None:
        client.hold(name := f"try-{len(client.events)}")
        client.release(name)
        with bucket.open("r+b") as file:
            file.write((twin / bucket.name).read_bytes())

    with file_locked_while_it_is_written(bucket, write):
        error = try_lock(store.url + "?command_timeout=2s").err
    assert "too many of them wait" in error and "stopped" not in error
