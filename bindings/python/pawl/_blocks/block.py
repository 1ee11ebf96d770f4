"""Block, one execution of a `with` statement on a lock, and the blocks that enclose the caller."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import sys
import weakref
from collections.abc import Callable, Coroutine, Hashable, Iterator, Sequence
from types import FrameType
from typing import Any, TypeVar

from .._callers import awaiting
from .._callers.task import current_task, task_key
from .._connection.waiters import call_in_loop
from .._errors import LockLost
from .._hold import Hold
from .._transactions.django import DjangoTransaction
from .._transactions.transaction import keys_of
from .._web.frameworks import scope_for
from .._web.request import RequestScope

_Handle = TypeVar("_Handle")

innermost: contextvars.ContextVar[Block | None] = contextvars.ContextVar("block", default=None)


def enclosing_blocks() -> Iterator[Block]:
    """Yield the `with` blocks of locks that enclose the caller, innermost first.

    A task or thread that has inherited the context of a block still gets that block after it has
    ended.
    """
    block = innermost.get()
    while block:
        if block.is_open or not block.belongs_to_caller():
            yield block
        block = block.outer


def blocks_with_names(hold: Hold) -> list[Block]:
    """Return the enclosing blocks whose unreleased locks share a name with `hold`, innermost first.

    A recursive function can enter the same lock hundreds of times. Of such equal blocks, the result
    may have only the innermost and the outermost, so that its cost does not grow with the depth.
    """
    found = []
    for block in enclosing_blocks():
        if block.hold.shares_a_name_with(hold):
            found.append(block)
            if (rest := block.outer_blocks_for(hold)) is not None:
                return found + rest
    return found


class Block:
    """One execution of a `with` statement on a lock, and the hold that it must release."""

    # Set before the acquire starts, so that abandon() can clean up after an interruption at any
    # point.
    hold: Hold
    handle: object  # the result of __enter__
    outer: Block | None = None
    # The task_key() of the task that began the block. The task itself would refer, through its
    # context, to the block that started it, so tasks that start each other would never be freed.
    holder_key: object = None
    # While an `async with` block is open, the task that a loss cancels.
    _task_to_cancel: asyncio.Task[Any] | None = None
    # The web request to which the lock is scoped, if it must outlast the block.
    request_scope: RequestScope | None = None
    # How many cancellations of the task were pending when the block began.
    _earlier_cancels = 0
    # True once this block has canceled its task because the lock was lost.
    _has_canceled = False
    # While the block is open, the frame of the generator that it is in. See manager.py.
    generator: FrameType | None = None
    # While the block is open, the enclosing blocks that share a name with it, without repeats.
    _related: Sequence[Block] = ()

    def __init__(self, manager: object) -> None:
        # The Lock or Handle whose __enter__ may take this block. None if that is not known.
        self.manager = manager
        self.is_open = False
        # The calls in other threads that have re-entered this block's lock, oldest first.
        self.loans: dict[Any, None] = {}

    def holder(self) -> object:
        """Return the current_task() that began this block, or None if it no longer exists."""
        return self.holder_key() if isinstance(self.holder_key, weakref.ref) else self.holder_key

    def belongs_to_caller(self) -> bool:
        """Return whether the running task or thread began this block."""
        return self.holder_key == task_key(current_task())

    def _is_served_by_caller(self) -> bool:
        """Return whether the caller has begun the block, or the block's holder waits for it."""
        return self.belongs_to_caller() or awaiting.is_awaited_by(self.holder())

    def begin(self) -> None:
        self.request_scope = scope_for(self.hold)
        if self.request_scope:
            self.request_scope.check_at_commit(self.hold)
        self.enclose_caller()

    def enclose_caller(self) -> None:
        """Make this the caller's innermost block, so that nested acquires re-enter its lock."""
        self.holder_key = task_key(current_task())
        if innermost.get():
            self.outer = next(enclosing_blocks(), None)
            self._related = self._without_repeats(blocks_with_names(self.hold))
        self.is_open = True
        innermost.set(self)
        if usage := self.hold.usage:
            usage.enclose_caller(self._is_served_by_caller)

    def _without_repeats(self, outer: list[Block]) -> list[Block]:
        """Keep only the innermost and the outermost of this task's blocks of each kind.

        Blocks of one kind have the same grant, so a check of the innermost finds the loss of any.
        The outermost stays because a loss may have been reported to it before the others began.
        """
        if len(outer) < 2:
            return outer
        kinds = [
            (each.kind() if each.holder_key == self.holder_key else each, each)
            for each in (self, *outer)
        ]
        ends = {*dict(kinds).values(), *dict(reversed(kinds)).values()}
        return [each for each in outer if each in ends]

    def kind(self) -> Hashable:
        """Return a value that is equal for two blocks if a nested acquire treats them alike."""
        hold = self.hold
        return type(self), self.request_scope, hold.settings.reentrant, hold.identify_grant()

    def outer_blocks_for(self, hold: Hold) -> list[Block] | None:
        """Return the rest of blocks_with_names(hold), or None if this block does not know it."""
        if not (self.is_open and self.belongs_to_caller()):
            return None
        if not set(hold.names) <= set(self.hold.names):
            return None
        # A block that has ended early can no longer stand for the others of its kind.
        if any(not each.is_open or each.hold.is_released for each in self._related):
            return None
        return [each for each in self._related if each.hold.shares_a_name_with(hold)]

    def cancel_on_loss(self) -> None:
        if isinstance(task := current_task(), asyncio.Task):
            self._task_to_cancel = task
            if sys.version_info >= (3, 11):
                self._earlier_cancels = task.cancelling()
        self.hold.watch(functools.partial(call_in_loop, asyncio.get_running_loop(), self._cancel))

    def _cancel(self) -> None:
        if self.is_open and not self._has_canceled and (task := self._task_to_cancel):
            self._has_canceled = task.cancel()

    def _withdraw_cancel(self) -> bool:
        """Undo this block's cancellation of the task. Return whether it was the only one.

        If so, the CancelledError came from the lost lock, and can be replaced by LockLost. Python
        3.10 cannot detect another cancellation that arrives at the same time.
        """
        task, self._task_to_cancel = self._task_to_cancel, None
        if sys.version_info >= (3, 11) and task and self._has_canceled:
            return task.uncancel() <= self._earlier_cancels
        return self._has_canceled

    def _end(self) -> None:
        self.is_open, self._related, self.loans, self.generator = False, (), {}, None
        if innermost.get() is self:
            innermost.set(self.outer)
        # Forget the outer blocks that are over. If each block begins before the previous one ends,
        # the list would grow without end. The block of a scoped lock is not over: it marks
        # the tasks that were started under it as background work, which must not re-enter it.
        while self.outer and not self.outer.is_open and self.outer.hold.is_released:
            self.outer = self.outer.outer
        if self.hold.reentered:
            self.hold.forget_released_outer()

    def leave(self, error: BaseException | None) -> None:
        self._end()
        try:
            # If a generator is being closed, release in the background. The garbage collector can
            # close it on any thread or greenlet, which must not block on the store.
            if isinstance(error, GeneratorExit):
                self.hold.abandon_unless_kept()
            elif not (self.request_scope and self.request_scope.take(self.hold)):
                self.hold.release()
        except LockLost:
            if error is None:
                raise

    def leave_async(self, error: BaseException | None) -> Coroutine[Any, Any, None]:
        """End an `async with` block, and return a coroutine that waits for the release.

        The release starts here, not in the coroutine. An exception from a signal handler could keep
        the coroutine from ever running, and the lock would leak.
        """
        self._end()
        released = None
        # A coroutine that is being closed must not await anything, so release in the background.
        if isinstance(error, GeneratorExit):
            self.hold.abandon_unless_kept()
        elif not (self.request_scope and self.request_scope.take(self.hold)):
            released = self.hold.start_release()
        canceled_by_loss = self._withdraw_cancel() and isinstance(error, asyncio.CancelledError)

        async def finish() -> None:
            try:
                await self.hold.await_release(released)
            except LockLost as lost:
                if error is None or canceled_by_loss:
                    raise lost from error

        return finish()

    def forget_manager(self, _: object = None) -> None:
        """Keep a later __enter__ from taking this block, whose exit function no longer exists."""
        self.manager = None

    def abandon(self, _: object = None) -> None:
        """End the block, and release its lock in the background. Repeating the call is safe."""
        self.is_open, self.manager, self._related, self.generator = False, None, (), None
        if hasattr(self, "hold") and not self.hold.is_kept:
            self.hold.abandon()


class TransactionBlock(Block):
    """A block that lasts from acquire_for_transaction() to the end of the Django transaction.

    Later acquires re-enter its lock, as they would inside a `with` statement.
    """

    def __init__(self, transaction: DjangoTransaction, hold: Hold) -> None:
        super().__init__(None)
        self.transaction, self.hold = transaction, hold

    def acquire(self, acquire: Callable[[Hold, Block], _Handle]) -> _Handle:
        try:
            handle = acquire(self.hold, self)
            self.transaction.loss_checks.append(self.hold.find_loss)
            self.transaction.at_end.append(self.end)
            self.transaction.acquired.update(dict.fromkeys(keys_of(self.hold), self.hold))
            # Do not add an enclosing block if the transaction already has one for these names.
            # Otherwise a loop that locks the same name would slow every later acquire.
            if not any(map(self._is_covered_by, enclosing_blocks())):
                self.enclose_caller()
            return handle
        except BaseException:
            self.abandon()
            raise

    def _is_covered_by(self, outer: Block) -> bool:
        is_reentered = isinstance(outer, TransactionBlock) and outer.hold in self.hold.reentered
        return is_reentered and set(self.hold.names) <= set(outer.hold.names)

    def end(self) -> None:
        self._end()
        if not self.hold.is_kept:
            self.hold.release_after_work(self.transaction.has_committed)
