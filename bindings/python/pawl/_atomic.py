"""Ties locks to a Django transaction, to check them before the commit and release them after it.

Django's on_commit() is not enough: it runs only after a successful commit, and a rollback to a
savepoint discards it. So pawl wraps commit(), rollback() and close() of the database connection
until one of them has ended the transaction.
"""

import contextlib
import copy
import functools
import sys
import threading
from collections.abc import Callable
from typing import Any

from ._errors import LockLost
from ._owner import Owner

_ATTRIBUTE = "_pawl_transaction"


class Transaction:
    """The locks of one open Django transaction. Like its connection, it belongs to one thread.

    Attributes:
        loss_checks: Functions that return the known loss of a lock that the transaction relies on.
            If one of them returns a loss at the commit, the transaction is rolled back instead.
        at_end: Callbacks that run after the commit or rollback, such as releases.
        owner: The default owner for acquire_for_transaction(). With one owner, calls whose names
            overlap re-enter instead of waiting for each other.
    """

    def __init__(self, connection: Any) -> None:
        self.loss_checks: list[Callable[[], LockLost | None]] = []
        self.at_end = contextlib.ExitStack()
        self.owner = Owner()
        self._connection = connection
        self._thread = threading.get_ident()
        self._override(_ATTRIBUTE, self)
        self._override("commit", functools.partial(self._commit, connection.commit))
        self._override("rollback", functools.partial(self._end_with, connection.rollback))
        self._override("close", functools.partial(self._end_with, connection.close))

    @property
    def is_open_on_another_thread(self) -> bool:
        """Whether the transaction is still open, and belongs to another thread than the caller's.

        The caller then uses a different database connection, and cannot see the transaction's
        uncommitted writes.
        """
        is_open = vars(self._connection).get(_ATTRIBUTE) is self
        return is_open and self._thread != threading.get_ident()

    def _override(self, name: str, value: object) -> None:
        """Set an attribute of the connection until the transaction ends."""
        attributes = vars(self._connection)
        if name in attributes:
            self.at_end.callback(attributes.update, {name: attributes[name]})
        else:
            self.at_end.callback(attributes.pop, name, None)
        attributes[name] = value

    def _commit(self, commit: Callable[[], None]) -> None:
        for find_loss in self.loss_checks:
            if error := find_loss():
                # Roll back here, because atomic() does so only if commit() raises a DatabaseError.
                self._roll_back()
                raise error
        self._end_with(commit)

    def _roll_back(self) -> None:
        try:
            self._connection.rollback()
        except Exception:
            self._connection.close()  # a disconnect makes the database roll back
            raise

    def _end_with(self, method: Callable[[], None]) -> None:
        try:
            method()
        finally:
            # Release the locks only if the transaction has really ended. Inside atomic(), Django
            # refuses a call of commit() or rollback(), and the transaction continues.
            if not self._connection.in_atomic_block or self._connection.closed_in_transaction:
                self.at_end.close()


def open_transaction(connection: Any) -> Transaction | None:
    """Return the transaction of the connection's outermost atomic(), if there is one."""
    if not connection.in_atomic_block or connection.closed_in_transaction:
        return None
    return vars(connection).get(_ATTRIBUTE) or Transaction(connection)


def open_transactions() -> list[Transaction]:
    """Return the calling thread's transactions on all databases, or [] without Django."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    # Skip unused databases because their drivers need not be installed.
    if sys.modules["django"].VERSION >= (4, 1):
        used = connections.all(initialized_only=True)
    else:
        used = [
            connections[name] for name in connections if hasattr(connections._connections, name)
        ]
    return list(filter(None, map(open_transaction, used)))


def refuse_commits(error: LockLost) -> LockLost:
    """Make the calling thread's open transactions roll back, and return `error` for raising.

    If the application catches the exception inside atomic(), Django sees no failure. It would then
    commit the work that has lost its lock. A lock that was released normally stops no commit.
    """
    if error.reason == "released":
        return error
    for transaction in open_transactions():
        transaction.loss_checks.append(lambda: copy.copy(error))
    return error
