"""Ties locks to a Django transaction, to check them before the commit and release them after it.

Django's on_commit() is not enough: it runs only after a successful commit, and a rollback to a
savepoint discards it. So pawl wraps commit(), rollback() and close() of the database connection
until one of them has ended the transaction.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import copy
import functools
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from ._errors import LockLost
from ._owner import Owner

_ATTRIBUTE = "_pawl_transaction"
# How long an async acquire waits for the thread that has called async_to_sync(), if that is busy.
_CALLER_TIMEOUT_S = 0.5


class Transaction:
    """The locks of one open Django transaction. Like its connection, it belongs to one thread.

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

    def __init__(self, connection: Any) -> None:
        self.loss_checks: list[Callable[[], LockLost | None]] = []
        self.store_checks: list[Callable[[], bool]] = []
        self.at_end = contextlib.ExitStack()
        self.after_releases = self.at_end.enter_context(contextlib.ExitStack())
        self.mutex = threading.RLock()
        self.is_open = True
        self.owners: dict[tuple[object, str], Owner] = {}
        self.kept: dict[tuple[object, str], Any] = {}
        self.users: dict[tuple[object, str], list[Any]] = {}
        self._pid = os.getpid()
        self._is_of_test = _is_in_test_case(connection)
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
        return self.is_open and self._thread != threading.get_ident()

    @property
    def can_commit(self) -> bool:
        """False after its end, for the transaction of a TestCase, and in a forked child."""
        return self.is_open and not self._is_of_test and self._pid == os.getpid()

    def refuse_commit(self, error: LockLost) -> None:
        self.loss_checks.append(lambda: copy.copy(error))

    def _override(self, name: str, value: object) -> None:
        """Set an attribute of the connection until the transaction ends."""
        attributes = vars(self._connection)
        if name in attributes:
            self.at_end.callback(attributes.update, {name: attributes[name]})
        else:
            self.at_end.callback(attributes.pop, name, None)
        attributes[name] = value

    def _commit(self, commit: Callable[[], None]) -> None:
        for ask_store in self.store_checks:
            if not ask_store():
                break  # do not wait for a silent store once per lock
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
                self._end()

    def _end(self) -> None:
        with self.mutex:
            self.is_open = False
        try:
            self.at_end.close()
        finally:
            # Break the reference cycles between the transaction and its holds.
            self.loss_checks, self.store_checks, self.kept, self.users = [], [], {}, {}


def _is_in_test_case(connection: Any) -> bool:
    """Return whether Django's TestCase has opened the transaction, which then never commits."""
    # Before Django 4.1, a TestCase marks no transaction, but turns this check off while it runs.
    if not getattr(sys.modules["django.db.transaction"].Atomic, "_ensure_durability", True):
        return True
    blocks = getattr(connection, "atomic_blocks", ())
    return any(getattr(block, "_from_testcase", False) for block in blocks)


def open_transaction(connection: Any) -> Transaction | None:
    """Return the transaction of the connection's outermost atomic(), if there is one."""
    # With autocommit off, the transaction continues after atomic(), until a call of commit().
    known: Transaction | None = vars(connection).get(_ATTRIBUTE)
    if known or not connection.in_atomic_block or connection.closed_in_transaction:
        return known
    return Transaction(connection)


def open_transactions() -> list[Transaction]:
    """Return the calling thread's transactions on all databases, or [] without Django."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    # Skip unused databases because their drivers need not be installed.
    if sys.modules["django"].VERSION >= (4, 1):
        used = connections.all(initialized_only=True)
    else:
        used = [getattr(connections._connections, name, None) for name in connections]
    return [found for each in used if each and (found := open_transaction(each))]


def enclosing_transactions() -> list[Transaction]:
    """Return the transactions that can still commit the caller's work."""
    if "django.db" not in sys.modules:
        return []
    transactions = open_transactions()
    if (query := _ask_sync_caller()) and query.reply.done():
        transactions += query.reply.result()
    return [transaction for transaction in transactions if transaction.can_commit]


async def find_sync_caller() -> None:
    """Give enclosing_transactions() the time to learn of the transactions around async_to_sync()."""
    if "django.db" in sys.modules and (query := _ask_sync_caller()) and not query.reply.done():
        if (timeout := query.deadline - time.monotonic()) > 0:
            await asyncio.wait([asyncio.wrap_future(query.reply)], timeout=timeout)


class _Query(NamedTuple):
    reply: concurrent.futures.Future[list[Transaction]]
    deadline: float


def _ask_sync_caller() -> _Query | None:
    """Inside async_to_sync(), ask its calling thread, once, for the transactions that it has open.

    That thread runs the queries of the async code, in the order in which they are submitted. So if
    it has not replied yet, it has not run a later query either.
    """
    loop = asyncio._get_running_loop()
    bridge: Any = getattr(sys.modules.get("asgiref.sync"), "AsyncToSync", None)
    if not loop or not bridge:
        return None
    executor = getattr(bridge.executors, "current", None) or getattr(
        bridge, "loop_thread_executors", {}
    ).get(loop)
    if executor and _ATTRIBUTE not in vars(executor):
        with contextlib.suppress(RuntimeError):  # async_to_sync() has returned
            reply = executor.submit(open_transactions)
            vars(executor)[_ATTRIBUTE] = _Query(reply, time.monotonic() + _CALLER_TIMEOUT_S)
    return getattr(executor, _ATTRIBUTE, None)


def refuse_commits(error: LockLost) -> LockLost:
    """Make the calling thread's open transactions roll back, and return `error` for raising.

    If the application catches the exception inside atomic(), Django sees no failure. It would then
    commit the work that has lost its lock. A lock that was released normally stops no commit.
    """
    if error.reason == "released":
        return error
    for transaction in enclosing_transactions():
        transaction.refuse_commit(error)
    return error


# A forked child inherits the state of atomic(), but never commits. Record its transactions before
# the fork, so that the child can tell them from its own.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=open_transactions)
