"""Handle: what an application can do with a hold."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
from collections.abc import Iterator
from typing import cast

from . import _native as native
from . import _request, _transaction
from ._block import Block, BlockManager, TransactionBlock, enclosing_blocks
from ._errors import LOSS_REASONS, UsageError, check, describe, loss
from ._hold import Hold
from ._names import to_text
from ._options import LEASE, Duration


class Handle(Hold, BlockManager["Handle"]):
    """One hold on a lock. Thread-safe.

    `with handle:` and `async with handle:` work like the same statements on a Lock. Garbage
    collection does not release a handle.

    Attributes:
        names: The names of the lock.
    """

    @property
    def name(self) -> str:
        """The lock's name. For a multi-key lock, the first in bytewise order, as for `token`."""
        return to_text(native.lock_name(self._pointer))

    @property
    def token(self) -> int:
        """The fencing token. Every new grant has a larger one; re-entry keeps it."""
        return int(native.lock_token(self._pointer))

    @property
    def hold_count(self) -> int:
        """How many times the owner holds the lock."""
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
        """Whether the work may continue right now. Does not contact the store."""
        return not self._losses and native.lock_check(self._pointer) == native.OK

    def check(self) -> None:
        """Raise an exception unless the work may continue. Does not contact the store.

        Raises:
            LockLost: The lock is lost or released, or its maximum hold time is reached.
            StoreError: The lock may have ended early, as in a clock jump, and is being confirmed.
        """
        self._raise_if_lost()
        self._raise_unless_ok(native.lock_check(self._pointer))

    def assert_held(self, cursor: object) -> None:
        """Make a transaction check a lock that is stored in the same PostgreSQL database.

        If the check passes, the lock passes to nobody else until the transaction ends, even if this
        process is paused. Call it at any point before the commit, and again after a rollback to an
        earlier savepoint. It covers every name of the lock. Other errors of the database, such as
        SQLSTATE 40001, pass through. With another store or database, use Fence.

        Args:
            cursor: A cursor of psycopg or Django, or a Connection of SQLAlchemy.

        Raises:
            LockLost: The work must stop. Roll back.
            UsageError: There is no open transaction, or its database is not the lock's store.
        """
        with self._asserting() as sql:
            _transaction.run(cursor, sql)

    async def assert_held_async(self, connection: object) -> None:
        """Like assert_held(), for an asynchronous connection of psycopg, asyncpg or SQLAlchemy."""
        with self._asserting() as sql:
            await _transaction.run_async(connection, sql)

    @contextlib.contextmanager
    def _asserting(self) -> Iterator[str]:
        sql = _transaction.assert_sql(self._pointer, self.names)
        # After the maximum hold time, the grant still exists for a while. The work must fail now,
        # not after its commit.
        self._raise_if_lost()
        if (result := native.lock_check(self._pointer)) != native.EUNCONFIRMED:
            self._raise_unless_ok(result)
        try:
            yield sql
        except Exception as error:
            if translated := _transaction.translate(error, self.names):
                raise translated from error
            raise

    def extend(self, lease: Duration) -> None:
        """Make the lock last at least this long from now, but not beyond its maximum hold time.

        Raises:
            LockLost: As for check().
            StoreError: The request failed. The previous lease is still valid.
        """
        lease_ms = LEASE.to_ms(lease)
        self._raise_if_lost()
        self._connection.blocking(
            lambda: self._raise_unless_ok(native.lock_extend(self._pointer, lease_ms))
        )

    async def extend_async(self, lease: Duration) -> None:
        """Like extend(), without blocking the event loop."""
        await asyncio.to_thread(self.extend, lease)

    def __repr__(self) -> str:
        state = "held" if self.held else "not held"
        return f"<pawl.Handle of {describe(self.names)}, token {self.token}, {state}>"

    def _acquire_for(self, block: Block) -> Handle:
        if self._released:
            raise loss(native.ENOTHELD, self.names)
        if not self._is_first("_entered"):
            raise UsageError(f"{describe(self.names)}: only one block can use a handle")
        block.hold = self
        return self

    def _block_without_enter(self) -> Block:
        """For ExitStack.push(handle)."""
        block = Block(self)
        block.hold = self
        return block

    def _end_acquire(self) -> None:
        super()._end_acquire()
        if request := _request.current.get():
            request.add(self)

    def _detach(self) -> str:
        """Only for a handle that no other thread knows, because this frees the pointer."""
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
            raise self._loss(result)
        check(result, self.names)


def current_handle() -> Handle:
    """Return the handle of the innermost `with` block or decorated function.

    Tasks and asyncio.to_thread() calls that were started there get that handle too, even after its
    release.

    Raises:
        UsageError: The caller is not inside one.
    """
    for block in enclosing_blocks():
        if not isinstance(block, TransactionBlock):
            return cast(Handle, block.hold)
    raise UsageError("current_handle() needs an enclosing `with` block or decorated function")
