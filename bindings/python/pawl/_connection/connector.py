"""Reopens a client in a forked child, and after gevent or eventlet has patched threads."""

import _thread
import contextlib
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any

from .. import _native as native
from .._errors import Error, UsageError, check
from .._records import Event
from .connection import Connection
from .credentials import CredentialsFunction
from .exit import open_connections


class Connector:
    """Opens a client's Connection once per process, so that the client also works after fork().

    A Client and all of its locks share one Connector.
    """

    def __init__(
        self,
        url: bytes,
        options: native.ClientOptions,
        credentials: CredentialsFunction | None,
        observer: Callable[[Event], object] | None,
    ) -> None:
        self.wait_ms: int = options.wait_ms
        self.observer = observer
        self._url = url
        self._options = options
        self._credentials = credentials
        self._closed = False
        self._connections: dict[object, Connection] = {}
        uwsgi: Any = sys.modules.get("uwsgi")
        if not getattr(uwsgi, "has_threads", True):
            raise UsageError(
                "pawl needs threads, which uWSGI has disabled: start uWSGI with --enable-threads, "
                "or set enable-threads = true in its configuration"
            )
        if hasattr(uwsgi, "worker_id") and uwsgi.worker_id() == 0:
            # This is uWSGI's master, which forks its workers without holding the GIL. If one of
            # pawl's threads had the GIL at that moment, the worker would wait for it forever. So
            # only validate the URL and the options here, and leave no thread running.
            Connection(url, options, credentials).close()
        else:
            self.connection()

    def connection(self) -> Connection:
        # Open a new connection after a fork, and after gevent or eventlet has patched threads,
        # because the old one no longer works. The patch is detected because it replaces the
        # function _thread.get_ident.
        key = (os.getpid(), _thread.get_ident)
        if key not in self._connections:
            if self._closed:
                check(native.ECLOSED)
            connection = Connection(self._url, self._options, self._credentials)
            finalizer: Any = weakref.finalize(self, connection.close_soon)
            # At the interpreter's exit, exit.py closes the connection instead, without
            # reporting a loss to the holders.
            finalizer.atexit = False
            if self._connections.setdefault(key, connection) is not connection:
                connection.close()  # another thread has opened a connection first
        return self._connections[key]

    def close(self) -> None:
        self._closed = True
        for connection in self._connections.copy().values():
            connection.close()


def count_long_holds() -> int:
    """Return how many long holds of this process others want."""
    total = 0
    for connection in open_connections.copy():
        with contextlib.suppress(Error):  # it has closed, or belongs to the parent process
            total += connection.read_stats().long_holds
    return total
