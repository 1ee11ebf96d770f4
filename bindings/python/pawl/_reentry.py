"""Chooses the owner of an acquire, which decides whether it re-enters a lock."""

from __future__ import annotations

import os
import threading
import weakref

from . import _keeping, _request, _stale
from . import _native as native
from ._block import Block, blocks_with_names
from ._errors import LockBusy, UsageError, describe
from ._hold import Hold, Settings
from ._loans import Reentry, allows_reentry
from ._owner import Owner, scope_owner
from ._task import current_task


def choose_owner(
    handle: Hold, block: Block | None, reentry: Reentry, guard: OwnerGuard | None
) -> Owner | None:
    """Return the owner to acquire as, which decides whether the acquire re-enters a lock.

    An explicit owner comes first. Next is that of an enclosing block, request or transaction
    that holds one of the names, then that of pawl.owner(), and then the one that the locks of a
    Django transaction share. Otherwise the owner is new, and re-enters nothing.
    """
    settings = handle._settings
    explicit, reentrant = settings.owner, settings.reentrant
    owner = explicit or (scope_owner() if reentrant else None)
    # Each acquire of a semaphore must take its own permit, so it gets a new owner.
    if settings.options.mode == native.MODE_SEMAPHORE and not explicit:
        return new_owner(settings) or (owner and Owner(owner.label))
    enclosing = [outer.hold for outer in reentry.enclosing]
    request = _request.current.get()
    kept = request.reserve_reentry(handle, enclosing) if request else []
    transactions = _keeping.transactions_of(handle, block)
    if enclosing or kept or transactions:
        outer_holds = [
            outer.hold for outer in reentry.admitting if allows_reentry(outer, handle, block)
        ]
        # The block of a kept lock has ended, so reentrant=False does not apply to that lock.
        # The request would otherwise wait for itself.
        outer_holds += kept
        if transactions:
            kept += _keeping.kept_for(handle, transactions)
            owner = _keeping.choose_owner(handle, block, owner, outer_holds, transactions)
        else:
            owner = explicit or _keeping.owner_to_reenter(outer_holds, handle, bool(block)) or owner
        reentered = [held for held in enclosing + kept if held.owner == owner]
        lenders = (
            held._borrowed.get(name) for held in (handle, *enclosing) for name in handle.names
        )
        handle._reentered = [*reentered, *filter(None, lenders)]
        if transactions and (entered := [held for held in kept if held in handle._reentered]):
            _stale.note_reentry(handle, entered, transactions)
        for held in handle._reentered:
            held._check_reentry()
    if guard:
        guard.admit(handle)
    if transactions:
        _keeping.join(handle, transactions)
    return owner or new_owner(settings)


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

    def admit(self, handle: Hold) -> None:
        """Count the caller as the user until `handle` is released, or raise UsageError."""
        # The id of a thread is not enough: a thread can end before its handle is released, and a
        # new thread then gets the same id.
        caller = (current_task(), threading.current_thread())
        # A forked child cannot see whether its parent or a sibling is using the Lock.
        if self._pid == os.getpid():
            with self._mutex:
                for released in [held for held in self._users if held._released]:
                    del self._users[released]
                if all(user == caller for user in self._users.values()):
                    self._users[handle] = caller
                    return
        raise UsageError(
            f"{describe(handle.names)}: another thread, task or process shares this Lock, and its "
            "`owner` would let both in. If they must share the lock, as in a nested call, call "
            "Client.lock() in each of them. If they must exclude each other, replace `owner` with "
            "`label`"
        )


def explain_own_hold(error: LockBusy, handle: Hold, block: Block | None) -> None:
    """Add a hint to the error if the caller's own request or enclosing block holds the lock."""
    if handle._settings.options.limit:
        return
    request = _request.current.get()
    blocks = [outer for outer in blocks_with_names(handle) if not outer.hold._find_loss()]
    if any(outer.is_open and not allows_reentry(outer, handle, block) for outer in blocks):
        hint = "An enclosing block holds it, and reentrant=False forbids re-entry"
    elif request and request.keeps_a_name_of(handle):
        hint = (
            "Its own request holds it, and may not have committed yet. Background "
            "work gets it only after that request has ended"
        )
    elif blocks:
        hint = (
            "An enclosing block holds it, but only the same task or thread re-enters, "
            "and one thread at a time that it awaits. Others need owner=handle.owner"
        )
    else:
        _keeping.explain_busy(error, handle)
        return
    error.args = (f"{error}. {hint}",)
