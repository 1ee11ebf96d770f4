"""Handle, the public interface of an acquired lock, and current_handle()."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import weakref
from collections.abc import Iterator
from typing import cast

from . import _native as native
from . import _assertion, _request
from ._block import Block, BlockManager, TransactionBlock, enclosing_blocks
from ._collector import request_collection
from ._enclosing import refuse_commits
from ._errors import LOSS_REASONS, LockLost, StoreError, UsageError, check, describe, loss
from ._hold import Hold
from ._names import to_text
from ._options import LEASE, Duration


class Handle(Hold, BlockManager["Handle"]):
    """An acquired lock. Thread-safe.

    Release it with release(), or use `with handle:` or `async with handle:`, which work like the
    same statements on a Lock. Garbage collection does not release a handle.

    Attributes:
        names: The names of the lock.
    """

    @property
    def name(self) -> str:
        """The lock's name.

        For a multi-key lock, it is the first name in bytewise order, to which `token` belongs.
        """
        return to_text(native.lock_name(self._pointer))

    @property
    def token(self) -> int:
        """The fencing token: a number that increases each time the lock is granted.

        A database can use it to reject the writes of an earlier holder. A re-entry has the same
        token as the outer acquire.
        """
        return int(native.lock_token(self._pointer))

    @property
    def hold_count(self) -> int:
        """How many times the owner holds the lock: 1, plus 1 for each open re-entry."""
        return int(native.lock_hold_count(self._pointer))

    @property
    def lease(self) -> float:
        """The effective lease in seconds, which the store may have rounded or capped."""
        return int(native.lock_lease_ms(self._pointer)) / 1000

    @property
    def remaining(self) -> float:
        """For how many seconds the lock stays held even if every further renewal fails."""
        if self._losses and self._losses[0].reason != "max_hold":
            return 0
        return int(native.lock_remaining_ms(self._pointer)) / 1000

    @property
    def held(self) -> bool:
        """Whether the lock is held and has not reached its maximum hold time.

        This does not contact the store, so it can still be true for a lock that was deleted there
        since the last renewal. It is false after release(), even while a transaction keeps the lock.
        """
        is_wanted = not self._is_kept and not self._losses
        return is_wanted and native.lock_check(self._pointer) == native.OK

    def check(self) -> None:
        """Raise an exception unless the lock is held, or kept by a transaction. Sends no request.

        Raises:
            LockLost: The lock is lost or released, or its maximum hold time is reached.
            StoreError: The lock may have expired early, for example after a clock jump, and the
                store has not yet confirmed that it is still held.
        """
        self._raise_if_lost()
        self._raise_unless_ok(native.lock_check(self._pointer))

    def assert_held(self, cursor: object) -> None:
        """Check inside a PostgreSQL transaction that the lock is still held.

        The lock must be stored in the same database. With another store or database, use Fence. If
        the check succeeds, nobody else can get the lock until the transaction ends, even if this
        process is paused.

        Call it at any point before the commit, and again after a rollback to an earlier savepoint.
        It covers every name of the lock. Other database errors, such as SQLSTATE 40001, pass
        through.

        Args:
            cursor: A cursor of psycopg or Django, or a Connection of SQLAlchemy.

        Raises:
            LockLost: The lock is lost or has reached its maximum hold time. Roll back. If the
                transaction's snapshot is merely older than the grant, the handle stays valid for a
                new transaction.
            UsageError: There is no open transaction, or its database is not the lock's store.
        """
        try:
            with self._asserting() as sql:
                _assertion.run(cursor, sql)
        except LockLost as error:
            # A failed check alone proves no loss. A transaction whose snapshot is older than the
            # grant fails too, and its retry can succeed.
            if error.reason == "fenced":
                if self._connection.blocking(self._has_ended_in_store):
                    self._reject(error)
            raise

    async def assert_held_async(self, connection: object) -> None:
        """Like assert_held(), for an asynchronous connection of psycopg, asyncpg or SQLAlchemy."""
        try:
            with self._asserting() as sql:
                await _assertion.run_async(connection, sql)
        except LockLost as error:
            if error.reason == "fenced":
                if await self._has_ended_in_store_async():
                    self._reject(error)
            raise

    @contextlib.contextmanager
    def _asserting(self) -> Iterator[str]:
        sql = _assertion.assert_sql(self._pointer, self.names)
        # After the maximum hold time, the lock stays in the database for a grace period, so the SQL
        # check would pass. Raise now. Otherwise the work would commit, and only then be reported as
        # failed.
        self._raise_if_lost()
        if (result := native.lock_check(self._pointer)) != native.EUNCONFIRMED:
            self._raise_unless_ok(result)
        try:
            yield sql
        except Exception as error:
            if translated := _assertion.translate(error, self.names):
                if isinstance(translated, LockLost):
                    refuse_commits(translated, self)
                raise translated from error
            raise

    def extend(self, lease: Duration) -> None:
        """Make the lock last at least this long from now, but not beyond its maximum hold time.

        Raises:
            LockLost: As for check(), also if that happened during this call.
            StoreError: The request failed, or check() raises it too. `remaining` tells for how
                long the lock is still held.
        """
        lease_ms = LEASE.to_ms(lease)
        self._raise_if_lost()
        with self._checking_afterwards():
            self._connection.blocking(
                lambda: self._raise_unless_ok(native.lock_extend(self._pointer, lease_ms))
            )

    async def extend_async(self, lease: Duration) -> None:
        """Like extend(), without blocking the event loop."""
        with self._checking_afterwards():
            await asyncio.to_thread(self.extend, lease)

    @contextlib.contextmanager
    def _checking_afterwards(self) -> Iterator[None]:
        """Report a loss in place of a success or a StoreError, which both imply a held lock.

        The lock can end while a result from another thread waits for a blocked event loop. A loss
        that the other thread raised is checked again, to stop this thread's transactions.
        """
        try:
            yield
        except (LockLost, StoreError):
            self.check()
            raise
        self.check()

    def __repr__(self) -> str:
        state = "held" if self.held else "not held"
        return f"<pawl.Handle of {describe(self.names)}, token {self.token}, {state}>"

    def _acquire_for(self, block: Block) -> Handle:
        if self._has_ended:
            raise loss(native.ENOTHELD, self.names)
        if not self._is_first("_entered"):
            raise UsageError(f"{describe(self.names)}: only one block can use a handle")
        block.hold = self
        return self

    def _block_without_enter(self) -> Block:
        """Return a block that lets __exit__ release this handle without a call of __enter__.

        ExitStack.push(handle) uses a handle that way.
        """
        block = Block(self)
        block.hold = self
        return block

    def _end_acquire(self) -> None:
        super()._end_acquire()
        if request := _request.current.get():
            request.add(self)

    def _on_long_hold(self) -> None:
        """Drop pawl's own reference, so that a finalizer runs if the program has none either."""
        if not self._is_first("_long_hold_seen"):  # the event can repeat
            return
        self.__class__, connection = _WatchedHandle, self._connection
        needed = self._pointer, self._settings.connector
        connection.weak_handles[self._id] = weakref.ref(self), needed
        if not connection.handles.pop(self._id, None):  # it was released meanwhile
            connection.forget(self._id)
        request_collection()

    def _detach(self) -> str:
        """Give up the handle without releasing its lock. Return the text for release_detached().

        This frees the native lock, so no other thread may be using the handle.
        """
        text = ctypes.create_string_buffer(native.DETACHED_SIZE)
        address, self._pointer.value = self._pointer.value, None
        try:
            if result := native.lock_detach(address, text, len(text)):
                self._pointer.value = address
                check(result, self.names)
        finally:
            self._abandon()
        return text.value.decode()

    def _raise_unless_ok(self, result: int) -> None:
        if result in LOSS_REASONS:
            raise refuse_commits(self._loss(result), self)
        check(result, self.names)


class _WatchedHandle(Handle):
    """Other handles have no finalizer, which would swallow the exception of a signal handler."""

    def __del__(self) -> None:
        # After `if lock.try_acquire(): work()`, the work still needs the grace period and on_lost.
        if self._connection.weak_handles.pop(self._id, None) is not None:
            self._connection.handles[self._id] = self
            native.lock_set_short_hold(self._pointer, 1)


def current_handle() -> Handle:
    """Return the handle of the innermost `with` block or decorated function that holds a lock.

    Tasks and asyncio.to_thread() calls that were started inside it get the same handle, even after
    the lock has been released.

    Raises:
        UsageError: The caller is not inside one.
    """
    for block in enclosing_blocks():
        if not isinstance(block, TransactionBlock):
            return cast(Handle, block.hold)
    raise UsageError("current_handle() needs an enclosing `with` block or decorated function")
