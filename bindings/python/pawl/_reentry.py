"""Chooses the owner of an acquire, which decides whether it re-enters a lock."""

from __future__ import annotations

import os
import threading
import weakref

from . import _keeping, _request
from . import _native as native
from ._block import Block, TransactionBlock, blocks_with_names
from ._errors import LockBusy, UsageError, describe
from ._hold import Hold, Settings
from ._loans import Reentry, allows_reentry, are_rival_generators
from ._owner import Owner, scope_owner
from ._task import current_task
from ._transaction import keys_of


def choose_owner(
    handle: Hold, block: Block | None, reentry: Reentry, guard: OwnerGuard | None
) -> Owner | None:
    """Return the owner to acquire as, and set the outer holds that the acquire re-enters.

    An explicit owner comes first. Next are the enclosing blocks that hold one of the names, and
    then the owner of pawl.owner(). Otherwise the owner is new, and re-enters nothing.
    """
    settings = handle._settings
    explicit, reentrant = settings.owner, settings.reentrant
    owner = explicit or (scope_owner() if reentrant else None)
    enclosing = [outer.hold for outer in reentry.enclosing]
    if _keeping.follows_transactions():
        _keeping.begin_acquire(handle, block, enclosing)
    # Each acquire of a semaphore must take its own permit, so it gets a new owner.
    if settings.options.mode == native.MODE_SEMAPHORE and not explicit:
        return new_owner(settings) or (owner and Owner(owner.label))
    if enclosing or isinstance(block, TransactionBlock):
        outer = handle._outer = [] if explicit else _find_outer(handle, block, reentry)
        owner = outer[0].owner if outer else owner
        handle._reentered = [held for held in enclosing if held in outer or held.owner == owner]
        for held in handle._reentered:
            held._check_reentry()
    if guard:
        guard.admit(handle)
    return None if handle._outer else owner or new_owner(settings)


def _find_outer(handle: Hold, block: Block | None, reentry: Reentry) -> list[Hold]:
    outer = [each.hold for each in reentry.admitting if allows_reentry(each, handle, block)]
    if isinstance(block, TransactionBlock):
        outer += filter(None, map(block.transaction.acquired.get, keys_of(handle)))
    # A handle from acquire() can outlive the enclosing blocks. It gets their owner only if it needs
    # no further name. Otherwise other code with that owner could re-enter that name.
    if block or not set(handle.names).difference(
        *(held.names for held in outer), _keeping.kept_names(handle)
    ):
        return outer
    return []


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
    if any(are_rival_generators(outer, block) for outer in blocks):
        hint = (
            "A suspended generator holds it. Finish that generator first, or hold the lock around "
            "both generators instead of inside them"
        )
    elif any(outer.is_open and not allows_reentry(outer, handle, block) for outer in blocks):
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
