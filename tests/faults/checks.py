"""The checks. Each takes a History and yields violations. All of them apply to every store."""

import collections
import itertools
import os

import linear
import trends
from history import CLOCK_STEP_NS, MS, NEVER, PERMITS, S, STALL, STORE

HEARTBEAT_NS = S // 2  # maximum interval between a waiter's requests
PROVISIONAL_NS = 3 * S // 2  # the lease of a grant by handoff, until it is confirmed
JOIN_NS = 2 * S // 5  # maximum time from an acquire call to joining the queue
ALLOWANCE_NS = S  # scheduling delay on a busy machine
NOT_HELD = ("PAWL_EBUSY", "PAWL_ECANCELED")
OWN_THREADS = os.environ.get("PAWL_SANITIZE") == "thread"  # TSan starts a background thread
# The faults that leave two primaries serving, or return a server to older data. In these,
# docs/guarantees.md allows one acquire to be counted twice.
MAY_COUNT_TWICE = (
    "isolated_replica_takes_over",
    "disconnected_replica_promoted",
    "replication_stalled",
    "killed_without_fsync",
)
CHECKS = {}


def check(title):
    return lambda function: CHECKS.setdefault(title, function)


def recent_faults(history, begin, end, client=None):
    """Return the faults during an interval, and those whose effects can last into it."""
    faults = history.faults_between(begin - min(history.settings.lease_ns, 8 * S), end, client)
    return [
        fault
        for fault in faults
        if fault.name != STALL or fault.end + 2 * (fault.end - fault.begin) >= begin
    ]


def voided_by(history, op, at):
    """Return the fault outside the guarantee that may have removed op's lock by this time, or None.
    The holder finds out at its next renewal, or when the lease ends.
    """
    return next(
        (
            fault
            for fault in history.faults_between(op.start, at)
            if op.start <= fault.voids_until >= at - history.settings.lease_ns
        ),
        None,
    )


def overlaps(history, end_of):
    """Yield (earlier hold, conflicting grant before its end, the fault that excuses it or None)."""
    for grants in history.grants.values():
        active = []
        for op in grants:
            active = [other for other in active if end_of(other) > op.granted + MS]
            if op.until < op.granted and op.granted == op.got:
                continue  # It had expired before a paused client saw it, and its time is unknown.
            full = op.exclusive or (op.mode == "semaphore" and len(active) >= PERMITS)
            conflicts = [other for other in active if full or other.exclusive]
            # A delayed reply can make the earlier grant look like the later one.
            excuses = [voided_by(history, one, op.granted) for one in [op, *conflicts]]
            if conflicts:
                yield conflicts[0], op, next(filter(None, excuses), None)
            active.append(op)


def double_grants(history):
    return list(overlaps(history, lambda op: op.valid_until))


def simple_locks(history):
    """Return the grants of the locks that have only exclusive, single-key callers."""
    others = {op.key for op in history.ops if op.mode != "exclusive"}
    return {key: grants for key, grants in history.grants.items() if key not in others}


def successions(history):
    for grants in simple_locks(history).values():
        yield from itertools.pairwise(grants)


@check("mutual exclusion")
def check_exclusion(history):
    doubles = double_grants(history)
    for one, other, excuse in doubles:
        if not excuse:
            yield (
                f"{one.key}: {other} was granted {(one.valid_until - other.granted) // MS} ms "
                f"before the end of {one}"
            )
    if history.settings.unprotected and not doubles:
        yield "expected a double grant with the protections off"


@check("holders are notified of a loss before the next grant")
def check_loss_notification(history):
    for one, other, excuse in overlaps(history, lambda op: op.last_held):
        if not excuse:
            yield (
                f"{one.key}: {one} still reported held {(one.last_held - other.granted) // MS} "
                f"ms after the grant of {other}"
            )


def clock_and_data_lost(history, begin, end):
    """Return when the server's clock was stepped, if it also lost its data, or else 0."""
    faults = history.faults_between(begin - CLOCK_STEP_NS - S, end)
    steps = [fault for fault in faults if fault.name == "clock_stepped"]
    lost = any(fault.voids_until and fault not in steps for fault in faults)
    return steps[0].begin if steps and lost else 0


def token_may_decrease(history, higher, op):
    """docs/guarantees.md allows a lower token only if the server lost its data, its clock was set
    back, and this process received no reply between the higher grant and the clock step.
    """
    stepped = clock_and_data_lost(history, higher.start, op.got)
    process = op.id.split(".")[:2]
    return stepped and not any(
        higher.got < before.start
        and before.got < stepped
        and before.id.split(".")[:2] == process
        and (before.held or before.result == "PAWL_EBUSY")
        for before in history.ops
    )


def fenced_writes(history):
    """Replay the exclusive holds at a resource that accepts only the highest token that claimed it.

    A holder claims when its acquire returns. It writes when it releases, even if it lost the lock.
    Yields (writer, whether the write was accepted, a later holder that has already tried to claim).
    """
    for grants in history.grants.values():
        steps = [
            (at, is_write, op)
            for op in grants
            if op.exclusive
            for is_write, at in enumerate((op.got, op.release))
            if at != NEVER
        ]
        claim = newest = None
        for _, is_write, op in sorted(steps, key=lambda step: step[:2]):
            if is_write:
                yield op, op.token == claim.token, newest if newest.start > op.got else None
                continue
            claim = op if not claim or op.token > claim.token else claim
            newest = op if not newest or op.start > newest.start else newest


@check("fencing: tokens increase, stale writes are rejected, and each order is placed once")
def check_fencing(history):
    for grants in history.grants.values():
        earliest = {}  # of the exclusive and the other grants with a higher token
        for op in sorted(grants, key=lambda op: (-op.token, op.got)):
            for higher in earliest.values():
                if (
                    (op.exclusive or higher.exclusive)
                    and higher.got < op.start
                    and not token_may_decrease(history, higher, op)
                ):
                    yield f"{op.key}: the token of {op} is not above that of {higher}"
            if op.got <= earliest.get(op.exclusive, op).got:
                earliest[op.exclusive] = op
        first = {}
        for op in (op for op in grants if op.exclusive):
            same = first.setdefault(op.token, op)
            if same is not op and not token_may_decrease(history, same, op):
                yield f"{op.key}: {op} has the same token as {same}"
    for op, accepted, successor in fenced_writes(history):
        if accepted and successor and not token_may_decrease(history, op, successor):
            yield f"{op.key}: a stale write of {op} was accepted after {successor}"
    yield from history.problems["order"]


def stale_writes(history):
    """Return the pairs of ledger rows in which the position repeats or the token falls."""
    return [
        (earlier, later)
        for earlier, later in itertools.pairwise(history.ledger)
        if later[0] == earlier[0] or later[1] <= earlier[1]
    ]


@check("no stale write passes pawl.assert_held()")
def check_ledger(history):
    for earlier, later in [] if history.settings.unprotected else stale_writes(history):
        yield f"the ledger has (position, token) {later} after {earlier}"
    if history.writes and not history.ledger:
        yield "nothing was written"


def is_excess_excused(history, excess, acquires, at):
    """Each acquire that overlapped a fault of MAY_COUNT_TWICE by this time excuses one count."""
    n_excused = sum(
        any(
            fault.name in MAY_COUNT_TWICE
            for fault in history.faults_between(op.start, min(op.got, at))
        )
        for op in acquires
        if op.start <= at
    )
    return 0 < excess <= n_excused


def wrong_counts(history):
    """Yield ((key, owner), description, whether a fault excuses it) for each wrong hold count."""
    acquires = collections.defaultdict(list)
    for op in history.ops:
        acquires[op.key, op.owner].append(op)
        if (
            op.held
            and op.reentered
            and op.count != 2
            and not any(
                fault.name == "request_repeated"
                for fault in history.faults_between(op.outer.start, op.got, op.client)
            )
        ):
            yield (
                (op.key, op.owner),
                f"{op} entered twice, and its count was {op.count}",
                is_excess_excused(history, op.count - 2, [op.outer, op], op.got),
            )
    for seen in history.listings:
        ops = acquires[seen.key, seen.owner]
        excess = seen.count - (len(ops) or 2)
        if excess > 0:
            yield (
                (seen.key, seen.owner),
                f"the store reports {seen}",
                is_excess_excused(history, excess, ops, seen.at),
            )


@check("hold counts are correct in the client and in the store")
def check_counts(history):
    for _, description, is_excused in wrong_counts(history):
        if not is_excused:
            yield description
    for seen in history.listings:
        if seen.left_ms == -1 or 0 < seen.limit < seen.n_holders:
            yield f"the store reports {seen}"


def takeovers(history):
    """Yield (grant, time taken, time allowed) where a healthy waiter succeeded a dead holder."""
    settings = history.settings
    for one, other in successions(history):
        gone = max(
            (
                fault.begin
                for fault in history.faults_between(one.got, other.granted)
                if fault.targets == [one.client]
                and fault.name in ("client_killed", "client_paused", "client_isolated")
            ),
            default=0,
        )
        if (
            gone
            and one.release > other.granted
            and not recent_faults(history, gone, other.got, other.client)
        ):
            dead_waiters = len(recent_faults(history, gone, other.got)) - 1
            yield (
                other,
                other.got - max(gone, other.start),
                settings.lease_ns
                + HEARTBEAT_NS
                + ALLOWANCE_NS
                + settings.dead_waiter_ns * dead_waiters,
            )


def expected_notifications(history, begin, end):
    """Estimate how many notifications Redis sends for the handoffs between two times.

    A handoff notifies the new holder. It also notifies the waiter that is now first, if that is an
    exclusive waiter of another client: see invite_successor() in handoff.lua.
    """
    waiters = collections.defaultdict(list)
    for op in history.ops:
        if op.wait_ns and op.start <= end and begin <= op.got < NEVER:
            waiters[op.key].append(op)
    total = sum(begin <= order.end <= end for order in history.orders) // 2
    for key, grants in history.grants.items():
        for one, other in itertools.pairwise(grants):
            if begin <= other.got <= end and other.start < one.release:
                behind = [op for op in waiters[key] if op.start < other.got < op.got]
                first = min(behind, key=lambda op: op.start, default=None)
                is_invited = first and first.exclusive and first.client != other.client
                total += 2 if is_invited else 1
    return total


@check("waiters acquire in time")
def check_waits(history):
    for op, took, allowed in takeovers(history):
        if took > allowed:
            yield f"{op.key}: {op} got the lock of a dead holder after {took // MS} ms"
    handoffs = [
        (one, other)
        for one, other in successions(history)
        if other.start < one.release < other.granted
    ]
    for one, other in handoffs:
        if other.got - one.release > HEARTBEAT_NS + ALLOWANCE_NS and not recent_faults(
            history, one.release - 2 * S, other.got
        ):
            yield f"{one.key}: {other} came {(other.got - one.release) // MS} ms after the release"
    for begin, end, n_notifications in history.quiet_phases:
        n_expected = expected_notifications(history, begin, end)
        if n_notifications > 20 + 1.2 * n_expected:
            yield f"{n_notifications} notifications, but the handoffs needed only {n_expected}"


@check("every client and every lock makes progress after the faults")
def check_progress(history):
    def users(op):
        return op.client, op.key.partition(".")[0]

    if not history.grants:
        yield "nothing was granted"
    expected = history.workers | {users(op)[1] for op in history.ops}
    for begin, end, _ in history.quiet_phases:
        if sum(stall.end - stall.begin for stall in history.faults_between(begin + 1, end)) > S:
            continue
        active = {
            user
            for grants in history.grants.values()
            for op in grants
            if op.got <= end and op.last_held >= begin
            for user in users(op)
        }
        for name in sorted(expected - active):
            yield f"{name}: no lock was held in the {(end - begin) // S} s after {begin}"


@check("no descriptor, thread, process or key leaks")
def check_leaks(history):
    for process, fds, threads in history.exits:
        if fds != 0 or threads != OWN_THREADS:
            yield f"{process} leaked {fds} descriptors and {threads} threads"
    yield from history.problems["leak"]


@check("errors need a fault, and calls respect their timeouts")
def check_results(history):
    for op in history.ops:
        if not op.result or op.is_job or recent_faults(history, op.start, op.got, op.client):
            continue
        if not op.held and op.result not in NOT_HELD:
            yield f"{op}: {op.result} without a fault"
        late = op.got - op.start - op.wait_ns - PROVISIONAL_NS - ALLOWANCE_NS
        if late > 0:
            yield f"{op}: {op.result} came {late // MS} ms too late"
    for order in history.orders:
        if order.status not in (200, 409) and not recent_faults(history, order.start, order.end):
            yield f"{order} failed without a fault"


@check("losses and late renewals need a fault")
def check_losses(history):
    lease_ns = history.settings.lease_ns
    for op in (op for op in history.ops if op.lost):
        at, result = op.lost
        faults = recent_faults(history, at - lease_ns, at, op.client)
        if history.settings.keeps_locks:
            faults = [
                fault
                for fault in faults
                if fault.name == STALL and fault.end - fault.begin > lease_ns / 4
            ]
        if not faults:
            yield f"{op}: {result} without a fault that explains it"
    for at, client in history.late_renewals:
        if not recent_faults(history, at - lease_ns, at, client):
            yield f"{client}: a late renewal before {at} without a fault"


@check("a grant whose reply was lost is released or expires")
def check_orphans(history):
    last_seen = {(seen.key, seen.owner): seen.at for seen in history.listings}
    for op in history.ops:
        seen = last_seen.get((op.key, op.owner), 0)
        if op.result not in ("PAWL_EINDETERMINATE", "PAWL_EPARTIAL") or op.outer or seen < op.got:
            continue
        # A new leader restarts all leases, and a clock that is set back delays their end.
        since = max(
            [op.got]
            + [
                fault.end + CLOCK_STEP_NS * (fault.name == "clock_stepped")
                for fault in history.faults_between(op.got, seen, STORE)
            ]
        )
        if seen - since > history.settings.lease_ns + PROVISIONAL_NS + ALLOWANCE_NS:
            yield f"{op}: an orphaned lock remained for {(seen - op.got) // MS} ms"


@check("FIFO order, if the store promises it")
def check_order(history):
    for grants in simple_locks(history).values() if history.fifo else ():
        waiting = None  # the earliest request among those granted later
        for op in reversed(grants):
            if (
                waiting
                and waiting.start + JOIN_NS < op.start
                and not recent_faults(history, waiting.start - 2 * S, op.got)
            ):
                yield (
                    f"{op.key}: {op} overtook {waiting}, which started "
                    f"{(op.start - waiting.start) // MS} ms earlier"
                )
            # The start of `pawl run` is recorded before its process exists.
            if op.wait_ns and not op.is_job and (not waiting or op.start < waiting.start):
                waiting = op


def unreported_hold(history, op):
    """Return the interval in which op may have blocked a try without holding a reported grant."""
    faulty = recent_faults(history, op.start, min(op.got, op.start + op.wait_ns + S), op.client)
    if op.held:
        return op.start, op.got if faulty else op.start
    if op.result not in NOT_HELD or faulty:
        return op.start, min(op.got, op.start + op.wait_ns) + 3 * history.settings.lease_ns
    if not history.settings.exact_busy:
        return op.start, op.got + HEARTBEAT_NS
    # A waiter that gave up can only have received a handoff near the end of its wait.
    return (op.got - HEARTBEAT_NS, op.got + PROVISIONAL_NS) if op.wait_ns else (0, 0)


@check("the history is linearizable")
def check_linearizable(history):
    def expiry(op):
        fault = voided_by(history, op, op.until)
        return min(op.until, fault.begin) if fault else op.until

    by_key = collections.defaultdict(list)
    for op in history.ops:
        by_key[op.key].append(op)
    for key, grants in simple_locks(history).items():
        grants = [op for op in grants if not clock_and_data_lost(history, op.start, op.got)]
        if pair := linear.fast(grants, expiry):
            yield f"{key}: no order of {pair[0]} and {pair[1]} is possible"
        if key.endswith(".0"):
            continue  # Only the names that rotate have histories short enough to search.
        unclear = {op: unreported_hold(history, op) for op in by_key[key]}
        # A fault of the store can bring a released lock back, and so can a repeated request.
        tries = [
            op
            for op in by_key[key]
            if op.result == "PAWL_EBUSY"
            and not op.wait_ns
            and not any(
                STORE in fault.targets or fault.name == "request_repeated"
                for fault in recent_faults(history, op.start - CLOCK_STEP_NS, op.got)
            )
            and not any(
                other is not op and begin < op.got and op.start < end
                for other, (begin, end) in unclear.items()
            )
        ]
        if linear.exhaustive(linear.steps_of(grants, tries, expiry)) is False:
            yield f"{key}: no order explains the history"


@check("no process crashes, and no output contains a password or hold ID")
def check_output(history):
    yield from history.problems["crash"]


check("no growth of memory, descriptors, threads, keys or latency in a long soak")(trends.check)
