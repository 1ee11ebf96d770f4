"""Closes the clients that are still open when the interpreter exits."""

import atexit
from typing import Any

# How long the interpreter's exit waits for a client to close. Without a limit, a stuck credentials
# callback or log handler would hang the exit.
_TIMEOUT_S = 5
open_connections: set[Any] = set()


class _CloseAtExit:
    """Closes all clients after every atexit hook has run, so that any hook can still use locks.

    atexit runs the newest hook first, so pawl cannot register the last one. But atexit drops its
    references to the hooks only after it has run them all, and before the interpreter stops other
    threads. Closing any later is unsafe, because libpawl's threads call back into Python.
    """

    _is_due = False  # stays false if the hooks are only cleared, as in a child of multiprocessing

    def __call__(self) -> None:
        self._is_due = True

    def __del__(self) -> None:
        if self._is_due:
            for connection in open_connections.copy():
                connection.close(exit_timeout_s=_TIMEOUT_S)


atexit.register(_CloseAtExit())
