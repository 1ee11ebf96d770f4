"""Finds the caller's transactions in all the libraries that pawl follows."""

from __future__ import annotations

from typing import Any

from . import _atomic, _sqlalchemy
from ._errors import LockLost
from ._transaction import Transaction


def enclosing_transactions(hold: Any = None) -> list[Transaction]:
    """Return the caller's transactions whose kept locks an acquire, such as `hold`, may re-enter."""
    return [*_atomic.enclosing_transactions(), *_sqlalchemy.with_kept_locks(hold)]


def transactions_to_outlast(hold: Any) -> list[Transaction]:
    """Return the transactions that may have to keep a hold that the caller is releasing."""
    return [*_atomic.enclosing_transactions(), *_sqlalchemy.changed_by_caller(hold)]


def refuse_commits(error: LockLost) -> LockLost:
    """Make the caller's open transactions roll back, and return `error` for raising.

    If the application catches the exception inside a transaction, its library sees no failure. It
    would then commit the work that has lost its lock. A lock that was released normally stops no
    commit.
    """
    if error.reason != "released":
        for transaction in transactions_to_outlast(None):
            transaction.refuse_commit(error)
    return error
