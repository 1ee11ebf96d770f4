"""Set-up steps: slow preparations that many tests need, such as starting a store or a .NET build.

A step does not count toward the time limit of the test that happens to run it. If a step fails,
conftest.py reports the failure for one test, and skips the other tests for which it fails.
"""

import contextlib
import contextvars
import os
import signal
import threading
import time
from pathlib import Path

TIMEOUT_S = float(os.environ.get("PAWL_SETUP_TIMEOUT_S", "1800"))
# Names the folder in which the workers of one pytest run record failed steps.
FAILURES_VARIABLE = "PAWL_SETUP_FAILURES"

_is_running = contextvars.ContextVar("is_running", default=False)


def timeout_s(usual_s):
    """Return the limit for a wait: TIMEOUT_S inside a set-up step, and otherwise `usual_s`."""
    return TIMEOUT_S if _is_running.get() else usual_s


@contextlib.contextmanager
def _test_timer_stopped():
    """Stop the timer of pytest-timeout, unless the test goes on in the main thread meanwhile."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    remaining_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, remaining_s)


@contextlib.contextmanager
def running(name):
    """Run the block as a set-up step. An exception gets `name` as its attribute `setup_step`.

    A step that has timed out is not tried again, because every test would wait for it as long.
    """
    failures = os.environ.get(FAILURES_VARIABLE)
    timeout_report = Path(failures, f"{name}.timeout") if failures else None
    start_s, token = time.monotonic(), _is_running.set(True)
    try:
        if timeout_report and timeout_report.exists():
            raise RuntimeError(timeout_report.read_text("utf-8"))
        with _test_timer_stopped():
            yield
    except Exception as error:
        error.setup_step = name
        if timeout_report and time.monotonic() - start_s >= TIMEOUT_S:
            timeout_report.write_text(str(error), "utf-8")
        raise
    finally:
        _is_running.reset(token)


def is_first_failure(name):
    """Record a failure of this step, and return whether it is the first in the test run."""
    try:
        Path(os.environ[FAILURES_VARIABLE], name).touch(exist_ok=False)
        return True
    except FileExistsError:
        return False
