"""Checks of a client history that need no knowledge of the store."""
import collections
import dataclasses
import time


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclasses.dataclass
class Hold:
    """One grant of one key. A multi-key lock has one per key. Times are seconds from now()."""

    client: int
    key: str
    token: int
    called: float  # before the acquire call
    start: float  # after it returned
    deadline: float = 0  # the latest that the handle reported
    released: float = 0  # before the release call
    shared: bool = False
    limit: int = 0
    min_hold: float = 0

    @property
    def exclusive(self):
        return not self.shared and not self.limit

    @property
    def end(self):
        return min(self.deadline, max(self.released, self.called + self.min_hold))


def valid_in_order(holds):
    """Omit grants that had expired by the time a paused client saw them."""
    return sorted((hold for hold in holds if hold.start < hold.end), key=lambda hold: hold.start)


def double_grants(holds):
    """Yield (hold, earlier hold) where conflicting holds were valid at the same time."""
    active = collections.defaultdict(list)
    for hold in valid_in_order(holds):
        others = [other for other in active[hold.key] if other.end > hold.start]
        conflicts = [other for other in others if not (hold.shared and other.shared)
                     and not len(others) < hold.limit == other.limit]
        if conflicts:
            yield hold, conflicts[0]
        active[hold.key] = [*others, hold]


def token_regressions(holds):
    """Yield (hold, earlier hold) where a token is not above that of a conflicting predecessor."""
    earlier = collections.defaultdict(dict)  # the highest exclusive and non-exclusive hold
    for hold in valid_in_order(holds):
        highest = earlier[hold.key]
        for other in highest.values():
            if (hold.exclusive or other.exclusive) and hold.token <= other.token:
                yield hold, other
        if hold.token >= highest.get(hold.exclusive, hold).token:
            highest[hold.exclusive] = hold


def fenced_writes(holds):
    """Replay the history at a resource that rejects tokens below the highest that it has seen.

    Each exclusive holder writes after acquiring and before releasing, even if it lost the lock.
    Returns the number of rejected writes, and (hold, successor) for each stale write accepted.
    """
    writes = [(at, hold) for hold in holds if hold.exclusive for at in (hold.start, hold.released)]
    accepted, newest, rejected, stale = {}, {}, 0, []
    for _, hold in sorted(writes, key=lambda write: write[0]):
        if hold.called >= newest.get(hold.key, hold).called:
            newest[hold.key] = hold
        last = accepted.get(hold.key, hold)
        if hold.token < last.token:
            rejected += 1
            continue
        if newest[hold.key].called > hold.start:
            stale.append((hold, newest[hold.key]))
        elif last is not hold and last.token == hold.token:
            stale.append((hold, last))
        accepted[hold.key] = hold
    return rejected, stale


def without_progress(holds, since, expected):
    """Return those of the expected clients and keys that have had no grant since that time."""
    return set(expected) - {name for hold in holds if hold.start > since
                            for name in (hold.client, hold.key)}
