"""The history of a run: the only input of the checks.

Every process appends lines "TIME KIND WORD..." to a file NAME.events. TIME is CLOCK_BOOTTIME in
nanoseconds, which is comparable across processes. History has a method on_KIND for each kind.
"""

import bisect
import collections
import dataclasses
import json
import time

MS = 10**6
S = 10**9
NEVER = 1 << 62
PERMITS = 2  # of the worker's semaphores
MIN_HOLD_NS = 1500 * MS
CLOCK_STEP_NS = 5 * S  # the largest that is injected
STORE = "store"  # the target of a fault that affects every client
STALL = "machine_stalled"


def now():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


@dataclasses.dataclass
class Settings:
    """What the checks need to know about a deployment."""

    lease_ns: int
    dead_waiter_ns: int  # how long a paused or killed waiter can block the queue
    token_is_time: bool  # a token is the server's time of the grant, in microseconds
    exact_busy: bool  # a refused try leaves nothing in the store that could refuse another one
    keeps_locks: bool = False  # no injected fault is long enough to end a lease
    unprotected: bool = False  # the protections are off, so a double grant is expected


@dataclasses.dataclass
class Fault:
    name: str
    targets: list  # names of clients, or STORE
    begin: int
    end: int = 0
    # If the fault is outside the store's guarantee: the last time at which it can lose a lock.
    voids_until: int = 0

    def affects(self, client):
        return STORE in self.targets or client in self.targets


@dataclasses.dataclass(slots=True, eq=False)
class Op:
    """The acquire and release of one name. A multi-key lock has one Op per name."""

    id: str  # CLIENT.GENERATION.CALLER.NUMBER
    key: str
    mode: str
    wait_ns: int
    owner: str
    start: int  # the acquire call runs from `start` to `got`
    got: int = NEVER
    result: str = ""
    token: int = 0
    count: int = 0
    granted: int = NEVER  # the store had made the grant by this time
    last_held: int = 0  # the last time at which the handle reported the lock as held
    until: int = 0  # the latest deadline that the handle reported
    release: int = NEVER  # the release call runs from `release` to `end`
    end: int = NEVER
    end_result: str = ""
    lost: tuple = ()  # (time, result)
    outer: "Op" = None  # the hold that this acquire re-enters

    def __str__(self):
        return f"{self.id} (token {self.token}, at {self.got})"

    @property
    def client(self):
        return self.id.partition(".")[0]

    @property
    def is_job(self):
        return self.id.startswith("run")

    @property
    def held(self):
        return self.result == "PAWL_OK"

    @property
    def reentered(self):
        """If the outer hold was lost, an inner acquire is a new grant instead."""
        return self.outer is not None and self.outer.token == self.token

    @property
    def exclusive(self):
        return self.mode not in ("shared", "semaphore")

    @property
    def valid_until(self):
        """The store must not make a conflicting grant before this time."""
        min_hold = MIN_HOLD_NS if self.mode == "min-hold" else 0
        return min(self.until, max(self.release, self.start + min_hold))


Listing = collections.namedtuple("Listing", "at key owner count left_ms n_holders limit")
Order = collections.namedtuple("Order", "start end service status")


class History:
    def __init__(self, settings, faults=()):
        self.settings = settings
        self.faults = sorted(faults, key=lambda fault: fault.begin)
        self.longest_fault = max((fault.end - fault.begin for fault in faults), default=0)
        self.ops, self.by_id = [], collections.defaultdict(list)
        self.grants = collections.defaultdict(list)  # by key, in order, without re-entries
        self.workers, self.fifo = set(), False
        self.listings, self.orders, self.late_renewals, self.exits = [], [], [], []
        self.quiet_phases, self.samples = [], []
        self.ledger, self.writes = [], collections.Counter()
        self.problems = collections.defaultdict(list)

    @classmethod
    def load(cls, folder):
        faults = [Fault(**json.loads(line)) for line in (folder / "faults.jsonl").open()]
        history = cls(Settings(**json.loads((folder / "settings.json").read_text())), faults)
        for path in folder.glob("*.events"):
            with path.open() as lines:
                history.read(lines)
        return history.sort()

    def read(self, lines):
        for line in lines:
            at, kind, *words = line.split()
            getattr(self, f"on_{kind}")(int(at), *words)

    def sort(self):
        for op in sorted(self.ops, key=lambda op: (op.granted, op.token)):
            if op.held and not op.reentered:
                self.grants[op.key].append(op)
        return self

    def faults_between(self, begin, end, client=None):
        """Return the faults that overlap an interval. With `client`, only those that affect it."""
        first, last = (
            bisect.bisect(self.faults, at, key=lambda fault: fault.begin)
            for at in (begin - self.longest_fault - 1, end)
        )
        return [
            fault
            for fault in self.faults[first:last]
            if fault.end >= begin and (client is None or fault.affects(client))
        ]

    # ---- events of an operation

    def on_acquire(self, at, id, key, mode, wait_ms, owner):
        outer = self.by_id[id.removesuffix(".inner")][0] if id.endswith(".inner") else None
        self.ops.append(Op(id, key, mode, int(wait_ms) * MS, owner, at, outer=outer))
        self.by_id[id].append(self.ops[-1])

    def on_refused(self, at, id, result):
        for op in self.by_id[id]:
            op.got, op.result = at, result

    def on_granted(self, at, id, key, token, count, wall_us):
        op = next(op for op in self.by_id[id] if op.key == key)
        op.got = op.granted = at
        op.result, op.token, op.count = "PAWL_OK", int(token), int(count)
        # Such a token dates the grant more exactly than a reply, which may have been delayed.
        dated = at - (int(wall_us) - op.token) * 1000
        if (
            self.settings.token_is_time
            and op.start <= dated <= at
            and not any(
                fault.name in ("clock_stepped", STALL)
                for fault in self.faults_between(op.start - CLOCK_STEP_NS, at)
            )
        ):
            op.granted = dated

    def on_held(self, at, id, left_ms):
        for op in self.by_id[id]:
            # A paused or killed `pawl run` cannot stop its job in time; see pawl-run(1).
            if op.is_job and any(
                fault.name in ("pawl_run_paused", "pawl_run_killed", STALL)
                for fault in self.faults_between(op.start, at, op.client)
            ):
                return
            op.last_held, op.until = at, max(op.until, at + int(left_ms) * MS)

    def on_lost(self, at, id, result):
        for op in self.by_id[id]:
            op.lost = (at, result)

    def on_release(self, at, id):
        for op in self.by_id[id]:
            op.release = min(op.release, at)

    def on_released(self, at, id, result):
        for op in self.by_id[id]:
            op.end, op.end_result = at, result

    # ---- other events

    def on_opened(self, _at, process, fifo):
        self.fifo = fifo == "1"
        if process.startswith("worker"):
            self.workers.add(process.partition(".")[0])

    def on_closed(self, _at, process, leaked_fds, leaked_threads):
        self.exits.append((process, int(leaked_fds), int(leaked_threads)))

    def on_late(self, at, process):
        self.late_renewals.append((at, process.partition(".")[0]))

    def on_listed(self, at, key, owner, *numbers):
        """A holder as the store reports it."""
        self.listings.append(Listing(at, key, owner, *map(int, numbers)))

    def on_order(self, at, start, service, status):
        self.orders.append(Order(int(start), at, service, int(status)))

    def on_write(self, _at, outcome):
        """A transaction of writers.py has ended."""
        self.writes[outcome] += 1

    def on_ledger(self, _at, position, token):
        """A row that those transactions have left, in the order of the positions."""
        self.ledger.append((int(position), int(token)))

    def on_quiet(self, at, begin, n_notifications):
        """A phase without faults has ended."""
        self.quiet_phases.append((int(begin), at, int(n_notifications)))

    def on_sample(self, at, *words):
        """Measurements for trends.py, as a JSON object."""
        self.samples.append((at, json.loads(" ".join(words))))

    def on_problem(self, _at, kind, *words):
        """A violation that the harness saw directly. kind: order, leak or crash."""
        self.problems[kind].append(" ".join(words))
