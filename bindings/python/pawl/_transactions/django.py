"""Ties locks to a Django transaction, to check them before the commit and release them after it.

Django's on_commit() is not enough: it runs only after a successful commit, and a rollback to a
savepoint discards it. So pawl wraps commit(), rollback() and close() of the database connection
until one of them has ended the transaction.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import importlib
import os
import sys
import threading
import time
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from .._callers.task import frames_from
from . import usages
from .transaction import Key, Transaction, check_before_commit

_ATTRIBUTE = "_pawl_transaction"
# How long an async acquire waits for the thread that has called async_to_sync(), if that is busy.
_CALLER_TIMEOUT_S = 0.5


class _Level(NamedTuple):
    """The atomic() block that pawl treats as the transaction.

    Django's TestCase wraps each test in a transaction that never commits. The outermost atomic()
    inside it stands for the transaction, so that a test meets the same locks as production.
    """

    savepoint: str | None = None  # None for a real transaction
    is_of_test: bool = False  # the TestCase has opened it


class DjangoTransaction(Transaction):
    """Like its connection, it belongs to one thread."""

    def __init__(self, connection: Any, level: _Level) -> None:
        super().__init__()
        self.level = level
        # The holds of acquire_for_transaction(), by connection and name.
        self.acquired: dict[Key, Any] = {}
        self._connection = connection
        self._thread = threading.get_ident()
        self._override(_ATTRIBUTE, self)
        wrappers: dict[str, Callable[..., None]] = {"close": self._end_with}
        if level.savepoint:
            wrappers["savepoint_commit"] = self._commit_savepoint
            wrappers["savepoint_rollback"] = self._end_savepoint_with
        else:
            wrappers |= {"commit": self._commit, "rollback": self._end_with}
        for name, wrapper in wrappers.items():
            self._override(name, functools.partial(wrapper, getattr(connection, name)))

    @property
    def is_open_on_another_thread(self) -> bool:
        """Whether the transaction is still open, and belongs to another thread than the caller's.

        The caller then uses a different database connection, and cannot see the transaction's
        uncommitted writes.
        """
        return self.is_open and self._thread != threading.get_ident()

    @property
    def can_commit(self) -> bool:
        return super().can_commit and not self.level.is_of_test

    def hides(self, connection: object, database: Hashable) -> bool:
        own = self._connection
        return connection is not own.connection and database == _database_of(own)

    def _override(self, name: str, value: object) -> None:
        """Set an attribute of the connection until the transaction ends."""
        attributes = vars(self._connection)
        if name in attributes:
            self.at_end.append(functools.partial(attributes.update, {name: attributes[name]}))
        else:
            self.at_end.append(functools.partial(attributes.pop, name, None))
        attributes[name] = value

    def _commit(self, commit: Callable[[], None]) -> None:
        try:
            check_before_commit(self)
        except BaseException:
            # Roll back here, because atomic() does so only if commit() raises a DatabaseError.
            self._roll_back()
            raise
        self._end_with(commit, commits=True)

    def _roll_back(self) -> None:
        try:
            self._connection.rollback()
        except Exception:
            self._connection.close()  # a disconnect makes the database roll back
            raise

    def _end_with(self, method: Callable[[], None], commits: bool = False) -> None:
        try:
            method()
            self.has_committed |= commits
        finally:
            # Release the locks only if the transaction has really ended. Inside atomic(), Django
            # refuses a call of commit() or rollback(), and the transaction continues.
            if not self._connection.in_atomic_block or self._connection.closed_in_transaction:
                self.end()

    def _commit_savepoint(self, commit: Callable[[str], None], savepoint: str) -> None:
        if savepoint == self.level.savepoint:
            try:
                check_before_commit(self)
            except BaseException:
                self._connection.savepoint_rollback(savepoint)
                raise
        self._end_savepoint_with(commit, savepoint)

    def _end_savepoint_with(self, method: Callable[[str], None], savepoint: str) -> None:
        try:
            method(savepoint)
        finally:
            if savepoint == self.level.savepoint:
                self.end()


def _find_level(connection: Any) -> _Level:
    if "django.test" not in sys.modules or not (depth := _count_blocks_of_test(connection)):
        return _Level()
    savepoints = [None, *connection.savepoint_ids]  # one for each atomic()
    if inner := next(filter(None, savepoints[depth:]), None):
        return _Level(inner)
    return _Level(savepoints[:depth][-1], is_of_test=True)


def _count_blocks_of_test(connection: Any) -> int:
    """Return how many atomic() blocks a TestCase has opened: one for its class, and one per test."""
    blocks = getattr(connection, "atomic_blocks", ())
    if marked := sum(1 for block in blocks if getattr(block, "_from_testcase", False)):
        return marked
    # That mark is private. Without it, a TestCase is still found if it is calling this code.
    test_case = getattr(sys.modules["django.test"], "TestCase", ())
    for frame in frames_from(sys._getframe()):
        if frame.f_globals.get("__name__") == "django.test.testcases":
            if isinstance(frame.f_locals.get("self"), test_case):
                return 2
            if issubclass(frame.f_locals.get("cls", object), test_case):
                return 1
    return 0


def open_transaction(connection: Any) -> DjangoTransaction | None:
    """Return the transaction of the connection's outermost atomic(), if there is one."""
    known: DjangoTransaction | None = vars(connection).get(_ATTRIBUTE)
    # With autocommit off, the transaction continues after atomic(), until a call of commit().
    if not connection.in_atomic_block or connection.closed_in_transaction:
        return known
    level = _find_level(connection)
    return known if known and known.level == level else DjangoTransaction(connection, level)


def _database_of(connection: Any) -> Hashable:
    address = (connection.settings_dict[key] for key in ("HOST", "PORT", "NAME"))
    return usages.identify_database(connection.vendor, *address)


def _follow_statements(execute: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method of Django's cursor. Its execute_wrapper() covers only one connection."""

    @functools.wraps(execute)
    def record_and_execute(cursor: Any, /, *args: object, **kwargs: object) -> Any:
        if usages.held and (link := usages.innermost()):
            connection = cursor.db
            if link.has_entered:
                database = _database_of(connection)
                sql = str(args[0] if args else kwargs.get("sql"))
                usages.refuse_stale_query(link, sql, connection.connection, database)
            usages.record(link, open_transaction(connection), is_statement=True)
        return execute(cursor, *args, **kwargs)

    return record_and_execute


def follow_atomic() -> None:
    """Make each atomic() that begins inside a `with` block check that block's lock at the commit.

    Django has no signal for the begin of a transaction, so pawl wraps Atomic.__enter__().
    """
    module: Any = sys.modules.get("django.db.transaction")
    if not hasattr(module, "Atomic") or _ATTRIBUTE in vars(module.Atomic):
        return
    enter = module.Atomic.__enter__

    @functools.wraps(enter)
    def enter_and_watch(atomic: Any) -> Any:
        result = enter(atomic)
        try:
            if usages.innermost():
                if transaction := open_transaction(module.get_connection(atomic.using)):
                    usages.watch_blocks(transaction)
        except BaseException as error:
            atomic.__exit__(type(error), error, error.__traceback__)
            raise
        return result

    module.Atomic.__enter__ = enter_and_watch
    cursor = importlib.import_module("django.db.backends.utils").CursorWrapper
    # The methods of the driver's own cursor, such as copy(), are found through __getattr__().
    for name in ("execute", "executemany", "callproc", "__getattr__"):
        setattr(cursor, name, _follow_statements(getattr(cursor, name)))
    setattr(module.Atomic, _ATTRIBUTE, True)


def open_transactions() -> list[DjangoTransaction]:
    """Return the calling thread's transactions on all databases, or [] without Django."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    # Skip unused databases, because their drivers need not be installed.
    used = [getattr(connections._connections, name, None) for name in connections]  # noqa: SLF001
    return [found for each in used if each and (found := open_transaction(each))]


def enclosing_transactions() -> list[DjangoTransaction]:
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
    reply: concurrent.futures.Future[list[DjangoTransaction]]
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


# A forked child inherits the state of atomic(), but never commits. Record its transactions before
# the fork, so that the child can tell them from its own.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=open_transactions)
