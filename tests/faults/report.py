"""The measurements of a run, and the result of each check."""

import collections
import itertools

import checks
import trends
from history import MS, S, STALL, STORE


def counts(names):
    return ", ".join(f"{name} {n}" for name, n in sorted(collections.Counter(names).items()))


def fault_table(history, grants, doubles):
    """For the faults of the store, show the longest time without a grant and the locks lost."""
    yield f"{'fault':30} count  no grants (s)  lost locks  double grants"
    losses = [op.lost[0] for op in history.ops if op.lost]
    for name in sorted({fault.name for fault in history.faults} - {"cold_start"}):
        faults = [fault for fault in history.faults if fault.name == name]
        row = f"{name:30} {len(faults):5}"
        if STORE in faults[0].targets and name != STALL:
            gap = max(
                after - before
                for fault in faults
                for before, after in itertools.pairwise(
                    [fault.begin, *(at for at in grants if fault.begin < at < fault.end), fault.end]
                )
            )
            lost = sum(
                fault.begin < at < fault.end + history.settings.lease_ns / 3
                for fault in faults
                for at in losses
            )
            doubled = sum(excuse in faults for _, _, excuse in doubles)
            row += f" {gap / S:14.1f} {lost:11} {doubled:14}"
        yield row


def lines(history, violations):
    grants = [op for ops in history.grants.values() for op in ops]
    doubles = checks.double_grants(history)
    miscounted = {holder for holder, *_ in checks.wrong_counts(history)}
    unexcused = {holder for holder, _, is_excused in checks.wrong_counts(history) if not is_excused}
    writes = list(checks.fenced_writes(history))
    margins = [
        other.granted - one.until
        for one, other in checks.successions(history)
        if one.until
        and one.release > other.granted
        and not one.is_job
        and not checks.voided_by(history, one, other.granted)
    ]
    takeovers = [took / history.settings.lease_ns for _, took, _ in checks.takeovers(history)]
    yield from fault_table(history, sorted(op.got for op in grants if "{" in op.key), doubles)
    yield f"grants: {len(grants)} ({counts(op.mode for op in grants)})"
    yield f"results: {counts(op.result or 'none' for op in history.ops)}"
    yield f"orders by status: {counts(order.status for order in history.orders)}"
    yield (
        f"double grants: {len(doubles)}, of which {sum(bool(excuse) for *_, excuse in doubles)} "
        "after faults outside the guarantee"
    )
    yield (
        f"wrong hold counts: {len(miscounted)}, of which {len(miscounted - unexcused)} "
        "with two primaries or older data"
    )
    yield f"fenced writes: {len(writes)}, of which {sum(not ok for _, ok, _ in writes)} rejected"
    if history.writes:
        yield (
            f"ledger: {len(history.ledger)} rows, of which {len(checks.stale_writes(history))} "
            f"stale ({counts(history.writes.elements())})"
        )
    if margins:
        yield f"shortest time from a holder's deadline to the next grant: {min(margins) // MS} ms"
    if takeovers:
        yield f"takeovers from a dead holder: {len(takeovers)}, at most {max(takeovers):.2f} leases"
    yield from trends.report(history)
    for title, found in violations.items():
        yield f"{'FAILED' if found else 'ok':7}{title}"
        yield from (f"         {line}" for line in found[:10])
        if found[10:]:
            yield f"         and {len(found) - 10} more"
