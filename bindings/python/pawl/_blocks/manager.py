"""Implements `with` and `async with` for locks.

Threads and tasks can share one Lock, so __exit__ must know which `with` block is ending. The
calling thread does not identify the block: FastAPI, for example, leaves a block on another thread.
But a `with` statement looks up __exit__ just before it calls __enter__, and so does ExitStack.
__exit__ is therefore a descriptor. Each lookup creates a new Block, and returns an exit function
that is bound to it. The __enter__ that follows on the same thread takes that Block.

This also prevents a leaked lock if a signal handler raises before the first line of __exit__. The
`with` statement then drops the exit function, and the callback of a weak reference to that function
releases the lock. Any other caller may drop the exit function while its work continues, as ExitStack
does after pop_all(). Its lock stays held: the maximum hold time ends a leak, but nothing can repair
an early release.

Wrappers, ExitStack.push() and code that Nuitka has compiled look up __exit__ after __enter__. So
__enter__ does not take the Block of a lookup that may belong to another call. It stores a new Block
on the Lock, and refuses a second such call, because __exit__ could not tell which one is ending.
"""

from __future__ import annotations

import contextlib
import contextvars
import dis
import functools
import inspect
import sys
import threading
import weakref
from collections.abc import Callable
from types import CodeType, FrameType
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from .. import _native as native
from .._callers.task import current_task, frames_from
from .._errors import UsageError
from .._hold import Hold
from .._web.frameworks import refuse_in_sync_dependency
from .block import Block

_Handle = TypeVar("_Handle")

_last_lookup = threading.local()
# The last __enter__ of this thread or task that was refused because its Lock or Handle was in use.
_refusal: contextvars.ContextVar[_Refusal | None] = contextvars.ContextVar("refusal", default=None)
# The instructions with which a `with` statement looks up __exit__, in different Python versions.
_WITH_OPCODES = {
    dis.opmap.get(name)
    for name in ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
}
_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_NESTING_DRIVERS = {"contextlib", "_pytest.fixtures"}


class _Exit:
    """The descriptor for __exit__ and __aexit__. Each lookup binds a function to a new Block."""

    def __init__(self, leave: Callable[[Block, BaseException | None], Any]) -> None:
        self._leave = leave

    def __get__(self, manager: BlockManager[Any] | None, _: object = None) -> Callable[..., Any]:
        block = Block(manager)
        # The guard is a weak reference whose callback runs if the exit function is dropped without
        # being called. Only that function refers to the guard. So if both are garbage in a
        # suspended generator, Python skips the callback, and closes the generator as usual.
        guard: list[object] = []
        caller = sys._getframe(1)
        # Before Python 3.15, ExitStack looks up __exit__ on the class.
        if manager is None:
            function = functools.partial(self._exit, guard, block)
            is_statement = may_be_late = False
        else:
            function = functools.partial(self._exit, guard, block, manager)
            is_statement = _is_at_with_statement(caller)
            on_drop = block.abandon if is_statement else block.forget_manager
            guard.append(weakref.ref(function, on_drop))
            # While a direct call of __enter__ is open, this lookup may be the one for that call.
            may_be_late = not is_statement and "_direct_block" in vars(manager)
        lookup = _Lookup(block, current_task(), caller.f_code, is_statement)
        _last_lookup.value = None if may_be_late else lookup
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
            block = manager._take_direct_block()  # noqa: SLF001
        try:
            result = self._leave(block, error)
            guard.clear()
            return result
        except BaseException:
            block.abandon()
            raise


def _is_at_with_statement(frame: FrameType) -> bool:
    """Return whether the interpreter is starting a `with` statement in this frame."""
    bytecode = frame.f_code.co_code  # can be empty in a compiled function
    return 0 <= frame.f_lasti < len(bytecode) and bytecode[frame.f_lasti] in _WITH_OPCODES


def _find_generator(frame: FrameType | None) -> FrameType | None:
    """Return the frame if it is a generator. A @contextmanager counts as part of its caller.

    So does a fixture of pytest, which also ends only after everything that began inside it.
    """
    while frame and (frame.f_globals is vars(contextlib) or frame.f_code.co_flags & _GENERATOR):
        caller = frame.f_back
        driver = caller.f_globals.get("__name__") if caller else None
        if frame.f_globals is not vars(contextlib) and driver not in _NESTING_DRIVERS:
            return frame
        frame = caller
    return None


class _Lookup(NamedTuple):
    """A lookup of __exit__, whose Block the next __enter__ on the same thread may take."""

    block: Block
    task: object
    function: CodeType
    is_statement: bool

    def is_for(self, manager: BlockManager[Any], caller: FrameType) -> bool:
        """Return whether the lookup was made for the __enter__ that `caller` is calling now.

        If it was made for another __enter__, its exit function would release this caller's lock.
        """
        # A wrapper can suspend its task before __aenter__ runs, while other tasks make lookups.
        if self.task != current_task():
            return False
        is_same_function = self.function is caller.f_code
        is_exit_stack = caller.f_globals is vars(contextlib)
        if self.block.manager is manager:
            # From Python 3.15, ExitStack makes the lookup in a helper function.
            return self.is_statement or is_same_function or is_exit_stack
        # A lookup on the class does not say which object it is for, so it may be a late one for any
        # Lock. Trust it only in ExitStack.enter_context(), which makes it just before __enter__.
        return is_same_function and is_exit_stack


class _Refusal:
    """One call of __enter__ that was refused because `block` was using `manager`.

    Its caller may still call __exit__, as from a `finally` clause. That call must not end the block
    of another thread or task. But a pool's thread that was refused in one job may be asked to end
    such a block in a later job. The call stack tells the two apart.
    """

    def __init__(self, manager: object, block: object) -> None:
        self.manager = manager
        self._block = block
        self._callers = _callers()  # not the frames, which would keep the callers' variables alive

    def forbids_ending(self, block: object) -> bool:
        """Return whether the running call of __exit__ may belong to the refused __enter__."""
        if block is self._block or isinstance(sys.exc_info()[1], UsageError):
            return True
        for (code, line), (code_now, line_now) in zip(self._callers, _callers(), strict=False):
            if code is not code_now:
                return False  # the same line, as in a pool's loop, has called another function
            if line != line_now:
                return True  # a function that was refused has gone on to its __exit__
        return False


def _callers() -> list[tuple[CodeType, int]]:
    """The function and the line of each frame on the stack, outermost first."""
    return [(frame.f_code, frame.f_lineno) for frame in frames_from(sys._getframe(1))][::-1]


class BlockManager(native.Unpicklable, Generic[_Handle]):
    """The base class that makes Lock and Handle usable with `with` and `async with`."""

    def _hold_for(self, is_sync_block: bool) -> Hold:
        """Return the hold that a new block must release. It need not be acquired yet."""
        raise NotImplementedError

    def _acquire(self, hold: Hold, block: Block | None) -> _Handle:
        raise NotImplementedError

    async def _acquire_async(self, hold: Hold, block: Block | None) -> _Handle:
        return self._acquire(hold, block)

    def _hold_without_enter(self) -> Hold:
        raise UsageError("__exit__ was called without __enter__")

    def _take_block(self) -> Block:
        """Return the Block that the preceding lookup of __exit__ created, or else a new one."""
        lookup: _Lookup | None = vars(_last_lookup).pop("value", None)
        if lookup and lookup.is_for(self, sys._getframe(2)):
            return lookup.block
        # __enter__ was called directly, without its own lookup of __exit__. Store the block on this
        # object, where __exit__ will find it. That works for only one such block at a time.
        block = Block(self)
        first: Block = vars(self).setdefault("_direct_block", block)
        if first is not block:
            _refusal.set(_Refusal(self, first))
            raise UsageError(
                "this object is in use, and cannot be shared through a wrapper, a direct call "
                "of __enter__ or compiled code: call Client.lock() for each block"
            )
        return block

    def _take_direct_block(self) -> Block:
        """Return the Block to end for an exit function that is not bound to an open one."""
        if (refusal := _refusal.get()) and refusal.manager is self:
            block = vars(self).get("_direct_block")
            if not block or (not block.belongs_to_caller() and refusal.forbids_ending(block)):
                raise UsageError(
                    "__exit__ was called after a refused __enter__: "
                    "call Client.lock() for each block"
                )
        direct: Block | None = vars(self).pop("_direct_block", None)
        if not direct:
            direct = Block(self)
            direct.hold = self._hold_without_enter()
        return direct

    def _abandon_block(self, block: Block) -> None:
        block.abandon()
        if vars(self).get("_direct_block") is block:
            del vars(self)["_direct_block"]

    def __enter__(self) -> _Handle:
        block = self._take_block()
        try:
            block.generator = _find_generator(sys._getframe(1))
            block.hold = self._hold_for(True)
            block.handle = handle = self._acquire(block.hold, block)
            refuse_in_sync_dependency(sys._getframe(1))
            block.begin()
            return handle
        except BaseException:
            self._abandon_block(block)
            raise

    async def __aenter__(self) -> _Handle:
        block = self._take_block()
        try:
            block.generator = _find_generator(sys._getframe(1))
            block.hold = self._hold_for(False)
            block.handle = handle = await self._acquire_async(block.hold, block)
            block.begin()
            if block.hold.settings.cancel_on_loss:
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
