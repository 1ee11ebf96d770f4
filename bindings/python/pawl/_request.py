"""The locks of one web request, which the middleware keeps until the request has ended.

Under ATOMIC_REQUESTS, Django commits after the view has returned. If the view's lock ended with the
view, the next holder would read old data. In other frameworks, the request only checks its locks.
"""

from __future__ import annotations

import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from ._atomic import Transaction
from ._hold import Hold, check_unreleased, logging_late_loss

# Gets a decorated function and the positional arguments of its call.
EndpointTest = Callable[[Callable[..., Any], Sequence[object]], bool]

current: contextvars.ContextVar[RequestScope | None] = contextvars.ContextVar(
    "request", default=None
)


class Middleware:
    """Base class of middleware that opens a RequestScope, to find it in a framework's settings."""


class RequestScope:
    """Mutable and thread-safe, because the request's tasks and threads have copies of the context.

    Attributes:
        keeps_lock_of: Whether a decorated function's lock must last until the request ends.
        transactions: Django's transactions that have work under the kept holds.
    """

    def __init__(self, keeps_lock_of: EndpointTest) -> None:
        self.keeps_lock_of = keeps_lock_of
        self.transactions: list[Transaction] = []
        self._mutex = threading.Lock()
        self._is_open = True
        self._acquired: list[Hold] = []
        self._kept: dict[Hold, Hold | None] = {}  # each with its latest re-entry

    @property
    def keeps_locks(self) -> bool:
        return bool(self._kept)

    @property
    def uses_locks(self) -> bool:
        return any(not hold._released for hold in self._acquired)

    def add(self, hold: Hold) -> None:
        """Let check() cover a hold until its release."""
        with self._mutex:
            self._acquired = [*(held for held in self._acquired if not held._released), hold]

    def check(self) -> None:
        """Raise LockLost if the request still uses a lock that it has lost."""
        check_unreleased(self._acquired)

    def keep(self, hold: Hold) -> bool:
        """Take over the hold of a block that ends. Return False if the block must release it."""
        # A loss must be raised now, while the framework can still roll back.
        if hold._released or hold._find_loss():
            return False
        with self._mutex:
            if self._is_open:
                self._kept[hold] = None
            return self._is_open

    def reserve_reentry(self, hold: Hold, enclosing: Sequence[Hold]) -> list[Hold]:
        """Return the kept holds that an acquire may re-enter. Each admits one at a time.

        Background work must wait, because it would read before the request's commit. A task that
        was started inside a kept hold's block still has that hold in `enclosing`.
        """
        if any(transaction.is_open_on_another_thread for transaction in self.transactions):
            return []
        with self._mutex:
            available = [
                kept
                for kept, reentry in self._kept.items()
                if kept not in enclosing
                and kept._shares_a_name_with(hold)
                and (reentry is None or reentry._released)
            ]
            self._kept.update(dict.fromkeys(available, hold))
        return available

    def keeps_a_name_of(self, hold: Hold) -> bool:
        with self._mutex:
            return any(kept._shares_a_name_with(hold) for kept in self._kept)

    def close(self) -> None:
        """Release the kept locks. A loss is logged, not raised."""
        with contextlib.ExitStack() as cleanup:
            for hold in self._take_kept(cleanup):
                with logging_late_loss():
                    hold.release()

    async def close_async(self) -> None:
        """Like close(), without blocking the event loop."""
        with contextlib.ExitStack() as cleanup:
            for hold in self._take_kept(cleanup):
                with logging_late_loss():
                    await hold.release_async()

    def _take_kept(self, cleanup: contextlib.ExitStack) -> list[Hold]:
        """`cleanup` releases the rest in the background if a signal or a cancellation arrives."""
        with self._mutex:
            holds = list(self._kept)
            self._is_open, self._kept = False, {}
        for hold in holds:
            cleanup.callback(hold._abandon)
        return holds


@contextlib.contextmanager
def entered(scope: RequestScope) -> Iterator[None]:
    token = current.set(scope)
    try:
        yield
    finally:
        current.reset(token)
