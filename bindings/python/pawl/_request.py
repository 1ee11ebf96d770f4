"""The locks of one web request, which the middleware keeps until the request has ended.

A framework commits after the endpoint has returned: Django under ATOMIC_REQUESTS, and FastAPI in a
dependency. If the endpoint's lock ended with the endpoint, the next holder would read old data.
"""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from types import FrameType
from typing import TYPE_CHECKING, Any

from . import _native as native
from ._errors import LockLost, UsageError

if TYPE_CHECKING:
    from ._block import Block
    from ._handle import Handle

# Gets a decorated function and the positional arguments of its call. None means unknown.
EndpointTest = Callable[[Callable[..., Any], Sequence[object]], "bool | None"]

current: contextvars.ContextVar[RequestScope | None] = contextvars.ContextVar(
    "request", default=None
)


class RequestScope:
    """Mutable and thread-safe, because the request's tasks and threads have copies of the context."""

    def __init__(self, is_endpoint: EndpointTest) -> None:
        self.is_endpoint = is_endpoint
        self._mutex = threading.Lock()
        self._is_open = True
        self._acquired: list[Handle] = []
        self._kept: dict[Block, Handle | None] = {}  # each with its latest re-entry

    @property
    def keeps_locks(self) -> bool:
        return bool(self._kept)

    def add(self, handle: Handle) -> None:
        """Let check() cover a handle until its release."""
        with self._mutex:
            self._acquired = [*(held for held in self._acquired if not held._released), handle]

    def check(self) -> None:
        """Raise LockLost if the request still uses a lock that it has lost."""
        for handle in self._acquired:
            if not handle._released and (error := handle._find_loss()):
                raise error

    def keep(self, block: Block) -> bool:
        """Take over the hold of a block that ends. Return False if the block must release it."""
        # A loss must be raised now, while the framework can still roll back.
        if block.handle._released or block.handle._find_loss():
            return False
        with self._mutex:
            if self._is_open:
                self._kept[block] = None
            return self._is_open

    def lend(self, handle: Handle, enclosing: Sequence[Block]) -> list[Block]:
        """Return the kept blocks that an acquire may re-enter. Each admits one at a time.

        A task that was started inside a kept block still has it in `enclosing`. That task must
        wait, because it would run beside the commit.
        """
        with self._mutex:
            lenders = [
                block
                for block, borrower in self._kept.items()
                if block not in enclosing
                and block.shares_a_name_with(handle)
                and (borrower is None or borrower._released)
            ]
            self._kept.update(dict.fromkeys(lenders, handle))
        return lenders

    def close(self) -> LockLost | None:
        """Release the kept locks. Return the error if one of them was lost."""
        lost = None
        with contextlib.ExitStack() as cleanup:
            for handle in self._take_kept(cleanup):
                try:
                    handle.release()
                except LockLost as error:
                    lost = error
        return lost

    async def close_async(self) -> LockLost | None:
        """Like close(), without blocking the event loop."""
        lost = None
        with contextlib.ExitStack() as cleanup:
            for handle in self._take_kept(cleanup):
                try:
                    await handle.release_async()
                except LockLost as error:
                    lost = error
        return lost

    def _take_kept(self, cleanup: contextlib.ExitStack) -> list[Handle]:
        """`cleanup` releases the rest in the background if a signal or a cancellation arrives."""
        with self._mutex:
            handles = [block.handle for block in self._kept]
            self._is_open, self._kept = False, {}
        for handle in handles:
            cleanup.callback(handle._abandon)
        return handles


@contextlib.contextmanager
def entered(scope: RequestScope) -> Iterator[None]:
    token = current.set(scope)
    try:
        yield
    finally:
        current.reset(token)


def require_middleware_for_dependency(caller: FrameType) -> None:
    """Refuse a `with` block in a synchronous FastAPI dependency, unless the middleware guards it.

    FastAPI leaves that block after it has sent the response, too late to report a loss.
    """
    if "fastapi" in sys.modules and not current.get() and _is_sync_dependency(caller):
        raise UsageError(
            "a lock in a synchronous FastAPI dependency could be lost without failing "
            "the request. Call app.add_middleware(pawl.asgi.ErrorMiddleware)"
        )


def _is_sync_dependency(frame: FrameType | None) -> bool:
    """FastAPI wraps the generator with contextlib, and enters that on a worker thread of AnyIO."""
    is_wrapped = False
    while frame:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package != "contextlib" and not frame.f_code.co_flags & inspect.CO_GENERATOR:
            return is_wrapped and package == "anyio"
        is_wrapped, frame = package == "contextlib", frame.f_back
    return False


def scope_that_keeps(handle: Handle) -> RequestScope | None:
    """Return the request that must keep a block's hold after the block, if any.

    Raises:
        UsageError: The hold would end before the commit of ATOMIC_REQUESTS.
    """
    if handle._lock._guards_endpoint:
        return current.get()
    if "django.db" not in sys.modules or handle._lock._options.mode != native.MODE_EXCLUSIVE:
        return None
    if set(handle.names) <= {name for outer in handle._reentered for name in outer.names}:
        return None  # the outer holds last long enough
    from .django import _scope_of_atomic_request

    return _scope_of_atomic_request(handle.names)
