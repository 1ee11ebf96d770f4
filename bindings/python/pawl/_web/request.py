"""Tracks the locks of one web request for pawl's middleware.

Under ATOMIC_REQUESTS, Django commits after the view has returned. If the view's lock were released
with the view, the next holder would read old data. So such a lock is scoped to the request: it
is released when the request ends. In other frameworks, the request only checks its locks for a loss.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from .. import _native as native
from .._callers.task import current_task, task_key
from .._errors import LockLost, describe
from .._hold import Hold
from .._transactions.django import DjangoTransaction, enclosing_transactions, open_transactions
from .._transactions.transaction import Transaction, current_request

# Decides whether the lock of a decorated function is scoped to the request. It receives the function
# and the positional arguments of its call.
EndpointTest = Callable[[Callable[..., Any], Sequence[object]], bool]

current_scope: contextvars.ContextVar[RequestScope | None] = current_request


class RequestScope(Transaction):
    """The locks that one web request uses, and its scoped locks, which last until it ends.

    libpawl treats it as a transaction, whose `holds` are the scoped locks.

    It is thread-safe, because all tasks and threads of the request share this object through their
    copies of the context.

    Attributes:
        is_endpoint: Whether a decorated function's lock must last until the request ends.
        is_running: While it is true, the request's locks have the short default `max_hold`.
        transactions: Django's transactions that were open while a scoped lock was in use.
        around_view: The transactions that Django middleware had opened when the view started.
        outer_transactions: SQLAlchemy's that began outside the request, and keep a lock of it.
    """

    has_committed = True  # a loss that the release finds may have harmed the request's work
    is_running = True

    def __init__(self, is_endpoint: EndpointTest) -> None:
        super().__init__()
        self.is_endpoint = is_endpoint
        self.task = task_key(current_task())
        self.transactions: list[DjangoTransaction] = []
        self.around_view: list[DjangoTransaction] = []
        self.outer_transactions: set[Transaction] = set()
        self._mutex = threading.Lock()
        self._acquired: list[Hold] = []

    @property
    def has_scoped_locks(self) -> bool:
        return bool(self.holds)

    @property
    def uses_locks(self) -> bool:
        return any(not hold.is_released for hold in self._acquired)

    def add(self, hold: Hold) -> None:
        """Register a newly acquired lock, so that check() tests it until it is released."""
        with self._mutex:
            if not self.is_running:
                return hold.outlive_request()
            self._acquired = [*(held for held in self._acquired if not held.is_released), hold]
        # An async view runs on another thread than the transactions of the middleware around it.
        # Raising LockLost there would not stop their commit, so they check the lock themselves.
        if asyncio._get_running_loop():
            for transaction in self.around_view:
                transaction.loss_checks.append(hold.find_loss)

    def stop_running(self) -> None:
        """Give the long default `max_hold` to the locks of work that goes on after the response."""
        with self._mutex:
            self.is_running, acquired, self._acquired = False, self._acquired, []
        for hold in acquired:
            hold.outlive_request()

    def check(self) -> None:
        """Raise LockLost if the request still uses a lock that it has lost."""
        for hold in self._acquired:
            if not hold.is_released and (error := hold.find_loss()):
                raise error

    def check_at_commit(self, hold: Hold) -> None:
        """Make Django's open transactions check this lock at commit, and roll back if it is lost."""
        transactions = set(open_transactions())
        self.transactions.extend(transactions.difference(self.transactions))
        for transaction in transactions:
            transaction.loss_checks.append(hold.find_loss)

    def on_view_start(self) -> None:
        self.around_view = open_transactions()

    def take(self, hold: Hold) -> bool:
        """Make the lock of a `with` block that is ending last until the request ends.

        Return False if it need not, so that the block must release it itself.
        """
        # The work of a decorated view goes on, for example in a streamed response.
        is_view = hold.settings.guards_endpoint
        if not hold.has_ended and (is_view or (hold.usage and hold.usage.has_statement)):
            hold.keep_for([self], native.KEEP_WORKING if is_view else 0)
        return self in hold.kept_by

    def admits(self, enclosing: Sequence[Hold]) -> bool:
        """Return whether an acquire may enter the request's scoped locks.

        Background work may not, because it would read data before the request has committed. It is
        recognized in two ways: it runs on another thread than the open transaction, or it is a task
        that was started inside the scoped lock's block, and so still has it in `enclosing`.
        """
        return (
            self.has_scoped_locks
            and not any(each.is_open_on_another_thread for each in self.transactions)
            and not any(self in hold.kept_by for hold in enclosing)
        )

    def close(self) -> list[asyncio.Future[None]]:
        """Release the scoped locks. A loss is only logged, because the request's work has ended."""
        try:
            # Middleware above pawl's may have a transaction that is still open.
            for hold in (each for each in self.holds if each.settings.protects_transactions):
                for transaction in (*enclosing_transactions(), *hold.transactions):
                    if transaction.can_commit:
                        transaction.keep(hold)
        finally:
            releases = self.end()
            self.stop_running()
        for each in self.outer_transactions:
            if each.holds:
                error = LockLost(
                    f"{describe(each.holds[0].names)}: released at the end of its request. Add "
                    "pawl's middleware last, so that it surrounds the middleware that commits"
                )
                error.reason = "released"
                each.refuse_commit(error)
            releases += each.release()
        return releases

    async def close_async(self) -> None:
        """Like close(), without blocking the event loop."""
        if releases := self.close():
            await asyncio.wait(releases)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        token = current_scope.set(self)
        try:
            yield
        finally:
            current_scope.reset(token)
