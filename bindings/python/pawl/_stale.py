"""Refuses a query that would read old data under a lock that a transaction keeps.

Code may re-enter a kept lock before the transaction commits, as a background task of FastAPI does.
Only the transaction's own connection sees the changes of the previous holder. Through any other
connection, the code would read the data from before them, and could sell the same stock again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from . import _sql
from ._errors import UsageError, describe
from ._flow import Flow, current_flow
from ._footprint import Query
from ._transaction import Transaction


class _Reentry(NamedTuple):
    flow: Flow
    since: float  # when the earliest of the kept locks was requested
    transactions: list[Transaction]


reentries: dict[Any, _Reentry] = {}  # by hold; an ended hold stays until the next call


def note_reentry(hold: Any, kept: Sequence[Any], transactions: Sequence[Transaction]) -> None:
    """Check the queries under `hold`, which re-enters the `kept` holds in these transactions."""
    _forget_ended()
    if hold._settings.outlast_transaction:
        # A hold that only a web request keeps does not know the transactions that need it.
        needing = {each for held in kept for each in held._needed_by or transactions}
        reentries[hold] = _Reentry(
            current_flow(),
            min(held._started_at for held in kept),
            [each for each in needing if isinstance(each, Transaction)],
        )


def _forget_ended() -> None:
    for hold in reentries.copy():
        if hold._has_ended:
            reentries.pop(hold, None)


def check(query: Query) -> None:
    """Raise UsageError if the caller has re-entered a kept lock, and the query misses changes."""
    _forget_ended()
    if not _sql.parse(query.statement).depends_on_data:
        return
    flow, blocks = current_flow(), Transaction.find_blocks()
    for hold, reentry in reentries.copy().items():
        if (
            (reentry.flow == flow or hold in blocks)
            and any(t.can_commit and t.hides(query, reentry.since) for t in reentry.transactions)
            and (reentry.flow == flow or blocks[hold]())
        ):
            raise UsageError(
                f"{describe(hold.names)}: this query would read old data. An open transaction "
                "keeps the lock, and another connection cannot see its changes. Commit before "
                "acquiring the lock again (in FastAPI, commit in the endpoint, because background "
                "tasks run before a dependency commits), or use that transaction for the query. "
                "If the lock does not protect this data, pass outlast_transaction=False"
            )
