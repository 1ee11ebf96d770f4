"""Transaction: the locks that one database transaction keeps, whichever library has opened it."""

from __future__ import annotations

import contextlib
import copy
import os
import threading
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

from ._errors import LockLost
from ._footprint import Query
from ._owner import Owner

# Lets synchronous code wait for a coroutine while the event loop runs, and returns its result.
Wait = Callable[[Any], Any]


class Transaction:
    """The locks of one open transaction. A subclass finds out when it commits and ends.

    Attributes:
        loss_checks: Functions that return the known loss of a lock that the transaction relies on.
            If one of them returns a loss at the commit, the transaction is rolled back instead.
        store_checks: Functions that run before those, and ask the store whether a lock is lost.
            Each returns whether the store has replied.
        at_end: Callbacks that run after the commit or rollback, such as releases.
        after_releases: Callbacks that run after those.
        mutex: Keeps the transaction from ending while another thread adds to `at_end`.
        owners: The owner that the transaction's locks share, by connection and label.
        kept: The holds that have ended and wait for the transaction, by connection and name.
        users: The acquires in the transaction that may still be in use, by connection and name.
    """

    # Set by _keeping, which knows the `with` blocks. It returns the holds of the open blocks around
    # the caller, each with a function that tells whether the caller works for that block.
    find_blocks: ClassVar[Callable[[], dict[Any, Callable[[], bool]]]]

    def __init__(self) -> None:
        self.loss_checks: list[Callable[[], LockLost | None]] = []
        self.store_checks: list[Callable[[Wait | None], bool]] = []
        self.at_end = contextlib.ExitStack()
        self.after_releases = self.at_end.enter_context(contextlib.ExitStack())
        self.mutex = threading.RLock()
        self.is_open = True
        self.has_committed = False
        self.owners: dict[tuple[object, str], Owner] = {}
        self.kept: dict[tuple[object, str], Any] = {}
        self.users: dict[tuple[object, str], list[Any]] = {}
        self._blocks: dict[Any, bool] = {}
        self._pid = os.getpid()

    @property
    def can_commit(self) -> bool:
        """False after the transaction's end, and in a forked child."""
        return self.is_open and self._pid == os.getpid()

    def needs(self, hold: Any) -> bool:
        """Return whether the next holder could miss changes of this transaction."""
        return self.can_commit

    def hides(self, query: Query, since: float) -> bool:
        """Return whether the query would miss changes under a lock that was requested at `since`."""
        raise NotImplementedError

    def release(self, hold: Any) -> None:
        """Release a hold that has waited for the end of this transaction."""
        hold._release_after_work()

    def refuse_commit(self, error: LockLost) -> None:
        self.loss_checks.append(lambda: copy.copy(error))

    def watch_blocks_of_caller(self) -> None:
        """Refuse the commit if a `with` block around the caller loses its lock."""
        blocks = Transaction.find_blocks().items()
        if found := {hold: works_for() for hold, works_for in blocks if hold not in self._blocks}:
            open_or_lost = (each for each in self._blocks if each._losses or not each._released)
            self._blocks = {each: self._blocks[each] for each in open_or_lost} | found

    def find_loss(self) -> LockLost | None:
        watched = [hold._find_loss for hold, is_watched in self._blocks.items() if is_watched]
        return next(filter(None, (check() for check in self.loss_checks + watched)), None)

    def end(self) -> None:
        """Release the kept locks. Repeating the call does nothing."""
        with self.mutex:
            was_open, self.is_open = self.is_open, False
        if not was_open:
            return
        try:
            self.at_end.close()
        finally:
            # Break the reference cycles between the transaction and its holds.
            self.loss_checks, self.store_checks, self.kept, self.users = [], [], {}, {}
            self._blocks = {}


def check_before_commit(*parts: Transaction, wait: Wait | None = None) -> None:
    """Raise LockLost if a transaction has lost a lock. The caller must then roll back.

    Args:
        parts: The objects that describe the transaction, such as its session and its connection.
        wait: How to wait for the store. By default, the thread blocks.
    """
    for ask_store in dict.fromkeys(each for part in parts for each in part.store_checks):
        if not ask_store(wait):
            break  # do not wait for a silent store once per lock
    for part in parts:
        if error := part.find_loss():
            message = (
                f"{error}. The transaction is rolled back, because the lock had to last until its "
                "commit. If the lock does not protect the transaction's data, pass "
                "outlast_transaction=False"
            )
            error.args = (message,)
            error._has_stopped_commit = True
            raise error


def share_owner(key: tuple[object, str], owner: Owner, among: Sequence[Transaction]) -> None:
    """Let the transactions that have no owner for `key` use this one."""
    sources = [each for each in among if each.owners.get(key) == owner]
    for transaction in among:
        if key not in transaction.owners:
            transaction.owners[key] = owner
            # The store cannot keep the holders of one owner apart, so each transaction that uses
            # the owner must know them, even after the transaction in which they began has ended.
            for source in sources:
                for name, users in source.users.items():
                    known = transaction.users.setdefault(name, [])
                    known += [user for user in users if user._is_in_use and user not in known]
