"""Finds the transactions that keep a lock, in all the libraries that pawl follows."""

import sys
from typing import Any

from .._errors import LockLost
from .django import enclosing_transactions
from .sqlalchemy.transactions import changed_by_caller, keeping_for_caller
from .transaction import Transaction, current_request


def follows_transactions() -> bool:
    if "django.db" in sys.modules or "sqlalchemy" in sys.modules:
        return True
    return bool((request := current_request.get()) and request.has_scoped_locks)


def transactions_to_keep(hold: Any, is_on_own_thread: bool = True) -> list[Transaction]:
    """Return the transactions that must keep a hold that the caller is releasing.

    Args:
        hold: An exclusive hold with a Usage.
        is_on_own_thread: False if the garbage collector may be calling, on an unrelated thread.
    """
    usage = hold.usage
    # If the releasing code has not run under the lock, as after wait_for(lock.acquire_async()),
    # pawl has not seen the statements of the holder.
    is_unseen = not usage.has_statement and is_on_own_thread and not usage.encloses_caller()
    users = [*hold.acquirer.find_users(is_unseen)] if hold.acquirer else []
    users += usage.transactions
    if usage.has_statement or is_unseen:
        users += hold.transactions
        users += enclosing_transactions() if is_on_own_thread else []
    return [*dict.fromkeys(responsible for each in users if (responsible := each.responsible))]


def own_transactions() -> list[Transaction]:
    """Return the caller's transactions that can keep its locks."""
    return [*enclosing_transactions(), *keeping_for_caller()]


def refuse_commits(error: LockLost, hold: Any = None) -> LockLost:
    """Make the transactions of the caller and of the hold roll back. Return `error` for raising.

    If the application catches the exception inside a transaction, its library sees no failure. It
    would then commit the work that has lost its lock. A lock that was released normally stops no
    commit.
    """
    if error.reason != "released":
        for each in [*enclosing_transactions(), *changed_by_caller(hold)]:
            each.refuse_commit(error)
    return error
