"""The ten checkers. Each takes the record of a run and returns what is violated, as lines; what it
measured on the way goes into record.figures. Where the machine was overloaded, they excuse what
depends on being scheduled in time, and nothing else."""
import collections

import linear
from history import NEVER
from paths import OWN_THREADS

MS = 10**6
S = 10**9
LEASE_NS = 2 * S
PERIOD_NS = S // 2     # a waiter asks again after this at the latest
CLAIM_NS = 3 * S // 2  # what a frozen waiter may cost those behind it
JOIN_NS = 2 * S // 5   # from the call of an acquire to its place in the queue
STEP_NS = 5 * S        # the injector sets a clock by no more
ALLOWANCE_NS = S       # for being scheduled on a busy machine
CHECKS = []


def check(title):
    def keep(function):
        CHECKS.append((f"C{len(CHECKS) + 1}", title, function))
        return function
    return keep


class Record:
    """What a run leaves to be judged."""

    def __init__(self, history, spans, calms=(), crowds=()):
        self.history, self.spans = history, spans
        self.calms, self.crowds = calms, crowds  # [(begin, end, messages)], [(killed at, waiters)]
        self.judge = []      # (at, what, key, token, owner, ok, value)
        self.late_ns = []    # of the ticker
        self.looks = []      # (at, store.look())
        self.workers = []    # slots
        self.problems = collections.defaultdict(list)  # "resource", "leak", "crash": lines
        self.figures = {}

    @property
    def overloaded(self):
        return bool(self.late_ns)

    def voided(self, op, until):
        """The fault by which the server may have forgotten this hold before @until. Its holder
        learns of it at the next renewal, and at the latest when the lease is over."""
        for fault in self.spans.between(op.ask, until):
            last_ns = fault.voids_until_ns or 0
            if op.ask <= last_ns and until <= last_ns + LEASE_NS:
                return fault
        return None

    def excuse(self, op):
        fault = self.voided(op, max(op.until, op.said))
        return max(op.ask, fault.begin_ns) if fault else NEVER

    def quiet(self, begin, end):
        """No fault at work, nor just gone."""
        return not self.spans.between(begin, end, tail_ns=2 * S)


def name(one, other):
    return (f"{other.key}: {other.name} (token {other.token}) was granted while {one.name} "
            f"(token {one.token}) held")


@check("the server never grants twice")
def check_grants(record):
    bad, explained = [], collections.Counter()
    for _, one, other in record.history.grants():
        if other.granted + MS >= min(one.rel, one.until):
            continue
        fault = record.voided(one, other.granted)
        if fault:
            explained[fault.name] += 1
        else:
            bad.append(f"{name(one, other)}, {(min(one.rel, one.until) - other.granted) // MS} ms "
                       "before its end")
    record.figures["explained"] = explained
    return bad


def may_fall(record, higher, op):
    """The one case in which a token need not be above one before (docs/guarantees.md, C): the data is
    lost, the clock is behind, and this client had no answer between the grant of that @higher one
    and the setting of the clock."""
    faults = record.spans.between(higher.ask - STEP_NS - S, op.got)
    clock = [fault for fault in faults if fault.name.startswith("clock stepped")]
    lost = [fault for fault in faults if fault.voids_until_ns and fault not in clock]
    set_ns = min([fault.begin_ns for fault in clock], default=0)
    return bool(clock and lost) and not any(
        before.process == op.process and before.result in ("PAWL_OK", "PAWL_BUSY") and
        higher.got < before.ask and before.got < set_ns for before in record.history.ops.values())


@check("no stale write at the resource, tokens rise")
def check_resource(record):
    bad = list(record.problems["resource"])
    claims, fenced, unfenced = {}, {}, collections.Counter()
    plain, count = {}, collections.Counter()
    for _, what, key, token, owner, ok, value in record.judge:
        mine = (token, owner)
        top = claims.get(key, (0, ""))
        if what == "C" and ok:
            if token < top[0] or (token == top[0] and mine != top):
                bad.append(f"{key}: {token} claimed after {top[0]}")
            claims[key] = mine
        elif what == "W":
            count["written"] += ok
            count["stale"] += mine != top
            count["blocked"] += not ok
            if ok and (mine != top or value != fenced.get(key, 0) + 1):
                bad.append(f"{key}: a stale write of {token} got through (now {top[0]})")
            if ok:
                fenced[key] = value
        elif what == "U":
            unfenced[key] += 1
            plain[key] = value
        elif what == "E":
            count["together"] += not ok
        if what == "C" and not ok:
            count["stale"] += 1
            count["blocked"] += 1
    for grants in record.history.by_key.values():
        soonest = None  # of those with higher tokens
        for op in sorted(grants, key=lambda op: -op.token):
            if soonest and soonest.got < op.ask and not may_fall(record, soonest, op):
                bad.append(f"{op.key}: {op.name} got token {op.token}, not above {soonest.token} "
                           "before it")
            if soonest is None or op.got < soonest.got:
                soonest = op
    record.figures.update(count, fenced_lost=count["written"] - sum(fenced.values()),
                          unfenced_lost=sum(unfenced.values()) - sum(plain.values()))
    return bad


@check("holders know before the lock passes on")
def check_told(record):
    bad, margin = [], NEVER
    for _, one, other in record.history.grants():
        if other.granted >= one.rel:
            continue
        # The end of a job is a release, and tells nothing of a margin.
        if one.until > one.got and not one.claims and not record.voided(one, other.granted):
            margin = min(margin, other.granted - one.until)
        if one.said <= other.granted + MS or record.voided(one, other.granted):
            continue
        bad.append(f"{name(one, other)}, and said so {(one.said - other.granted) // MS} ms later")
    record.figures["margin_ms"] = None if margin == NEVER else margin / MS
    return bad


@check("counts are those of the live holds")
def check_counts(record):
    bad = []
    for op in record.history.ops.values():
        for result, token, count in op.inner:
            again = record.spans.between(op.ask, min(op.end, op.got + 10 * S))
            if result == "PAWL_OK" and token == op.token and count != 2 and \
                    not any(fault.name == "request repeated" for fault in again):
                bad.append(f"{op.name} entered twice, and its count was {count}")
    for _, found in record.looks:
        for key, owners, n_ids, left_ms in found or ():
            if len(owners) != 1 or sum(owners.values()) != n_ids or left_ms == -1:
                bad.append(f"{key} in the store: owners {owners}, {n_ids} holds, {left_ms} ms left")
    return bad


@check("who waits gets its turn in time")
def check_waits(record):
    bad, takeovers = [], []
    for key, one, other in record.history.grants():
        free = one.rel if one.rel < other.granted else NEVER
        gone = min([one.dead] + [fault.begin_ns for fault in record.spans.between(
            one.got, other.got, one.who) if fault.name in ("worker stopped", "cable pulled")])
        if free == NEVER and gone < other.granted:
            others = record.spans.between(gone, other.got)
            if any(fault.hits(other.who) or fault.voids_until_ns for fault in others):
                continue
            took = other.got - max(gone, other.ask)
            takeovers.append(took / LEASE_NS)
            limit = LEASE_NS + PERIOD_NS + ALLOWANCE_NS + CLAIM_NS * (len(others) - 1)
            if took > limit:
                bad.append(f"{key}: {other.name} got the lock of a dead holder after "
                           f"{took // MS} ms")
        elif free < NEVER and other.ask < free and record.quiet(free - 2 * S, other.got) and \
                other.got - free > PERIOD_NS + ALLOWANCE_NS:
            bad.append(f"{key}: released, and {other.name} had it {(other.got - free) // MS} ms "
                       "later")
    bad += check_calms(record)
    record.figures["takeovers"] = sorted(takeovers)
    return [] if record.overloaded else bad


def check_calms(record):
    """After all has healed every worker gets on, and a release wakes one waiter."""
    bad, messages, handed = [], 0, 0
    got = collections.defaultdict(list)
    for op in record.history.ops.values():
        if op.held:
            got[op.who].append(op.got)
    for begin, end, n_messages in record.calms:
        limit = begin + 2 * LEASE_NS + ALLOWANCE_NS
        bad += [f"{who} got no lock within {(limit - begin) // S} s after all had healed"
                for who in record.workers if not any(begin <= at <= limit for at in got[who])]
        messages += n_messages
        handed += sum(begin <= other.got <= end and other.ask < one.rel < other.granted
                      for _, one, other in record.history.grants())
    record.figures["wakeups"] = messages / handed if handed else None
    if handed > 100 and messages > 1.2 * handed:
        bad.append(f"{messages} messages for {handed} handoffs")
    record.figures["crowds"] = [
        (n, (min([op.got for op in record.history.by_key.get("always0", ())
                  if op.granted > at], default=at) - at) / LEASE_NS)
        for at, n in record.crowds if n]
    return bad


@check("nothing is left behind")
def check_leaks(record):
    bad = list(record.problems["leak"])
    for fds, threads in record.history.byes:
        if int(fds) != 0 or int(threads) != OWN_THREADS:
            bad.append(f"a worker ended with {fds} descriptors and {threads} threads too many")
    return bad


def set_back(record, begin, end):
    """Was the server's clock set back meanwhile? Whatever went forward does so at its end."""
    moments = [fault.begin_ns if fault.name == "clock stepped back" else fault.end_ns
               for fault in record.spans.between(begin, end) if fault.name.startswith("clock")]
    return any(begin <= at <= end for at in moments)


@check("every result is true")
def check_results(record):
    bad = []
    results = collections.Counter()
    last_seen = {}
    for at, found in record.looks:
        for _, owners, _, _ in found or ():
            for owner in owners:
                last_seen[owner] = at
    ghosts = []
    # A limit may be shorter than the way to the server and back, on a busy machine more so.
    way_ns = 100 * MS + max(record.late_ns, default=0)
    for op in record.history.ops.values():
        results[op.result or "no answer"] += 1
        if op.result and op.result.startswith("PAWL_E"):
            hurried = 0 < op.wait_ms * MS < way_ns and op.got - op.ask >= op.wait_ms * MS
            if not hurried and not record.spans.between(op.ask, op.got, tail_ns=2 * S):
                bad.append(f"{op.name}: {op.result} though nothing was wrong")
            if op.result in ("PAWL_EINDETERMINATE", "PAWL_ESCRIPT"):
                ghosts.append(max(0, last_seen.get(op.owner, 0) - op.got))
                # What a lost answer left at the store goes by itself: given back, or with its
                # lease, which is longer by as much as the clock is set back.
                limit = LEASE_NS + CLAIM_NS + ALLOWANCE_NS
                if set_back(record, op.got, op.got + ghosts[-1]):
                    limit += STEP_NS
                if ghosts[-1] > limit:
                    bad.append(f"{op.name}: a hold for nobody stayed for {ghosts[-1] // MS} ms")
        if op.lost and record.quiet(op.lost[0] - 2 * LEASE_NS, op.lost[0]):
            bad.append(f"{op.name}: {op.lost[1]} though nothing was wrong")
        late = op.got - op.ask - op.wait_ms * MS - 3 * S // 2 - ALLOWANCE_NS
        if op.result and late > 0 and op.who[0] == "w" and not op.name.endswith(".in") and \
                not record.overloaded and not record.spans.between(op.ask, op.got, op.who):
            bad.append(f"{op.name}: answered {late // MS} ms too late ({op.result})")
    bad += [" ".join(words) for words in record.history.bad]
    record.figures.update(results=results, ghosts=ghosts, unsure_releases=collections.Counter(
        op.end_result for op in record.history.ops.values()
        if op.end_result and op.end_result.startswith("PAWL_E")))
    return bad


@check("first come, first served")
def check_order(record):
    bad, pairs = [], 0
    for grants in record.history.by_key.values():
        waiting = None  # of those that were served later, who had asked first
        for op in reversed(grants):
            if waiting is not None and waiting.ask + JOIN_NS < op.ask and \
                    record.quiet(waiting.ask - 2 * S, op.got):
                bad.append(f"{op.key}: {op.name} overtook {waiting.name}, which had asked "
                           f"{(op.ask - waiting.ask) // MS} ms before")
            pairs += waiting is not None and waiting.ask < op.got
            # `pawl run` is a process that starts only now.
            if op.wait_ms > 0 and op.who[0] == "w" and (waiting is None or op.ask < waiting.ask):
                waiting = op
    record.figures["queued"] = pairs
    return [] if record.overloaded else bad


def unclear_span(record, op):
    """When a grant that the history does not show may have stood. While nothing was wrong on the
    way to the server, one that ended in the queue was handed the lock at its end or never; and one
    that got it had not held it before, by an answer that was lost."""
    if op.held:
        return op.ask, op.got if record.spans.between(op.ask, op.got, op.who) else op.ask
    if op.result in ("PAWL_TIMEOUT", "PAWL_CANCELED") and \
            not record.spans.between(op.ask, op.got, op.who):
        return op.got - PERIOD_NS, op.got + CLAIM_NS
    return op.ask, min(op.got, op.dead) + 3 * LEASE_NS


@check("the history is linearizable")
def check_linear(record):
    bad, gave_up, n = [], 0, 0
    by_key = collections.defaultdict(list)
    for op in record.history.ops.values():
        by_key[op.key].append(op)
    repeated = [(fault.begin_ns, fault.end_ns + 2 * LEASE_NS) for fault in record.spans.faults
                if fault.name == "request repeated"]
    for key, ops in by_key.items():
        pair = linear.fast(record.history.by_key.get(key, ()), record.excuse)
        if pair:
            bad.append(f"fast: {name(*pair)}")
        if not key.startswith("short"):
            continue
        # "Busy" is true if somebody held; whoever had no clear answer may have, for nobody.
        unclear = [unclear_span(record, op) for op in ops
                   if op.result != "PAWL_BUSY"]
        unclear += repeated
        ops = [op for op in ops if op.result != "PAWL_BUSY" or
               not any(begin < op.got and op.ask < end for begin, end in unclear)]
        answer = linear.exhaustive(linear.steps_of(ops, record.excuse))
        n += 1
        gave_up += answer is None
        if answer is False:
            bad.append(f"exhaustive: no order explains the history of {key}")
    record.figures.update(histories=n, gave_up=gave_up)
    return bad


@check("no crash, no secret in any output")
def check_output(record):
    return record.problems["crash"]
