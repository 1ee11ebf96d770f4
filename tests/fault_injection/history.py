"""The history of a run: every operation of every caller, out of the event files.

Times are nanoseconds of CLOCK_BOOTTIME, which all processes of one machine share."""
import bisect
import glob
import os

NEVER = 1 << 62
# After these a `pawl run` may be unable to end its job before the lease is over: see pawl-run(1).
LOOSE_JOBS = ("pawl run stopped", "pawl run killed", "machine frozen")


class Op:
    """One acquire and what followed. ask <= got; rel: its release was asked for; end: answered."""
    __slots__ = ("name", "who", "key", "wait_ms", "owner", "ask", "got", "result", "token", "until",
                 "said", "rel", "end", "end_result", "lost", "count", "inner", "granted", "dead",
                 "claims", "order")

    def __init__(self, name, key="", ask=0):
        self.name, self.key, self.ask = name, key, ask
        self.who = name[:name.index("g")] if name[0] == "w" else name.split(".")[0]
        self.wait_ms, self.owner = 0, ""
        self.got = self.rel = self.end = self.granted = self.dead = NEVER
        self.result = self.end_result = self.lost = None
        self.token = self.until = self.said = self.count = 0
        self.inner = []  # (result, token, count) of re-entries
        self.claims = []  # when the job of a `pawl run` said that it lives
        self.order = 0  # among the grants of its key, from 1

    @property
    def process(self):
        """Each job of a `pawl run` has one of its own."""
        return self.name.split(".")[0] if self.name[0] == "w" else self.name

    @property
    def held(self):
        return self.result == "PAWL_OK"

    def believe_until(self, loose_ns):
        """A job holds because it lives; once nobody can end it, that says nothing any more. Nor
        does the first word of one that was stopped as it began, after the last look at its lock."""
        if loose_ns < self.said:
            first = self.got if self.got <= loose_ns else self.granted
            self.said = self.until = max([first] + [at for at in self.claims if at <= loose_ns])


def is_late(op, before):
    """Was @op granted before that one, though its answer came later? A lower token says so of two
    that were asked for and held at once."""
    return op.token < before.token and op.ask < before.got and \
        op.granted < min(before.rel, before.until)


def place_of(grants, i):
    """Where that grant belongs, whose answer may have come late, even after others had come and
    gone: between those with a lower and a higher token, as far as it had been asked for by then. Is
    its token lower than that of all before, then tokens had fallen, and it says nothing."""
    op, place = grants[i], i
    while place > 0 and op.token < grants[place - 1].token and op.ask < grants[place - 1].granted:
        place -= 1
    if place == 0:
        return 0 if is_late(op, grants[0]) else i
    return place if grants[place - 1].token < op.token else i


def put_in_order(grants):
    """By time: tokens may fall where data and clock are lost, which C2 judges."""
    grants.sort(key=lambda op: (op.granted, op.token))
    for i in range(1, len(grants)):
        grants.insert(place_of(grants, i), grants.pop(i))
    for i, op in enumerate(grants, 1):
        op.order = i


class History:
    def __init__(self):
        self.ops = {}
        self.byes, self.bad = [], []
        self.by_key = {}

    def read(self, folder):
        for path in glob.glob(os.path.join(folder, "*.events")):
            with open(path, encoding="ascii") as file:
                for line in file:
                    words = line.split()
                    self.take(int(words[0]), words[1], words[2:])
        return self

    def take(self, at, kind, words):
        """One event. Lines of one operation come in order."""
        if kind == "ask":
            op = self.ops[words[0]] = Op(words[0], words[1], at)
            op.wait_ms, op.owner = int(words[2]), words[3]
        elif kind in ("bye", "bad"):
            getattr(self, "byes" if kind == "bye" else "bad").append(words)
        elif kind in ("in", "outof", "out"):
            self.take_inner(at, kind, words)
        else:
            getattr(self, "on_" + kind)(self.ops[words[0]], at, words[1:])

    @staticmethod
    def on_got(op, at, words):
        op.got, op.result, op.token = at, words[0], int(words[1])
        if op.held:
            op.said, op.until, op.count = at, at + int(words[2]) * 10**6, int(words[3])

    @staticmethod
    def on_chk(op, at, words):
        if words[0] == "PAWL_OK":
            op.said = max(op.said, at)
            op.until = max(op.until, at + int(words[1]) * 10**6)
            if op.who[0] == "r":
                op.claims.append(at)

    @staticmethod
    def on_rel(op, at, _):
        op.rel = at

    @staticmethod
    def on_end(op, at, words):
        op.end, op.end_result = at, words[0]

    @staticmethod
    def on_lost(op, at, words):
        op.lost = (at, words[0])

    @staticmethod
    def on_ran(op, at, words):
        """`pawl run` has ended: its lock is given back, or it never had one."""
        code = int(words[0])
        if op.result is None and code == 246:
            op.got, op.result = at, "PAWL_TIMEOUT"
        elif op.held:
            op.rel = min(op.rel, at)
            op.end, op.end_result = at, "PAWL_OK" if code == 0 else f"code {code}"

    def take_inner(self, at, kind, words):
        """A re-entry. If the outer hold was lost before, it is a grant of its own."""
        outer = self.ops[words[0]]
        name = words[0] + ".in"
        if kind == "in":
            result, token, count = words[1], int(words[2]), int(words[3])
            outer.inner.append((result, token, count))
            if result == "PAWL_OK" and token != outer.token:
                op = self.ops[name] = Op(name, outer.key, outer.got)
                op.got, op.result, op.token, op.said, op.count = at, result, token, at, count
        elif name in self.ops:
            if kind == "outof":
                self.ops[name].rel = at
            else:
                self.ops[name].end, self.ops[name].end_result = at, words[1]

    def arrange(self, offset_at, odd_clock, spans):
        """Grants of each key in order, each dated as exactly as can be known: a token is the
        server's time in microseconds, but where its clock was odd meanwhile."""
        for op in self.ops.values():
            if op.held:
                self.by_key.setdefault(op.key, []).append(op)
                at = op.token * 1000 - offset_at(op.got)
                odd = any(begin <= op.got and op.ask <= end for begin, end in odd_clock)
                op.granted = at if op.ask <= at <= op.got and not odd else op.got
            if op.end == NEVER:
                op.dead = spans.after(op.who, op.ask)
            if op.who[0] == "r" and op.held:
                op.believe_until(min([fault.begin_ns for fault in spans.between(
                    op.ask, op.said, op.who) if fault.name in LOOSE_JOBS], default=NEVER))
        for grants in self.by_key.values():
            put_in_order(grants)

    def grants(self):
        for key, grants in self.by_key.items():
            for one, other in zip(grants, grants[1:]):
                yield key, one, other


class Spans:
    """Faults by time: which of them hit @who between two moments?"""

    def __init__(self, faults):
        self.faults = sorted((fault for fault in faults if fault.end_ns),
                             key=lambda fault: fault.begin_ns)
        self.begins = [fault.begin_ns for fault in self.faults]
        self.longest = max([fault.end_ns - fault.begin_ns for fault in self.faults], default=0)

    def between(self, begin, end, who=None, tail_ns=0):
        first = bisect.bisect_left(self.begins, begin - self.longest - tail_ns)
        last = bisect.bisect_right(self.begins, end)
        return [fault for fault in self.faults[first:last]
                if fault.end_ns + tail_ns >= begin and (who is None or fault.hits(who))]

    def after(self, who, at):
        """When did the process in this slot die after this moment?"""
        first = bisect.bisect_left(self.begins, at)
        for fault in self.faults[first:]:
            if "killed" in fault.name and fault.hits(who) and fault.whom != "all":
                return fault.begin_ns
        return NEVER
