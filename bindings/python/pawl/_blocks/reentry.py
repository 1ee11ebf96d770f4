"""Chooses the owner of an acquire, which decides whether it re-enters a lock."""

from __future__ import annotations

import os
import threading
import weakref

from .. import _native as native
from .._callers.task import current_task
from .._errors import LockBusy, UsageError, add_hint, describe
from .._hold import Hold, Settings
from .._owner import Owner, scope_owner
from .._transactions.enclosing import follows_transactions
from .._transactions.sqlalchemy.transactions import Base
from .._transactions.transaction import keys_of, transactions_with
from .._web.request import current_scope
from .block import Block, TransactionBlock, blocks_with_names
from .loans import Reentry, allows_reentry, are_rival_generators


def choose_owner(
    hold: Hold, block: Block | None, reentry: Reentry, guard: OwnerGuard | None
) -> Owner | None:
    """Return the owner to acquire as, and set the outer holds that the acquire re-enters.

    An explicit owner comes first. Next are the enclosing blocks that hold one of the names, and
    then the owner of pawl.owner(). Otherwise the owner is new, and re-enters nothing.
    """
    settings = hold.settings
    explicit, reentrant = settings.owner, settings.reentrant
    owner = explicit or (scope_owner() if reentrant else None)
    enclosing = [outer.hold for outer in reentry.enclosing]
    if follows_transactions():
        own = block.transaction if isinstance(block, TransactionBlock) else None
        hold.follow_transactions(enclosing, own)
    # Each acquire of a semaphore must take its own permit, so it gets a new owner.
    if settings.options.mode == native.MODE_SEMAPHORE and not explicit:
        return new_owner(settings) or (owner and Owner(owner.label))
    if enclosing or isinstance(block, TransactionBlock):
        outer = [] if explicit else _find_outer(hold, block, reentry)
        owner = outer[0].owner if outer else owner
        hold.reenter(outer, [held for held in enclosing if held in outer or held.owner == owner])
    if guard:
        guard.admit(hold)
    return None if hold.outer else owner or new_owner(settings)


def _find_outer(hold: Hold, block: Block | None, reentry: Reentry) -> list[Hold]:
    outer = [each.hold for each in reentry.admitting if allows_reentry(each, hold, block)]
    if isinstance(block, TransactionBlock):
        outer += filter(None, map(block.transaction.acquired.get, keys_of(hold)))
    # A handle from acquire() can outlive the enclosing blocks. It gets their owner only if it needs
    # no further name. Otherwise other code with that owner could re-enter that name.
    if block:
        return outer
    kept = [key[1] for key in keys_of(hold) if transactions_with([key]) & {*hold.enterable}]
    return [] if set(hold.names).difference(kept, *(held.names for held in outer)) else outer


def new_owner(settings: Settings) -> Owner | None:
    """Return a new owner with the lock's label, or None to let libpawl create one without."""
    return Owner(settings.label) if settings.label else None


class OwnerGuard:
    """Lets one thread or task at a time use a Lock that has an `owner`.

    The store cannot separate callers with the same owner, so they would all hold the lock at once.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._mutex = threading.RLock()
        self._users: weakref.WeakKeyDictionary[Hold, object] = weakref.WeakKeyDictionary()

    def admit(self, hold: Hold) -> None:
        """Count the caller as the user until `hold` is released, or raise UsageError."""
        # The id of a thread is not enough: a thread can end before its handle is released, and a
        # new thread then gets the same id.
        caller = (current_task(), threading.current_thread())
        # A forked child cannot see whether its parent or a sibling is using the Lock.
        if self._pid == os.getpid():
            with self._mutex:
                for released in [held for held in self._users if held.is_released]:
                    del self._users[released]
                if all(user == caller for user in self._users.values()):
                    self._users[hold] = caller
                    return
        raise UsageError(
            f"{describe(hold.names)}: another thread, task or process shares this Lock, and its "
            "`owner` would let both in. If they must share the lock, as in a nested call, call "
            "Client.lock() in each of them. If they must exclude each other, replace `owner` with "
            "`label`"
        )


def explain_own_hold(error: LockBusy, hold: Hold, block: Block | None) -> None:
    """Add a hint to the error if a block, request or transaction of this process holds the lock."""
    if hold.settings.options.limit:
        return
    keeping = transactions_with(keys_of(hold))
    blocks = [outer for outer in blocks_with_names(hold) if not outer.hold.find_loss()]
    if any(are_rival_generators(outer, block) for outer in blocks):
        hint = (
            "A suspended generator holds it. Finish that generator first, or hold the lock around "
            "both generators instead of inside them"
        )
    elif any(outer.is_open and not allows_reentry(outer, hold, block) for outer in blocks):
        hint = "An enclosing block holds it, and reentrant=False forbids re-entry"
    elif current_scope.get() in keeping:
        hint = (
            "Its own request holds it, and may not have committed yet. Background "
            "work gets it only after that request has ended"
        )
    elif blocks:
        hint = (
            "An enclosing block holds it, but only the same task or thread re-enters, "
            "and one thread at a time that it awaits. Others need owner=handle.owner"
        )
    elif keeping:
        hint = "An open transaction keeps it until its end"
        if any(isinstance(each, Base) for each in keeping.difference(hold.enterable)):
            hint += ". If this code works in that transaction, pass transaction=session"
        hint += (
            ". If the earlier lock does not protect the transaction's data, pass "
            "outlast_transaction=False to that lock"
        )
    else:
        return
    add_hint(error, hint)
