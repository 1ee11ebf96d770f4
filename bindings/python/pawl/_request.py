"""Tracks the locks of one web request for pawl's middleware.

Under ATOMIC_REQUESTS, Django commits after the view has returned. If the view's lock were released
with the view, the next holder would read old data. So the request keeps such locks until it ends.
In other frameworks, the request keeps no locks, and only checks them for a loss while it responds.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from ._atomic import DjangoTransaction
from ._hold import Hold, check_unreleased, logging_late_loss

# Decides whether the request must keep the lock of a decorated function. It receives the function
# and the positional arguments of its call.
EndpointTest = Callable[[Callable[..., Any], Sequence[object]], bool]

current: contextvars.ContextVar[RequestScope | None] = contextvars.ContextVar(
    "request", default=None
)


class RequestScope:
    """The locks that one web request uses, and those that it keeps until it ends.

    It is thread-safe, because all tasks and threads of the request share this object through their
    copies of the context.

    Attributes:
        keeps_lock_of: Whether a decorated function's lock must last until the request ends.
        transactions: Django's transactions that were open while a kept lock was in use.
        around_view: The transactions that Django middleware had opened when the view started.
    """

    def __init__(self, keeps_lock_of: EndpointTest) -> None:
        self.keeps_lock_of = keeps_lock_of
        self.transactions: list[DjangoTransaction] = []
        self.around_view: list[DjangoTransaction] = []
        self._mutex = threading.Lock()
        self._is_open = True
        self._acquired: list[Hold] = []
        # Maps each hold that is kept until the request ends to the hold that re-entered it last, if
        # any.
        self._kept: dict[Hold, Hold | None] = {}

    @property
    def keeps_locks(self) -> bool:
        return bool(self._kept)

    @property
    def uses_locks(self) -> bool:
        return any(not hold._released for hold in self._acquired)

    def add(self, hold: Hold) -> None:
        """Register a newly acquired lock, so that check() tests it until it is released."""
        with self._mutex:
            self._acquired = [*(held for held in self._acquired if not held._released), hold]
        # An async view runs on another thread than the transactions of the middleware around it.
        # Raising LockLost there would not stop their commit, so they check the lock themselves.
        if asyncio._get_running_loop():
            for transaction in self.around_view:
                transaction.loss_checks.append(hold._find_loss)

    def check(self) -> None:
        """Raise LockLost if the request still uses a lock that it has lost."""
        check_unreleased(self._acquired)

    def keep(self, hold: Hold) -> bool:
        """Keep the lock of a `with` block that is ending until the request ends.

        Return False if the lock is not kept, so that the block must release it itself.
        """
        # Do not keep a lost lock. The block's own release then raises LockLost now, while the
        # framework can still roll back.
        if hold._has_ended or hold._find_loss():
            return False
        with self._mutex:
            if self._is_open:
                self._kept[hold] = None
                # The work of a decorated view goes on, for example in a streamed response.
                if not hold._settings.guards_endpoint:
                    hold._suspend_max_hold()
            return self._is_open

    def reserve_reentry(self, hold: Hold, enclosing: Sequence[Hold]) -> list[Hold]:
        """Return the request's kept locks that the new `hold` may re-enter, and reserve them.

        Each kept lock admits one re-entry at a time. Background work may not re-enter, because it
        would read data before the request has committed. It is recognized in two ways: it runs on
        another thread than the open transaction, or it is a task that was started inside the kept
        lock's block, and so still has that lock in `enclosing`.
        """
        if any(transaction.is_open_on_another_thread for transaction in self.transactions):
            return []
        with self._mutex:
            available = [
                kept
                for kept, reentry in self._kept.items()
                if kept not in enclosing
                and kept._shares_a_name_with(hold)
                and (reentry is None or reentry._has_ended)
            ]
            self._kept.update(dict.fromkeys(available, hold))
        return available

    def keeps(self, hold: Hold) -> bool:
        return hold in self._kept

    def keeps_a_name_of(self, hold: Hold) -> bool:
        with self._mutex:
            return any(kept._shares_a_name_with(hold) for kept in self._kept)

    def close(self) -> None:
        """Release the kept locks. A loss is only logged, because the request's work has ended."""
        with contextlib.ExitStack() as cleanup:
            for hold in self._take_kept(cleanup):
                hold._release_after_work()

    async def close_async(self) -> None:
        """Like close(), without blocking the event loop."""
        with contextlib.ExitStack() as cleanup:
            for hold in self._take_kept(cleanup):
                with logging_late_loss():
                    await hold.release_async()

    def _take_kept(self, cleanup: contextlib.ExitStack) -> list[Hold]:
        """Close the scope, and return its kept locks for the caller to release.

        If a signal or a cancellation interrupts the caller, `cleanup` releases the remaining locks
        in the background.
        """
        with self._mutex:
            holds = list(self._kept)
            self._is_open, self._kept = False, {}
        # Middleware above pawl's may have a transaction that is still open.
        holds = [hold for hold in holds if not hold._keep()]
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
