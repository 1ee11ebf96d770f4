"""`with` and `async with`: which hold a block owns, and which blocks enclose the caller.

Threads and tasks can share one Lock, so __exit__ must know which block is ending. The calling
thread does not identify the block: FastAPI, for example, leaves a block on another thread. But a
`with` statement looks up __exit__ just before it calls __enter__, and so does ExitStack. __exit__
is therefore a descriptor. Each lookup returns a function for a new Block, which __enter__ claims.

This also covers a signal whose handler raises before the first line of __exit__. The statement then
drops the function, and a weak reference to that function releases the hold.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _native as native
from ._connection import call_in_loop
from ._errors import LockLost, UsageError
from ._frameworks import check_before_commit, refuse_in_sync_dependency, scope_that_keeps
from ._hold import Hold, logging_late_loss
from ._request import RequestScope

_Handle = TypeVar("_Handle", bound=Hold)

innermost: contextvars.ContextVar[Block | None] = contextvars.ContextVar("block", default=None)
_last_lookup = threading.local()


def current_task() -> object:
    """The running asyncio task, or else the id of the running thread or greenlet."""
    loop = asyncio._get_running_loop()  # exported; avoids the cost of an exception without a loop
    return (loop and asyncio.current_task(loop)) or threading.get_ident()


def enclosing_blocks() -> Iterator[Block]:
    """Innermost first. A task or thread that has outlived its creator's block still sees it."""
    block, task = innermost.get(), current_task()
    while block:
        if block.is_open or block.task != task:
            yield block
        block = block.outer


class Block:
    """One execution of a `with` statement."""

    hold: Hold  # set before anything is acquired
    task: object
    outer: Block | None
    _request_scope: RequestScope | None = None  # takes over the hold when the block ends
    _earlier_cancels = 0
    _has_canceled = False

    def __init__(self, manager: BlockManager[Any] | None) -> None:
        self.manager = manager  # the object that may claim this block
        self.is_open = False

    def begin(self) -> None:
        self._request_scope = scope_that_keeps(self.hold)
        if self._request_scope:
            check_before_commit(self.hold, self._request_scope)
        self.enclose_caller()

    def enclose_caller(self) -> None:
        self.task = current_task()
        self.outer = innermost.get() and next(enclosing_blocks(), None)
        self.is_open = True
        innermost.set(self)

    def cancel_on_loss(self) -> None:
        if sys.version_info >= (3, 11) and isinstance(self.task, asyncio.Task):
            self._earlier_cancels = self.task.cancelling()
        self.hold._watch(functools.partial(call_in_loop, asyncio.get_running_loop(), self._cancel))

    def _cancel(self) -> None:
        if self.is_open and not self._has_canceled and isinstance(self.task, asyncio.Task):
            self._has_canceled = self.task.cancel()

    def _withdraw_cancel(self) -> bool:
        """Return whether this block, and nobody else, has canceled the task.

        Python 3.10 cannot detect another cancellation that arrives at the same time.
        """
        if sys.version_info >= (3, 11) and self._has_canceled:
            assert isinstance(self.task, asyncio.Task)
            return self.task.uncancel() <= self._earlier_cancels
        return self._has_canceled

    def _end(self) -> None:
        self.is_open = False
        if innermost.get() is self:
            innermost.set(self.outer)

    def leave(self, error: BaseException | None) -> None:
        self._end()
        try:
            # The garbage collector closes generators on any thread or greenlet, which must not wait.
            if isinstance(error, GeneratorExit):
                self.hold._abandon()
            elif not (self._request_scope and self._request_scope.keep(self.hold)):
                self.hold.release()
        except LockLost:
            if error is None:
                raise

    def leave_async(self, error: BaseException | None) -> Coroutine[Any, Any, None]:
        """Starts the release at once, because a signal can keep the coroutine from running."""
        self._end()
        released = None
        if isinstance(error, GeneratorExit):  # a coroutine that is being closed must not suspend
            self.hold._abandon()
        elif not (self._request_scope and self._request_scope.keep(self.hold)):
            released = self.hold._start_release()
        canceled_by_loss = self._withdraw_cancel() and isinstance(error, asyncio.CancelledError)

        async def finish() -> None:
            try:
                await self.hold._await_release(released)
            except LockLost as lost:
                if error is None or canceled_by_loss:
                    raise lost from error

        return finish()

    def abandon(self, _: object = None) -> None:
        """End the block, releasing its hold in the background. Can be repeated."""
        self.is_open, self.manager = False, None
        if hasattr(self, "hold"):
            self.hold._abandon()


class TransactionBlock(Block):
    """The rest of a transaction. It lends its hold as a `with` statement does."""

    def end(self) -> None:
        with logging_late_loss():
            self.leave(None)


class _Exit:
    """The descriptor for __exit__ and __aexit__."""

    def __init__(self, leave: Callable[[Block, BaseException | None], Any]) -> None:
        self._leave = leave

    def __get__(self, manager: BlockManager[Any] | None, _: object = None) -> Callable[..., Any]:
        block = Block(manager)
        # Only the function owns the guard. When both are garbage in a generator's frame, Python
        # therefore skips the guard, and closes the generator as usual.
        guard: list[object] = []
        if manager is None:  # ExitStack, which may drop the function on purpose: see pop_all()
            function = functools.partial(self._exit, guard, block)
            _last_lookup.on_class = (block, weakref.ref(function), id(sys._getframe(1)))
        else:
            function = functools.partial(self._exit, guard, block, manager)
            guard.append(weakref.ref(function, block.abandon))
        _last_lookup.block = block
        return function

    def _exit(
        self,
        guard: list[object],
        block: Block,
        manager: BlockManager[Any],
        _type: object,
        error: BaseException | None,
        _traceback: object,
    ) -> Any:
        if not block.is_open:  # __enter__ was called directly, or not at all
            block.abandon()
            block = vars(manager).pop("_direct_block", None) or manager._block_without_enter()
        try:
            result = self._leave(block, error)
            guard.clear()
            return result
        except BaseException:
            block.abandon()
            raise


def _was_looked_up_by(block: Block, caller: FrameType) -> bool:
    """A lookup on the class does not name the object, so only the same caller may claim it."""
    looked_up, function, frame_id = vars(_last_lookup).pop("on_class", (None, None, None))
    return bool(looked_up is block and function() and frame_id == id(caller))


class BlockManager(native.Unpicklable, Generic[_Handle]):
    """Base class of Lock and Handle."""

    def _acquire_for(self, block: Block) -> _Handle:
        """Set block.hold, and return it when it is held."""
        raise NotImplementedError

    async def _acquire_for_async(self, block: Block) -> _Handle:
        return self._acquire_for(block)

    def _block_without_enter(self) -> Block:
        raise UsageError("__exit__ was called without __enter__")

    def _take_block(self) -> Block:
        last: Block | None = getattr(_last_lookup, "block", None)
        _last_lookup.block = None
        if last and (last.manager is self or _was_looked_up_by(last, sys._getframe(2))):
            return last
        # After a direct call of __enter__, __exit__ can find its block only if there is just one.
        block = Block(self)
        first: Block = vars(self).setdefault("_direct_block", block)
        if first is not block:
            raise UsageError(
                "this object is in use, and a direct call of __enter__ cannot share "
                "it: use a `with` statement, or call Client.lock() for each block"
            )
        return block

    def _abandon_block(self, block: Block) -> None:
        block.abandon()
        if vars(self).get("_direct_block") is block:
            del vars(self)["_direct_block"]

    def __enter__(self) -> _Handle:
        block = self._take_block()
        try:
            handle = self._acquire_for(block)
            refuse_in_sync_dependency(sys._getframe(1))
            block.begin()
            return handle
        except BaseException:
            self._abandon_block(block)
            raise

    def __aenter__(self) -> Coroutine[Any, Any, _Handle]:
        return self._enter_async(self._take_block())

    async def _enter_async(self, block: Block) -> _Handle:
        try:
            handle = await self._acquire_for_async(block)
            block.begin()
            if handle._settings.cancel_on_loss:
                block.cancel_on_loss()
            return handle
        except BaseException:
            self._abandon_block(block)
            raise

    if TYPE_CHECKING:

        def __exit__(self, *_: object) -> None: ...
        async def __aexit__(self, *_: object) -> None: ...
    else:
        __exit__ = _Exit(Block.leave)
        __aexit__ = _Exit(Block.leave_async)
