"""Runs the application's credentials callback for libpawl."""

import os
import threading
import weakref
from collections.abc import Callable
from datetime import timedelta

from .._errors import logger
from .._options import encode
from .._records import Credentials

CredentialsFunction = Callable[[], "str | Credentials"]
# The username, the password and its validity in milliseconds.
Values = tuple["bytes | None", bytes, int]

_FORK_TIMEOUT_S = 10
_sources: "weakref.WeakSet[CredentialsSource]" = weakref.WeakSet()
_forking = threading.local()


class CredentialsSource:
    """Calls the application's credentials callback for one connection."""

    def __init__(self, callback: CredentialsFunction) -> None:
        self._callback = callback
        self.pid = os.getpid()
        self.running = threading.RLock()
        _sources.add(self)

    def fetch(self) -> Values | None:
        """Call the callback. If it fails, log that and return None, so that libpawl retries."""
        try:
            with self.running:
                result = self._callback()
            given = result if isinstance(result, Credentials) else Credentials(result)
            valid = given.valid_for
            seconds = valid.total_seconds() if isinstance(valid, timedelta) else valid
            return (
                None if given.username is None else encode("username", given.username),
                encode("password", given.password),
                0 if seconds is None else max(int(seconds * 1000), 1),
            )
        except Exception:
            logger.exception("the credentials callback failed")
            return None


def _before_fork() -> None:
    """Wait for running credentials callbacks, and block new ones until fork() has returned.

    A callback may hold a mutex, as token caches do. If the process forked at that moment, the mutex
    would stay locked forever in the child. The wait for each callback ends after _FORK_TIMEOUT_S.
    """
    _forking.paused = [
        source
        for source in list(_sources)
        if source.pid == os.getpid() and source.running.acquire(timeout=_FORK_TIMEOUT_S)
    ]


def _after_fork() -> None:
    for source in vars(_forking).pop("paused", ()):
        source.running.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork)
