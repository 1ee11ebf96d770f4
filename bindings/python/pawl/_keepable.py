"""Keepable: the part of a hold that lets transactions keep it after its release."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, cast

from . import _native as native
from . import _sqlalchemy
from ._connection import Connection
from ._enclosing import transactions_to_outlast
from ._errors import LockLost
from ._flow import Flow
from ._owner import Owner
from ._transaction import Transaction, Wait


class Keepable:
    """Delays the release of a hold until the transactions that need its lock have ended.

    Otherwise the next holder would read the data before the commit. Hold is the only subclass.
    """

    names: tuple[str, ...]
    _connection: Connection
    _pointer: native.LockPointer
    _released: bool
    # The enclosing holds that this one re-enters. Of several equal ones, some may be listed only in
    # the _reentered of the others.
    _reentered: Sequence[Keepable] = ()
    _transactions: Sequence[Transaction] = ()  # those that were open at the acquire
    _flow: Flow | None = None  # the acquirer, if the application uses SQLAlchemy
    _request: Flow | None = None  # the task for which _flow works, or else _flow
    # The unflushed objects of the acquirer's sessions at the acquire, by transaction.
    _snapshots: Mapping[Transaction, object] = MappingProxyType({})
    # The transactions and borrowers for whose end the release is waiting.
    _needed_by: set[Transaction | Keepable] = cast(Any, frozenset())
    # The store accepts one owner per acquire. If a transaction keeps some of the names under another
    # owner, this hold does not request them, and delays the release of the holds that have them.
    _borrowed: Mapping[str, Any] = MappingProxyType({})
    _is_kept = False  # the caller has released the hold, but a transaction still needs it
    _is_for_transaction = False  # acquired by acquire_for_transaction()
    _is_rolled_back = False  # no transaction that has kept the hold has committed
    # Set if neither the application nor a transaction has chosen the owner. A transaction that
    # begins only under this lock then uses that owner for its other locks.
    _label_of_new_owner: str | None = None
    _min_hold_ends_at = 0.0

    if TYPE_CHECKING:

        @property
        def owner(self) -> Owner: ...
        @property
        def _protects_transactions(self) -> bool: ...
        def _abandon(self) -> None: ...
        def _ask_store_for_loss(self, wait: Wait | None) -> bool: ...
        def _find_loss(self) -> LockLost | None: ...
        def _notify_loss(self, error: LockLost) -> None: ...
        def _watch(self, watcher: Callable[[], None]) -> None: ...

    @property
    def _has_ended(self) -> bool:
        return self._released or self._is_kept

    @property
    def _is_in_use(self) -> bool:
        # A minimum hold must reject a duplicate, even one from the same transaction.
        return not self._has_ended or time.monotonic() < self._min_hold_ends_at

    def _join(self, transactions: Iterable[Transaction]) -> None:
        """Make other acquires in the transactions wait for this hold while it is in use."""
        for transaction in transactions:
            for name in self.names:
                users = transaction.users.setdefault((self._connection, name), [])
                users[:] = [*(user for user in users if user._is_in_use and user is not self), self]

    def _keep(self) -> bool:
        """Leave the release to the transactions of the caller and of the acquirer.

        Return False if none needs the lock, so that the caller must release the hold now.
        """
        if self._borrowed:
            self._adopt_losses()
        if not self._has_ended and self._protects_transactions:
            self._keep_for([*transactions_to_outlast(self), *self._transactions])
        if self._borrowed and not self._is_kept:
            self._return_borrowed()
        return self._is_kept

    def _keep_for(self, transactions: Sequence[Transaction]) -> bool:
        # Do not keep a lost lock. Its release raises LockLost now, which stops the work sooner.
        if not transactions or self._find_loss():
            return False
        # Complete the set first, because another thread may end a transaction meanwhile.
        needing = {each for each in transactions if each.needs(self) and self._adds_to(each)}
        self._needed_by = {*needing}
        self._is_rolled_back = bool(needing)
        for transaction in needing:
            self._enlist(transaction)
        self._is_kept = bool(self._needed_by)
        if self._is_kept:
            self._suspend_max_hold()
        else:
            self._is_rolled_back = False
        return self._is_kept

    def _also_keep_for(self, transaction: Transaction) -> None:
        """Make a hold that is already kept outlast one more transaction."""
        if self._adds_to(transaction):
            self._needed_by.add(transaction)
            self._enlist(transaction)

    def _adds_to(self, transaction: Transaction) -> bool:
        # Do not keep a name twice, or a loop would add a hold in the store for each of its rounds.
        return any((self._connection, name) not in transaction.kept for name in self.names)

    def _enlist(self, transaction: Transaction) -> None:
        with transaction.mutex:
            if not transaction.is_open:
                self._needed_by.discard(transaction)
                return
            transaction.at_end.callback(self._leave, transaction)
            transaction.store_checks += [each._ask_store_for_loss for each in self._with_lenders()]
            transaction.loss_checks.append(self._find_loss)
            for name in self.names:
                transaction.kept[self._connection, name] = self._borrowed.get(name, self)
            if self._label_of_new_owner is not None and not self._reentered:
                key = (self._connection, self._label_of_new_owner)
                transaction.owners.setdefault(key, self.owner)
            # These may have been acquired before the transaction began.
            for user in self._with_all_reentered():
                user._join([transaction])

    def _suspend_max_hold(self) -> None:
        """Let a long transaction renew the lock, whose work has ended, until others ask for it."""
        native.lock_keep(self._pointer)

    def _with_all_reentered(self) -> set[Keepable]:
        found: set[Keepable] = set()
        newest = {self}
        while newest:
            found |= newest
            newest = {outer for hold in newest for outer in hold._reentered} - found
        return found

    def _leave(self, transaction: Transaction) -> None:
        if transaction.has_committed:
            self._is_rolled_back = False
        self._needed_by.discard(transaction)
        if not self._needed_by:
            transaction.release(self)

    def _abandon_unless_kept(self) -> None:
        """Release in the background, as the garbage collector may on an unrelated thread."""
        if not self._has_ended and self._protects_transactions:
            transactions = [*self._transactions, *_sqlalchemy.changed_by(self._flow)]
            if not self._keep_for(transactions) and (lost := self._find_loss()):
                for transaction in transactions:
                    transaction.refuse_commit(lost)
        if not self._is_kept:
            self._abandon()

    # ---- Borrowed names ----

    def _names_to_request(self) -> Sequence[str]:
        borrowed = self._borrowed
        return [name for name in self.names if name not in borrowed] if borrowed else self.names

    def _with_lenders(self) -> list[Any]:
        return [self, *dict.fromkeys(self._borrowed.values())]

    def _borrow(self, lenders: Mapping[str, Keepable]) -> None:
        self._borrowed = lenders
        for lender in lenders.values():
            lender._needed_by.add(self)
            lender._watch(lender._notify_borrowers)

    def _notify_borrowers(self) -> None:
        for each in self._needed_by.copy():
            if isinstance(each, Keepable):
                each._adopt_losses()

    def _adopt_losses(self) -> None:
        for lender in self._borrowed.values():
            if self in lender._needed_by and (lost := lender._find_loss()):
                self._notify_loss(lost)

    def _return_borrowed(self) -> None:
        """Release the lenders whose transactions have ended while this hold was in use."""
        for lender in self._borrowed.values():
            lender._needed_by.discard(self)
            if not lender._needed_by:
                lender._abandon()
