"""The holds that one transaction of Django depends on.

Django has a hook only for a successful commit, and drops it with a savepoint. So pawl wraps the
three methods of the connection that can end a transaction, until one of them has done so.
"""

import contextlib
import functools
import threading
from collections.abc import Callable
from typing import Any

from ._errors import LockLost
from ._hold import Hold, check_unreleased
from ._owner import Owner

_ATTRIBUTE = "_pawl_transaction"


class Transaction:
    """Like its connection, it belongs to one thread.

    Attributes:
        holds: If one of them is known to be lost, the commit becomes a rollback.
        at_end: Closed after the commit or rollback.
        owner: The default for locks that last until then, so that their names can overlap.
    """

    def __init__(self, connection: Any) -> None:
        self.holds: list[Hold] = []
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
        """If so, the caller has a connection of its own, and does not see this one's writes."""
        is_open = vars(self._connection).get(_ATTRIBUTE) is self
        return is_open and self._thread != threading.get_ident()

    def _override(self, name: str, value: object) -> None:
        attributes = vars(self._connection)
        if name in attributes:
            self.at_end.callback(attributes.update, {name: attributes[name]})
        else:
            self.at_end.callback(attributes.pop, name, None)
        attributes[name] = value

    def _commit(self, commit: Callable[[], None]) -> None:
        try:
            check_unreleased(self.holds)
        except LockLost:
            self._roll_back()  # atomic() does that only after a DatabaseError
            raise
        self._end_with(commit)

    def _roll_back(self) -> None:
        try:
            self._connection.rollback()
        except Exception:
            self._connection.close()  # the database then rolls back
            raise

    def _end_with(self, method: Callable[[], None]) -> None:
        try:
            method()
        finally:
            # Inside atomic(), Django refuses a commit or rollback, and the transaction goes on.
            if not self._connection.in_atomic_block or self._connection.closed_in_transaction:
                self.at_end.close()


def open_transaction(connection: Any) -> Transaction | None:
    """Return the transaction of the connection's outermost atomic(), if there is one."""
    if not connection.in_atomic_block or connection.closed_in_transaction:
        return None
    return vars(connection).get(_ATTRIBUTE) or Transaction(connection)
