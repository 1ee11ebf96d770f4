"""Finds the transactions that keep a lock, in all the libraries that pawl follows."""

from __future__ import annotations

from typing import Any

from . import _atomic, _sqlalchemy
from ._errors import LockLost
from ._transaction import Transaction


def transactions_to_keep(hold: Any, is_on_own_thread: bool = True) -> list[Transaction]:
    """Return the transactions that must keep a hold that the caller is releasing.

    Args:
        hold: An exclusive hold with a Usage.
        is_on_own_thread: False if the garbage collector may be calling, on an unrelated thread.
    """
    usage = hold._usage
    # If the releasing code has not run under the lock, as after wait_for(lock.acquire_async()),
    # pawl has not seen the statements of the holder.
    is_unseen = not usage.has_statement and is_on_own_thread and not usage.encloses_caller()
    users = [*hold._acquirer.find_users(is_unseen)] if hold._acquirer else []
    users += usage.transactions
    if usage.has_statement or is_unseen:
        users += hold._transactions
        users += _atomic.enclosing_transactions() if is_on_own_thread else []
    return [*dict.fromkeys(responsible for each in users if (responsible := each.responsible))]


def own_transactions() -> list[Transaction]:
    """Return the caller's transactions that can keep its locks."""
    return [*_atomic.enclosing_transactions(), *_sqlalchemy.keeping_for_caller()]


def refuse_commits(error: LockLost, hold: Any = None) -> LockLost:
    """Make the transactions of the caller and of the hold roll back. Return `error` for raising.

    If the application catches the exception inside a transaction, its library sees no failure. It
    would then commit the work that has lost its lock. A lock that was released normally stops no
    commit.
    """
    if error.reason != "released":
        for each in [*_atomic.enclosing_transactions(), *_sqlalchemy.changed_by_caller(hold)]:
            each.refuse_commit(error)
    return error
