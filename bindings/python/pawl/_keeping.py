"""Lets a transaction acquire the names of the locks that it keeps.

A lock that would end inside a transaction is kept until that transaction ends. It is still held in
the store, so the transaction can acquire its name again only as the same owner. And one acquire has
only one owner. So the locks of a transaction share an owner where possible, and pawl itself keeps
apart the holders that the store then cannot. An acquire borrows the kept names of other owners.
"""

import asyncio
import functools
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import TypeVar

from . import _atomic, _awaiting, _request, _sqlalchemy
from . import _native as native
from ._block import Block, TransactionBlock, enclosing_blocks
from ._enclosing import enclosing_transactions
from ._errors import LockBusy, UsageError, describe
from ._hold import Hold
from ._loans import Reentry
from ._owner import Owner, scope_owner
from ._task import current_task
from ._transaction import Transaction, share_owner

_Handle = TypeVar("_Handle", bound=Hold)
_SIBLING_POLL_S = 0.005


def transactions_of(handle: Hold, block: Block | None) -> list[Transaction]:
    """Return the transactions in which a new acquire runs, and record them in its handle."""
    transactions = handle._transactions = enclosing_transactions(handle)
    _sqlalchemy.note_acquire(handle)
    if handle._flow and not (transactions or handle._settings.owner or scope_owner()):
        handle._label_of_new_owner = handle._settings.label
    if isinstance(block, TransactionBlock):
        handle._is_for_transaction = True
        return [block.transaction, *transactions]
    return transactions


def choose_owner(
    handle: Hold,
    block: Block | None,
    chosen: Owner | None,
    outer_holds: list[Hold],
    transactions: Sequence[Transaction],
) -> Owner | None:
    """Return the owner for an acquire inside transactions, or None for a new one.

    `chosen` is the explicit owner or that of pawl.owner(). The acquire may re-enter `outer_holds`.
    """
    settings = handle._settings
    new_names = set(handle.names).difference(*(outer.names for outer in outer_holds))
    # A rival may have the transaction's owner, with which the store would let this acquire in.
    if settings.owner or rivals(handle, new_names, transactions):
        return chosen
    kept = [held for held in kept_for(handle, transactions) if not new_names.isdisjoint(held.names)]
    if owner := owner_to_reenter(outer_holds + kept, handle, bool(block or kept)) or chosen:
        return owner
    if handle._is_for_transaction:
        return shared_owner(handle, "", transactions)
    if settings.protects_transactions:
        return shared_owner(handle, settings.label, transactions)
    return None


def owner_to_reenter(outer_holds: list[Hold], handle: Hold, is_block: bool) -> Owner | None:
    """Return the owner of the outer holds that share a name with `handle`, or None.

    Acquiring as that owner re-enters their lock. `handle` borrows the names that a transaction keeps
    under another owner. Holds of unrelated names are ignored.
    """
    holds: dict[str, Hold] = {
        name: outer._borrowed.get(name, outer)
        for outer in reversed(outer_holds)
        for name in outer.names
        if name in handle.names
    }
    # A handle from acquire() can outlive the enclosing blocks. It gets their owner only if they
    # already hold all of its names. Otherwise other code with that owner could re-enter the
    # additional names.
    if not holds or (not is_block and len(holds) < len(set(handle.names))):
        return None
    owner = min(holds.values(), key=lambda held: held._is_kept).owner
    if others := {name: held for name, held in holds.items() if held.owner != owner}:
        # The store would not apply a minimum hold time to a borrowed name.
        if handle._settings.options.min_hold_ms or not all(h._is_kept for h in others.values()):
            raise UsageError(
                f"{describe(handle.names)}: separate blocks hold these names with "
                "different owners. Put those blocks inside `with pawl.owner():`"
            )
        handle._borrow(others)
    return owner


def join(handle: Hold, transactions: Sequence[Transaction]) -> None:
    """Make later acquires in the transactions wait for this one while it is in use."""
    if not (handle._is_for_transaction and _is_covered_by_transaction(handle)):
        handle._join(transactions)


def wait_for_turn(handle: Hold, reentry: Reentry, default_wait_ms: int) -> native.LockOptions:
    """Wait for the holders in the caller's transactions. Return the options for the acquire."""
    for pause in _pauses(handle, reentry, default_wait_ms):
        time.sleep(pause)
    return reentry.options


async def wait_for_turn_async(
    handle: Hold, reentry: Reentry, default_wait_ms: int
) -> native.LockOptions:
    for pause in _pauses(handle, reentry, default_wait_ms):
        await asyncio.sleep(pause)
    return reentry.options


def _pauses(handle: Hold, reentry: Reentry, default_wait_ms: int) -> Iterator[float]:
    """Yield pauses while another task, or a minimum hold, in the transactions uses the names.

    A wait in the store could not succeed, because the transactions keep such a lock.
    """
    _atomic.follow_atomic()
    if not (transactions := enclosing_transactions(handle)):
        return
    if handle._settings.owner or (handle._settings.reentrant and scope_owner()):
        return
    names = set(handle.names).difference(*(outer.hold.names for outer in reentry.admitting))
    request = _request.current.get()
    options = reentry.options = native.LockOptions.from_buffer_copy(reentry.options)
    started_at, wait_ms = time.monotonic(), options.wait_ms or default_wait_ms
    while any(
        not (request and request.keeps(rival)) for rival in rivals(handle, names, transactions)
    ):
        if wait_ms != native.FOREVER:
            options.wait_ms = wait_ms - int((time.monotonic() - started_at) * 1000)
            if options.wait_ms <= 0:
                options.wait_ms = native.NO_WAIT
                return
        yield _SIBLING_POLL_S


def _find_blocks() -> dict[Hold, Callable[[], bool]]:
    """See Transaction.find_blocks. A handle without a block may have been left to expire."""
    return {
        block.hold: functools.partial(_works_for, block)
        for block in enclosing_blocks()
        if block.is_open and block.hold._settings.outlast_transaction
    }


def _works_for(block: Block) -> bool:
    """Return whether the caller has begun the block, or the block's holder waits for the caller."""
    if block.belongs_to_caller():
        return True
    call, holder = _awaiting.current_call() or _awaiting.Call(current_task()), block.holder()
    # A call in a thread pool can start before the holder has begun to await it.
    if call.frame and _awaiting.find_waits(call, holder) is None:
        _awaiting.settle(holder)
    return _awaiting.find_waits(call, holder) is not None


Transaction.find_blocks = _find_blocks


def acquire_until_end(acquire: Callable[[Block], _Handle], transaction: Transaction) -> _Handle:
    """Acquire a lock in a block that ends with the transaction."""
    block = TransactionBlock(transaction)
    try:
        handle = acquire(block)
        transaction.loss_checks.append(handle._find_loss)
        transaction.at_end.callback(block.end)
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
    """Add a hint to the error if the caller's own transaction keeps the lock."""
    if kept_for(handle, enclosing_transactions(handle)):
        message = (
            f"{error}. The open transaction keeps it until its end. If the earlier lock does not "
            "protect the transaction's data, pass outlast_transaction=False to that lock"
        )
        error.args = (message,)


def kept_for(hold: Hold, transactions: Sequence[Transaction]) -> list[Hold]:
    """Return the holds that the transactions keep for any name of `hold`."""
    found = (
        each.kept.get((hold._connection, name)) for each in transactions for name in hold.names
    )
    return [kept for kept in dict.fromkeys(found) if kept and not kept._released]


def shared_owner(hold: Hold, label: str, transactions: Sequence[Transaction]) -> Owner:
    """Return the transactions' owner for one client and label. Clients must exclude each other."""
    key = (hold._connection, label)
    owner = next((each.owners[key] for each in transactions if key in each.owners), None)
    owner = owner or Owner(label)
    share_owner(key, owner, transactions)
    return owner


def rivals(hold: Hold, names: Collection[str], transactions: Sequence[Transaction]) -> list[Hold]:
    """Return the holds in the transactions for which `hold` must wait, for one of these names."""
    return [
        user
        for transaction in transactions
        for name in names
        for user in transaction.users.get((hold._connection, name), ())
        if user._is_in_use and not _may_overlap(user, hold)
    ]


def _may_overlap(first: Hold, second: Hold) -> bool:
    modes = {first._settings.options.mode, second._settings.options.mode}
    return modes == {native.MODE_SHARED} or (
        first._is_for_transaction and second._is_for_transaction
    )
