"""Paths and small helpers shared by all Python tests."""

import ctypes
import os
import re
import shutil
import signal
import subprocess
import time
import unittest
from pathlib import Path

import setup_step

SOURCE = os.environ.get("PAWL_SOURCE") or os.path.realpath(os.path.join(__file__, "../../.."))
BUILD = os.environ.get("PAWL_BUILD") or os.path.join(SOURCE, "build")
VERSION = re.search(r'PAWL_VERSION "(.*)"', Path(SOURCE, "include/pawl.h").read_text("utf-8"))[1]
# Outside CI, the warnings of a new compiler must not fail a test.
WARNINGS_ARE_ERRORS = os.environ.get("PAWL_WERROR") == "1"
WERROR = "-Werror" if WARNINGS_ARE_ERRORS else "-Wno-error"
# Command prefix: kill the process when its parent exits. Unlike die_with_parent(), this is safe in
# a program with several threads.
DIES_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
# Command prefix for a compiler or a simulation, which would otherwise starve other tests. Such a
# command also dies with its parent.
LOW_PRIORITY = [os.path.join(SOURCE, "tools/low-priority.sh"), "10"]
# Default timeout, in seconds, for events that a test waits for. It is shorter than the default
# lease, so that a test that waits for a release does not accept the lock's expiry instead.
TIMEOUT_S = float(os.environ.get("PAWL_TEST_TIMEOUT_S", "20"))
# For waits that only detect a hang. It ends before the limit in pytest.ini, whose message says less.
HANG_TIMEOUT_S = 280
# The exit code of a test program that could not run all of its checks, as in Meson and Automake.
EXIT_SKIPPED = 77


def die_with_parent():
    """A preexec_fn: restore default signal handling, and kill the child when its parent exits."""
    for sig in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(sig, signal.SIG_DFL)
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG


def preload(library, folder):
    """Return the environment variables that preload a library, given by its path in build/tests.

    LD_PRELOAD splits at spaces, which the build's path may contain. So it names a copy in `folder`.
    """
    copy = Path(folder, Path(library).name)
    if not copy.exists():  # overwriting a library would crash the processes that have loaded it
        shutil.copy(Path(BUILD, "tests", library), copy)
    return {
        "LD_PRELOAD": str(copy),
        "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
    }


def _starved_s():
    """Return how long this thread has waited for a CPU, or 0 if the kernel does not count that."""
    try:
        return int(Path("/proc/thread-self/schedstat").read_bytes().split()[1]) / 1e9
    except FileNotFoundError:
        return 0


def poll_interval_s(waited_s):
    """Many conditions start a process, so fast polls during a long wait would use a whole CPU."""
    return min(max(waited_s / 20, 0.005), 0.1)


def await_true(condition, what, seconds=None):
    """Poll condition() and return its first true value. Fail after the timeout.

    The time that this thread waits for a CPU does not count, as in EVENTUALLY of timing.h.
    """
    seconds = setup_step.timeout_s(seconds or TIMEOUT_S)
    start, starved_before_s = time.monotonic(), _starved_s()
    while True:
        value = condition()
        if value:
            return value
        waited_s = time.monotonic() - start
        overdue_s = waited_s - seconds
        if overdue_s > 0 and overdue_s > _starved_s() - starved_before_s:
            raise AssertionError(f"not within {seconds:g} s: {what}")
        time.sleep(poll_interval_s(waited_s))


def run_captured(command, timeout_s, **options):
    """Like subprocess.run() with captured text, but the error for a timeout shows the output."""
    try:
        return subprocess.run(
            command,
            capture_output=True,
            encoding="utf-8",
            check=False,
            timeout=timeout_s,
            **options,
        )
    except subprocess.TimeoutExpired as error:
        output = (error.stdout or b"") + (error.stderr or b"")
        raise RuntimeError(f"{error}. Its output:\n{output.decode(errors='replace')}") from None


def skip_unless_permitted(*command):
    """Skip the test unless this probe for a privilege or kernel feature succeeds."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except OSError as error:
        raise unittest.SkipTest(str(error)) from None
    if done.returncode != 0:
        raise unittest.SkipTest(f"cannot run {' '.join(command)}: {done.stderr.strip()}")
