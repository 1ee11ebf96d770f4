"""Connects an acquire to the transactions and the web request whose kept locks it may enter."""

import sys
from collections.abc import Callable
from typing import TypeVar

from . import _atomic, _request, _sqlalchemy, _sqlalchemy_events
from ._block import Block, TransactionBlock, enclosing_blocks
from ._errors import LockBusy
from ._hold import Hold
from ._transaction import Transaction, keys_of, transactions_by_name
from ._usage import Usage

_Handle = TypeVar("_Handle", bound=Hold)


def follows_transactions() -> bool:
    if "django.db" in sys.modules or "sqlalchemy" in sys.modules:
        return True
    return bool((request := _request.current.get()) and request.keeps_locks)


def begin_acquire(handle: Hold, block: Block | None, enclosing: list[Hold]) -> None:
    """Set the transactions whose kept locks the acquire may enter, and begin to follow its use."""
    _atomic.follow_atomic()
    if handle._settings.outlast_transaction:
        handle._usage = Usage(handle)
    handle._transactions = _atomic.enclosing_transactions()
    found: list[Transaction] = [*handle._transactions]
    if isinstance(block, TransactionBlock):
        found.append(block.transaction)
    if _sqlalchemy_events.listen():
        handle._acquirer = _sqlalchemy.Acquirer(handle)
        found += handle._acquirer.find_enterable()
    if (request := _request.current.get()) and request.admits(enclosing):
        found.append(request)
    handle._enterable = found


def kept_names(handle: Hold) -> set[str]:
    """Return the names of the acquire that it can get from its transactions."""
    found = (
        key
        for key in keys_of(handle)
        if set(transactions_by_name.get(key, ())) & {*handle._enterable}
    )
    return {name for _, name in found}


def acquire_until_end(
    acquire: Callable[[Block], _Handle], transaction: _atomic.DjangoTransaction
) -> _Handle:
    """Acquire a lock in a block that ends with the transaction."""
    block = TransactionBlock(transaction)
    try:
        handle = acquire(block)
        transaction.loss_checks.append(handle._find_loss)
        transaction.at_end.append(block.end)
        transaction.acquired.update(dict.fromkeys(keys_of(handle), handle))
        # Do not add an enclosing block if the transaction already has one for these names.
        # Otherwise a loop that locks the same name would grow the chain of blocks that every
        # later acquire searches.
        if not _is_covered_by_transaction(handle):
            block.enclose_caller()
        return handle
    except BaseException:
        block.abandon()
        raise


def _is_covered_by_transaction(handle: Hold) -> bool:
    return any(
        isinstance(block, TransactionBlock)
        and block.hold in handle._reentered
        and set(handle.names) <= set(block.hold.names)
        for block in enclosing_blocks()
    )


def explain_busy(error: LockBusy, handle: Hold) -> None:
    """Add a hint to the error if a transaction of this process keeps the lock."""
    if not (
        keeping := {each for key in keys_of(handle) for each in transactions_by_name.get(key, ())}
    ):
        return
    hint = "An open transaction keeps it until its end"
    if any(isinstance(each, _sqlalchemy.Base) for each in keeping.difference(handle._enterable)):
        hint += ". If this code works in that transaction, pass transaction=session"
    message = (
        f"{error}. {hint}. If the earlier lock does not protect the transaction's data, pass "
        "outlast_transaction=False to that lock"
    )
    error.args = (message,)
