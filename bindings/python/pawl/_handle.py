"""Handle, the public interface of an acquired lock, and current_handle()."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import cast

from . import _native as native
from ._blocks.block import Block, TransactionBlock, enclosing_blocks
from ._blocks.manager import BlockManager
from ._errors import LOSS_REASONS, LockLost, StoreError, UsageError, check, describe, loss
from ._hold import Hold
from ._options import LEASE, Duration, Name, to_text
from ._owner import Owner
from ._transactions import assertion
from ._transactions.enclosing import refuse_commits


class Handle(BlockManager["Handle"]):
    """An acquired lock. Thread-safe.

    Release it with release(), or use `with handle:` or `async with handle:`, which work like the
    same statements on a Lock. Garbage collection does not release a handle.

    Attributes:
        names: The names of the lock.
    """

    def __init__(self, hold: Hold) -> None:
        self.names = hold.names
        self._hold = hold

    @property
    def name(self) -> str:
        """The lock's name.

        For a multi-key lock, it is the first name in bytewise order, to which `token` belongs.
        """
        return to_text(native.lock_name(self._hold.pointer))

    @property
    def token(self) -> int:
        """The fencing token: a number that increases each time the lock is granted.

        A database can use it to reject the writes of an earlier holder. A re-entry has the same
        token as the outer acquire.
        """
        return int(native.lock_token(self._hold.pointer))

    def token_for(self, name: Name) -> int:
        """The fencing token of one name of a multi-key lock. Raises KeyError for other names."""
        return self._hold.token_for(name)

    @property
    def owner(self) -> Owner:
        """The identity that holds the lock.

        Pass it to Client.lock() to re-enter the lock from another task, thread or process.
        """
        return self._hold.owner

    @property
    def hold_count(self) -> int:
        """How many times the owner holds the lock: 1, plus 1 for each open re-entry."""
        return int(native.lock_hold_count(self._hold.pointer))

    @property
    def lease(self) -> float:
        """The effective lease in seconds, which the store may have rounded or capped."""
        return int(native.lock_lease_ms(self._hold.pointer)) / 1000

    @property
    def remaining(self) -> float:
        """For how many seconds the lock stays held even if every further renewal fails."""
        if self._hold.losses and self._hold.losses[0].reason != "max_hold":
            return 0
        return int(native.lock_remaining_ms(self._hold.pointer)) / 1000

    @property
    def held(self) -> bool:
        """Whether the lock is held and has not reached its maximum hold time.

        This does not contact the store, so it can still be true for a lock that was deleted there
        since the last renewal. It is false after release(), even while a transaction keeps the lock.
        """
        is_wanted = not self._hold.is_kept and not self._hold.losses
        return is_wanted and native.lock_check(self._hold.pointer) == native.OK

    def release(self) -> None:
        """Release this hold. Repeating the call does nothing.

        An exclusive lock under which a transaction of Django or SQLAlchemy has worked stays held
        until that transaction has ended, unless it was created with outlast_transaction=False.

        If the store does not confirm the release, it is retried in the background, and logged if
        that fails too.

        Raises:
            LockLost: The lock was lost, or reached its maximum hold time, before the release.
        """
        self._hold.release()

    async def release_async(self) -> None:
        """Like release(), without blocking the event loop.

        If the task is canceled, the release still continues in the background.
        """
        await self._hold.await_release(self._hold.start_release())

    def check(self) -> None:
        """Raise an exception unless the lock is held, or kept by a transaction. Sends no request.

        Raises:
            LockLost: The lock is lost or released, or its maximum hold time is reached.
            StoreError: The lock may have expired early, for example after a clock jump, and the
                store has not yet confirmed that it is still held.
        """
        self._hold.raise_if_lost()
        self._raise_unless_ok(native.lock_check(self._hold.pointer))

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
                assertion.run(cursor, sql)
        except LockLost as error:
            # A failed check alone proves no loss. A transaction whose snapshot is older than the
            # grant fails too, and its retry can succeed.
            if error.reason == "fenced" and self._hold.has_ended_in_store():
                self._hold.reject(error)
            raise

    async def assert_held_async(self, connection: object) -> None:
        """Like assert_held(), for an asynchronous connection of psycopg, asyncpg or SQLAlchemy."""
        try:
            with self._asserting() as sql:
                await assertion.run_async(connection, sql)
        except LockLost as error:
            if error.reason == "fenced" and await self._hold.has_ended_in_store_async():
                self._hold.reject(error)
            raise

    @contextlib.contextmanager
    def _asserting(self) -> Iterator[str]:
        sql = assertion.assert_sql(self._hold.pointer, self.names)
        # After the maximum hold time, the lock stays in the database for a grace period, so the SQL
        # check would pass. Raise now. Otherwise the work would commit, and only then be reported as
        # failed.
        self._hold.raise_if_lost()
        if (result := native.lock_check(self._hold.pointer)) != native.EUNCONFIRMED:
            self._raise_unless_ok(result)
        try:
            yield sql
        except Exception as error:
            if translated := assertion.translate(error, self.names):
                if isinstance(translated, LockLost):
                    refuse_commits(translated, self._hold)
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
        self._hold.raise_if_lost()
        with self._checking_afterwards():
            self._hold.connection.blocking(
                lambda: self._raise_unless_ok(native.lock_extend(self._hold.pointer, lease_ms))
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

    def _hold_for(self, is_sync_block: bool) -> Hold:
        if self._hold.has_ended:
            raise loss(native.ENOTHELD, self.names)
        if not self._hold.is_first("_entered"):
            raise UsageError(f"{describe(self.names)}: only one block can use a handle")
        return self._hold

    def _acquire(self, hold: Hold, block: Block | None) -> Handle:
        return self

    def _hold_without_enter(self) -> Hold:
        """ExitStack.push(handle) calls __exit__ without __enter__, to release the handle."""
        return self._hold

    def _raise_unless_ok(self, result: int) -> None:
        if result in LOSS_REASONS:
            raise refuse_commits(self._hold.loss_for(result), self._hold)
        check(result, self.names)


def hold_of(handle: Handle) -> Hold:
    return handle._hold  # noqa: SLF001


def current_handle() -> Handle:
    """Return the handle of the innermost `with` block or decorated function that holds a lock.

    Tasks and asyncio.to_thread() calls that were started inside it get the same handle, even after
    the lock has been released.

    Raises:
        UsageError: The caller is not inside one.
    """
    for block in enclosing_blocks():
        if not isinstance(block, TransactionBlock):
            return cast(Handle, block.handle)
    raise UsageError("current_handle() needs an enclosing `with` block or decorated function")
