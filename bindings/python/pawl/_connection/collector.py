"""Finds dropped handles with a garbage collection.

An exception's traceback puts a function's handle into a reference cycle. An idle process might
not collect that for hours.
"""

import contextlib
import gc
import threading
import time

_INTERVAL_S = 60
_DELAY_S = 1  # locks that reach 180 s at about the same time share one collection
_due_at = -float("inf")


def request_collection() -> None:
    """Schedule a collection unless one is pending, at least a minute after the previous one."""
    global _due_at
    now = time.monotonic()
    if _due_at > now or not gc.isenabled():
        return
    _due_at = max(now + _DELAY_S, _due_at + _INTERVAL_S)
    timer = threading.Timer(_due_at - now, gc.collect)
    timer.daemon = True
    with contextlib.suppress(RuntimeError):  # out of threads, or the interpreter is exiting
        timer.start()
