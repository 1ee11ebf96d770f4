"""Paths and small helpers shared by all Python tests."""

import ctypes
import os
import re
import signal
import subprocess
import time
import unittest
from pathlib import Path

SOURCE = os.environ.get("PAWL_SOURCE") or os.path.realpath(os.path.join(__file__, "../../.."))
BUILD = os.environ.get("PAWL_BUILD") or os.path.join(SOURCE, "build")
VERSION = re.search(r'PAWL_VERSION "(.*)"', Path(SOURCE, "include/pawl.h").read_text("utf-8"))[1]
# Command prefix: kill the process when its parent exits. Unlike die_with_parent(), this is safe in
# a program with several threads.
DIES_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
# Default timeout, in seconds, for events that a test waits for.
TIMEOUT_S = float(os.environ.get("PAWL_TEST_TIMEOUT_S", "20"))


def die_with_parent():
    """A preexec_fn: restore default signal handling, and kill the child when its parent exits."""
    for sig in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(sig, signal.SIG_DFL)
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG


def await_true(condition, what, seconds=None):
    """Poll condition() and return its first true value. Fail after the timeout."""
    end = time.monotonic() + (seconds or TIMEOUT_S)
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > end:
            raise AssertionError(f"not within {seconds or TIMEOUT_S:g} s: {what}")
        time.sleep(0.005)


def skip_unless_permitted(*command):
    """Skip the test unless this probe for a privilege or kernel feature succeeds."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except OSError as error:
        raise unittest.SkipTest(str(error)) from None
    if done.returncode != 0:
        raise unittest.SkipTest(f"cannot run {' '.join(command)}: {done.stderr.strip()}")
