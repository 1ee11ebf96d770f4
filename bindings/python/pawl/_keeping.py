"""Lets a Django transaction acquire the names of the locks that it keeps.

A lock that would end inside a transaction is kept until that transaction ends. It is still held in
the store, so the transaction can acquire its name again only as the same owner. And one acquire can
combine the names of several kept locks only if they all have the same owner. So the locks of a
transaction share an owner, and pawl itself keeps apart the holders that the store then cannot.
"""

from collections.abc import Collection, Sequence

from . import _native as native
from ._atomic import Transaction
from ._hold import Hold
from ._owner import Owner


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
    for transaction in transactions:
        transaction.owners.setdefault(key, owner)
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
