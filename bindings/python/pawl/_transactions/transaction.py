"""Transaction: the locks that one database transaction keeps, whichever library has opened it.

libpawl keeps, lends, confirms and releases those locks. A subclass reports the commit and the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import functools
import os
import threading
from collections.abc import Callable, Hashable
from typing import Any

from .. import _native as native
from .._connection.waiters import TaskWaiter
from .._errors import LockLost, add_hint, check, mark_stopped_commit

# Lets synchronous code wait for a coroutine while the event loop runs, and returns its result.
Wait = Callable[[Any], Any]
Key = tuple[object, str]  # a client's connection, and a lock name

# The open transactions of this process that keep each name.
transactions_by_name: dict[Key, tuple[Transaction, ...]] = {}
# The RequestScope that pawl's middleware has begun, if any.
current_request: contextvars.ContextVar[Any] = contextvars.ContextVar("request", default=None)
_mutex = threading.RLock()  # the garbage collector can end a transaction inside any method


def keys_of(hold: Any) -> list[Key]:
    return [(hold.connection, name) for name in hold.names]


def transactions_with(keys: list[Key]) -> set[Transaction]:
    """Return the open transactions that keep one of these names."""
    return {each for key in keys for each in transactions_by_name.get(key, ())}


class Transaction:
    """The locks of one open transaction.

    Attributes:
        holds: The holds whose release waits for the transaction.
        used_names: The kept names under which it has run a statement, or recorded a change.
        loss_checks: Functions that return the known loss of a lock that the transaction relies on.
            If one of them returns a loss at the commit, the transaction is rolled back instead.
        at_end: Callbacks that run after the releases, the newest first.
    """

    is_open = True
    has_committed = False

    def __init__(self) -> None:
        self.holds: list[Any] = []
        self.used_names: set[Key] = set()
        self._hold_of: dict[Key, Any] = {}
        self.loss_checks: list[Callable[[], LockLost | None]] = []
        self.at_end: list[Callable[[], object]] = []
        self.watched: dict[Any, bool] = {}  # see usages.watch_blocks()
        self._pointers: dict[Any, native.TransactionPointer] = {}
        self._pid = os.getpid()

    @property
    def can_commit(self) -> bool:
        """False after the transaction's end, and in a forked child."""
        return self.is_open and self._pid == os.getpid()

    @property
    def responsible(self) -> Transaction | None:
        """The transaction that must keep a lock under which this one was used, if any must."""
        return self if self.can_commit else None

    def hides(self, connection: object, database: Hashable) -> bool:
        """Return whether a query through this driver connection would miss uncommitted changes."""
        return False

    def pointer_for(self, connection: Any) -> native.TransactionPointer:
        """Return libpawl's transaction for one client. It is NULL if that client is closed."""
        if (pointer := self._pointers.get(connection)) is None:
            pointer = native.TransactionPointer()
            if (result := connection.call(native.transaction_new, pointer)) != native.ECLOSED:
                check(result)
            pointer = self._pointers.setdefault(connection, pointer)
        return pointer

    def keep(self, hold: Any, flags: int = 0) -> bool:
        """Delay the release of a hold. Return False if this transaction does not need it."""
        with _mutex:
            if not self.is_open:
                return False
            result = native.transaction_keep(self.pointer_for(hold.connection), hold.pointer, flags)
            if result != native.OK:
                # The application may catch this error, and must not commit without the lock.
                if result < 0 and result != native.ENOTHELD:
                    self.loss_checks.append(functools.partial(hold.loss_for, native.ENOTHELD))
                    check(result, hold.names)
                return False
            self.holds.append(hold)
            hold.kept_by.add(self)
            for key in keys_of(hold):
                self._hold_of[key] = hold
                if self not in (known := transactions_by_name.get(key, ())):
                    transactions_by_name[key] = (*known, self)
        return True

    def check_entry(self, hold: Any) -> None:
        """Raise LockLost if a kept lock is lost that the hold has entered."""
        for key in keys_of(hold):
            if kept := self._hold_of.get(key):
                kept.check_reentry()

    def refuse_commit(self, error: LockLost) -> None:
        self.loss_checks.append(lambda: copy.copy(error))

    def find_loss(self) -> LockLost | None:
        holds = [*self.holds, *(hold for hold, counts in self.watched.items() if counts)]
        checks = [*self.loss_checks, *(hold.find_loss for hold in holds)]
        return next(filter(None, (find() for find in checks)), None)

    def confirm(self, wait: Wait | None) -> None:
        """Check the kept locks in the store. The release would find a loss only after the commit."""
        for connection, pointer in self._pointers.copy().items() if self.holds else ():
            if wait:
                wait(_start(connection, native.transaction_confirm_async, pointer))
            else:
                connection.blocking(functools.partial(native.transaction_confirm, pointer))

    def release(self, may_wait: bool = True) -> list[asyncio.Future[None]]:
        """Release the kept locks. In an event loop, return futures that nobody needs to await."""
        with _mutex:
            pointers, holds = self._pointers, self.holds
            keys, self._hold_of = self._hold_of, {}
            self._pointers, self.holds, self.used_names = {}, [], set()
            for key in keys:
                keeping = transactions_by_name.pop(key)
                if rest := tuple(each for each in keeping if each is not self):
                    transactions_by_name[key] = rest
        futures = []
        for connection, pointer in pointers.items():
            if not (own := [hold for hold in holds if hold.connection is connection]):
                continue
            if may_wait and asyncio._get_running_loop():
                futures.append(_start(connection, native.transaction_end_async, pointer))
                futures[-1].add_done_callback(functools.partial(self._report_release, own))
                continue
            try:
                if may_wait:
                    connection.blocking(functools.partial(native.transaction_end, pointer))
            finally:
                native.transaction_end_async.quick(pointer, native.NO_CALLBACK, None)
                self._report_release(own)
        return futures

    def _report_release(self, holds: list[Any], _: object = None) -> None:
        for hold in holds:
            hold.leave(self)

    def end(self, may_wait: bool = True) -> list[asyncio.Future[None]]:
        """Like release(), and then run the callbacks. Repeating the call does nothing."""
        with _mutex:
            was_open, self.is_open = self.can_commit, False
        if not was_open:  # a forked child must not release the locks of its parent
            return []
        with contextlib.ExitStack() as cleanup:
            for callback in self.at_end:
                cleanup.callback(callback)
            # Break the reference cycles between the transaction and its holds.
            self.at_end, self.loss_checks, self.watched = [], [], {}
            releases = self.release(may_wait)
        return releases


def _start(
    connection: Any, function: native.AsyncFunction, pointer: native.TransactionPointer
) -> asyncio.Future[None]:
    waiter = TaskWaiter()
    connection.start_for_lock(function, pointer, lambda *_: None, waiter)
    return waiter.as_future()


def check_before_commit(*parts: Transaction, wait: Wait | None = None) -> None:
    """Raise LockLost if a transaction has lost a lock. The caller must then roll back.

    Args:
        parts: The objects that describe the transaction, such as its session and its connection.
        wait: How to wait for the store. By default, the thread blocks.
    """
    for part in parts:
        part.confirm(wait)
    for part in parts:
        if error := part.find_loss():
            add_hint(
                error,
                "The transaction is rolled back, because the lock had to last until its commit. If "
                "the lock does not protect the transaction's data, pass outlast_transaction=False",
            )
            mark_stopped_commit(error)
            raise error


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_mutex.acquire,
        after_in_parent=_mutex.release,
        after_in_child=_mutex._at_fork_reinit,  # type: ignore[attr-defined]  # noqa: SLF001
    )
