"""Helpers for CLI tests: a private Redis, process control, overlap logs and a terminal."""

import contextlib
import os
import pty
import select
import signal
import subprocess
import sys
import tempfile
import time

import redis_format
from cases import BUILD, SOURCE, await_true, die_with_parent, skip_unless_permitted  # noqa: F401
from pawl_cli import (
    BUSY,
    DENIED,
    LOST,
    MAX_HOLD,
    PAWL,
    REFUSED,
    UNKNOWN,  # noqa: F401
    UNREACHABLE,
    USAGE,
    environment,
    pawl,
)
from stores.base import free_port  # noqa: F401
from stores.redis import RedisServer

# Jobs would inherit signals that the test runner ignores, for example under nohup.
for ending in (
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGALRM,
):
    signal.signal(ending, signal.SIG_DFL)

# Command prefix: run as PID 1. The unshare of util-linux 2.36 and 2.37 leaves SIGINT and SIGTERM
# ignored, and Python itself ignores the other two signals.
AS_PID_1 = [
    "unshare",
    "--fork",
    "--pid",
    "--mount-proc",
    sys.executable,
    "-c",
    """
import os, signal, sys
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPIPE, signal.SIGXFSZ):
    signal.signal(number, signal.SIG_DFL)
os.execv(sys.argv[1], sys.argv[1:])""",
]

# Sanitizer builds need longer timeouts.
SLOW = 5 if os.environ.get("PAWL_SANITIZE") else 1


class Redis(RedisServer):
    """Its commands share one connection, which survives a new password. Errors are returned."""

    connection = None

    def start(self):
        super().start()
        self.connection = self.client()
        return self

    def __call__(self, *words):
        self.connection.send(*words)
        return self.connection.read(raise_errors=False)

    def kill(self):
        super().kill()
        if self.connection is not None:
            self.connection.close()


def held(redis, key="k"):
    return redis("EXISTS", key) == 1


def queued(redis, key="k"):
    return redis_format.n_waiters(redis, key)


def supervisor_of(redis, key="k"):
    """Return the PID of the supervisor process of pawl run."""
    return int(redis_format.holder_info(redis, key)[1])


def await_renewals(redis, n, key="k"):
    """Wait for n renewals and check that the lock stays held."""
    last = redis("PTTL", key)

    def renewed():
        nonlocal last, n
        left = redis("PTTL", key)
        assert left > 0, "the lock expired"
        n -= left > last
        last = left
        return n <= 0

    await_true(renewed, "renewals", 30)


def start(redis, *args, env=None, setsid=True, **kwargs):
    """Start pawl in a new session, as cron does."""

    def before():
        die_with_parent()
        if setsid:
            os.setsid()

    kwargs.setdefault("stdin", subprocess.DEVNULL)
    kwargs.setdefault("stdout", subprocess.PIPE)
    kwargs.setdefault("stderr", subprocess.PIPE)
    return subprocess.Popen(
        [PAWL, *args], env=env or environment(redis), preexec_fn=before, **kwargs
    )


@contextlib.contextmanager
def started(redis, *args, **kwargs):
    process = start(redis, *args, **kwargs)
    try:
        yield process
    finally:
        if process.poll() is None:
            process.kill()
        process.communicate()


def alive(pid):
    """Return whether the process exists and is not a zombie."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


def state_of(pid):
    with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
        return stat.read().rsplit(")", 1)[1].split()[0]


def parent_of(pid):
    with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
        return int(stat.read().rsplit(")", 1)[1].split()[1])


def await_signals_read(process):
    """Wait until the process has no pending signals."""

    def seen():
        text = read_file(f"/proc/{process.pid}/status")
        return not text or int(text.split("ShdPnd:")[1].split()[0], 16) == 0

    await_true(seen, "signal delivery")


def read_file(path):
    try:
        with open(path, encoding="utf-8") as file:
            return file.read()
    except FileNotFoundError:
        return ""


@contextlib.contextmanager
def full_pipe():
    """Return the write end of a full pipe and a function that drains it to EOF."""
    reader, writer = os.pipe()
    filling = b"." * 4096
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(writer, filling)
    os.set_blocking(writer, True)

    def read_all():
        nonlocal writer
        os.close(writer)
        writer = -1
        with open(reader, "rb", closefd=False) as file:
            return file.read().lstrip(b".").decode()

    try:
        yield writer, read_all
    finally:
        os.close(reader)
        if writer >= 0:
            os.close(writer)


def pids_in(path):
    return [int(pid) for pid in read_file(path).split()]


def await_text(path, what="", seconds=10):
    return await_true(lambda: read_file(path), what or f"text in {path}", seconds)


@contextlib.contextmanager
def folder():
    with tempfile.TemporaryDirectory(prefix="pawl-cli-") as path:
        yield path


class Terminal:
    """A program that runs on its own pseudo-terminal."""

    def __init__(self, *args, env=None, rows=24, columns=80):
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            die_with_parent()
            try:
                os.execvpe(args[0], args, env)
            finally:
                os._exit(127)
        import fcntl
        import struct
        import termios

        fcntl.ioctl(self.fd, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self.text = ""
        self.status = None

    def read(self, seconds=0.0):
        while select.select([self.fd], [], [], seconds)[0]:
            try:
                data = os.read(self.fd, 65536)
            except OSError:
                return False
            if not data:
                return False
            self.text += data.decode(errors="replace")
            seconds = 0
        return True

    def await_text(self, text, seconds=10):
        deadline = time.monotonic() + seconds
        while text not in self.text:
            if time.monotonic() > deadline or not self.read(0.05) and text not in self.text:
                raise AssertionError(f"no {text!r} on the terminal:\n{self.text}")
        at = self.text.index(text) + len(text)
        before, self.text = self.text[:at], self.text[at:]
        return before

    def type(self, text):
        os.write(self.fd, text.encode())

    def end(self, seconds=10):
        """Wait for exit and return the status as a shell reports it."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.read(0.02)
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self.pid = 0
                self.read()
                return os.waitstatus_to_exitcode(status)
        raise AssertionError(f"the program on the terminal did not exit:\n{self.text}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.pid:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
        os.close(self.fd)
