"""Records which transactions run statements under each lock.

Code runs under a lock if its context variables have that lock: the code after the acquire, and the
tasks and threads that inherit its context.
"""

from __future__ import annotations

import contextvars
import os
import re
import time
import weakref
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any

from .._callers.task import current_task, task_key
from .._errors import UsageError, describe
from .transaction import Transaction, keys_of

_LOCAL_HOSTS = {"localhost", "127.0.0.1", "::1"}
_DEFAULT_PORTS = {"1433", "1521", "3306", "5432"}
# A statement without these words, such as a plain INSERT, does not depend on the stored data.
_QUERY_WORD = re.compile(r"\b(?:SELECT|UPDATE|DELETE|MERGE|CALL|EXEC)\b", re.IGNORECASE)


class Usage:
    """What the code under one hold has done with databases.

    Attributes:
        transactions: Those that have run a statement or recorded a change, and may still be open.
        entered: The transactions whose kept lock the hold has entered, and that had run a
            statement under that name.
        is_block_of_caller: For an open `with` block, tells whether the caller works for it.
    """

    has_statement = has_write = False
    is_block_of_caller: Callable[[], bool] | None = None

    def __init__(self, hold: Any) -> None:
        # The reference is weak, because a program can drop a lost handle without releasing it.
        self._hold: Callable[[], Any] = weakref.ref(hold, lambda _: self.end())
        self.started_at = time.monotonic()
        self.transactions: list[Transaction] = []
        self.entered: list[Transaction] = []
        self._task = task_key(current_task())

    @property
    def hold(self) -> Any:
        """None once its holder has released it."""
        return self._hold()

    def on_grant(self, enterable: Sequence[Transaction]) -> None:
        keys = keys_of(self.hold) if enterable else ()
        self.entered = [each for each in enterable if not each.used_names.isdisjoint(keys)]
        self.enclose_caller()

    def enclose_caller(self, is_block_of_caller: Callable[[], bool] | None = None) -> None:
        """Make the calling code run under the lock."""
        global latest
        self.is_block_of_caller = is_block_of_caller
        latest = self.started_at
        held.add(self)
        if not (outer := innermost()) or outer.usage is not self:
            current.set(Link(self, outer))

    def encloses_caller(self) -> bool:
        return self in _usages_from(innermost())

    def is_of_caller(self) -> bool:
        if self.is_block_of_caller:
            return self.is_block_of_caller()
        return self._task == task_key(current_task())

    def end(self) -> None:
        self._hold, self.is_block_of_caller = lambda: None, None
        held.discard(self)


class Link:
    """One lock of a context, and the locks around it."""

    recorded: object = None  # the arguments of the last record() that has reached this link

    def __init__(self, usage: Usage, outer: Link | None) -> None:
        self.usage, self.outer = usage, outer
        self.has_entered: bool = bool(usage.entered or (outer and outer.has_entered))
        # In a loop of `new = lock.acquire(); old.release()`, each `outer` is a released lock.
        # Unlink those whenever the list may have doubled in length.
        self.links_to_cleanup: int = outer.links_to_cleanup - 1 if outer else 1
        if not self.links_to_cleanup:
            self.links_to_cleanup = sum(1 for _ in _usages_from(self))


current: contextvars.ContextVar[Link | None] = contextvars.ContextVar("locks", default=None)
held: set[Usage] = set()  # the locks of all threads
latest = 0.0  # changes with each acquire


def innermost() -> Link | None:
    return _first_held(current.get())


def _first_held(link: Link | None) -> Link | None:
    while link and not link.usage.hold:
        link = link.outer
    return link


def _usages_from(link: Link | None) -> Iterator[Usage]:
    while link:
        yield link.usage
        link.outer = _first_held(link.outer)
        link = link.outer


def record(
    link: Link | None, transaction: Transaction | None, is_statement: bool, is_write: bool = False
) -> None:
    """Record a statement or an unflushed change under all locks of a context."""
    event = transaction, is_statement, is_write
    while link and link.recorded != event:
        link.recorded, usage = event, link.usage
        usage.has_statement |= is_statement
        usage.has_write |= is_write
        if transaction and transaction not in usage.transactions:
            usage.transactions = [*(t for t in usage.transactions if t.is_open), transaction]
        link = link.outer


def watch_blocks(transaction: Transaction) -> None:
    """Refuse the commit if a `with` block around the caller loses its lock.

    A handle without a block does not count, because it may have been left to expire.
    """
    found = {}
    for usage in _usages_from(innermost()):
        hold, is_of_caller = usage.hold, usage.is_block_of_caller
        if hold in transaction.watched:
            break
        if hold and is_of_caller:
            found[hold] = is_of_caller()
    transaction.watched.update(found)


# ---- Queries that would read old data ----


def identify_database(vendor: str, host: str | None, port: object, name: object) -> Hashable:
    """Return a value that is equal for the addresses of one database, whatever the driver."""
    if vendor == "sqlite":
        return os.path.realpath(str(name))
    is_local = not host or host in _LOCAL_HOSTS or host.startswith("/")
    is_default_port = not port or str(port) in _DEFAULT_PORTS
    return None if is_local else host, None if is_default_port else str(port), name


def refuse_stale_query(link: Link, sql: str, connection: object, database: Hashable) -> None:
    """Raise UsageError if the caller has entered a kept lock, and the statement misses changes.

    Only the keeping transaction's own connection sees the changes of the previous holder. Through
    any other, the code would read the data from before them, and could sell the same stock again.
    """
    for usage in _usages_from(link):
        if (
            any(each.can_commit and each.hides(connection, database) for each in usage.entered)
            and _QUERY_WORD.search(sql)
            and (hold := usage.hold)
            and usage.is_of_caller()
        ):
            raise UsageError(
                f"{describe(hold.names)}: this query would read old data. An open transaction "
                "keeps the lock, and another connection cannot see its changes. Commit before "
                "acquiring the lock again (in FastAPI, commit in the endpoint, because background "
                "tasks run before a dependency commits), or use that transaction for the query. "
                "If the lock does not protect this data, pass outlast_transaction=False"
            )
