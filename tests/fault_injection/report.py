"""Prints the measurements of a run."""
import collections

from checks import MS


def share(values, part):
    return values[min(len(values) - 1, int(len(values) * part))]


def counts(counter):
    return ", ".join(f"{name} {n}" for name, n in sorted(counter.items())) or "none"


def ambiguous(figures):
    orphans = figures["orphans"]
    left = [orphan for orphan in orphans if orphan > 0]
    text = f"{len(orphans)} acquires: {len(orphans) - len(left)} left nothing"
    if left:
        text += (f", {len(left)} left an orphaned lock for at most {max(left) // MS} ms")
    releases = figures["unconfirmed_releases"]
    return f"{text}; {sum(releases.values())} releases retried ({counts(releases)})"


def rows(record, seconds):
    """Yield (label, value) pairs."""
    figures = record.figures
    faults = collections.Counter(fault.name for fault in record.spans.faults)
    holds = sum(map(len, record.history.by_key.values()))
    takeovers = figures["takeovers"]
    yield "faults", f"{sum(faults.values())} in {seconds:.0f} s"
    for name, n in sorted(faults.items()):
        yield "  " + name, n
    yield "holds", f"{holds} of {len(record.history.ops)} acquires"
    yield "results", counts(figures["results"])
    yield "ambiguous results", ambiguous(figures)
    yield "overlapping grants", \
        f"{sum(figures['explained'].values())} caused by faults outside the guarantee: " \
        f"{counts(figures['explained'])}"
    yield "smallest loss notification margin", f"{figures['margin_ms']:.1f} ms" \
        if figures["margin_ms"] is not None else "no lease expired"
    yield "writes at the fenced register", f"{figures['written']}, {figures['fenced_lost']} lost"
    yield "stale writes", f"{figures['stale']} tried, {figures['blocked']} blocked"
    yield "unfenced register", f"{figures['unfenced_lost']} updates lost"
    yield "critical section overlaps", figures["together"]
    if takeovers:
        yield "takeover from a dead holder", (
            f"p50 {share(takeovers, 0.5):.2f}, p99 {share(takeovers, 0.99):.2f}, "
            f"max {takeovers[-1]:.2f} leases ({len(takeovers)})")
    for n, leases in figures["mass_kills"]:
        yield f"takeover after {n} waiters died", f"{leases:.2f} leases"
    if figures["wakeups"] is not None:
        yield "wake-ups per handoff", f"{figures['wakeups']:.2f}"
    yield "pairs checked for order", figures["queued"]
    yield "histories searched exhaustively", \
        f"{figures['histories']} ({figures['gave_up']} too long)"
    yield "leaks", f"{len(record.problems['leak'])} keys or processes"
    late = max(record.late_ns, default=0)
    yield "machine", f"overloaded: stalled for {late // MS} ms; timing checks skipped" \
        if late else "no stall longer than 200 ms"


def show(record, seconds):
    for what, value in rows(record, seconds):
        print(f"{what:34} {value}")
