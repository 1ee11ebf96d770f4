"""Injects faults on a seeded schedule and records them.

Each cycle has three phases: overlapping random faults, recovery without faults, and a drill
that affects only holders, to measure takeover time in isolation.
"""
import heapq
import json
import random
import threading

from faults import FAULTS, Unavailable
from paths import boot_ns

RECOVERY_S = 5
DRILL_S = 5
DRILLS = (("worker killed", "worker stopped", "worker killed", "worker stopped"),
          ("replies delayed then stalled",) * 3)
PERSISTENCE = ("always", "none", "everysec")


class Fault:
    """An injected fault. Times are CLOCK_BOOTTIME. If the fault can make the server lose a lock,
    voids_until_ns is the last time at which that can happen.
    """

    def __init__(self, name, targets, begin_ns, voids_until_ns=None):
        self.name, self.targets, self.begin_ns = name, targets, begin_ns
        self.voids_until_ns = voids_until_ns
        self.end_ns = None

    def hits(self, actor):
        return actor in self.targets.split() or self.targets == "all"

    @classmethod
    def from_json(cls, line):
        fields = json.loads(line)
        fault = cls(fields["fault"], fields["targets"], fields["begin_ns"],
                    fields["voids_until_ns"])
        fault.end_ns = fields["end_ns"]
        return fault

    def to_json(self):
        return json.dumps({
            "fault": self.name,
            "targets": self.targets,
            "begin_ns": self.begin_ns,
            "end_ns": self.end_ns,
            "voids_until_ns": self.voids_until_ns
        })


class Injector:
    def __init__(self, workload, store, seed, crowd, throttler):
        self.workload, self.store, self.crowd, self.throttler = workload, store, crowd, throttler
        self.seed = seed
        self.rng = random.Random(f"{seed} injector")
        self.faults, self.recoveries, self.mass_kills, self.crashes = [], [], [], []
        self.running = []  # heap of (end_ns, number, fault, generator, needs)
        self.taken = set()
        self.pause = threading.Event()
        self.n = 0


    def begin(self, kind):
        """Each fault has its own RNG, so that its choices do not affect later faults."""
        rng = random.Random(f"{self.seed} {self.n}")
        self.n += 1
        if kind.needs in self.taken:
            return
        persistence = self.store.persistence
        steps = kind.run(self, rng)
        begin_ns = boot_ns()
        try:
            targets, seconds = next(steps)
        except Unavailable:
            return
        name, voids = kind.name, kind.voids
        if name == "server killed":
            name, voids = f"{name} (aof {persistence})", persistence != "always"
        fault = Fault(name, targets, begin_ns, boot_ns() if voids else None)
        self.faults.append(fault)
        if kind.needs:
            self.taken.add(kind.needs)
        heapq.heappush(self.running, (boot_ns() + int(seconds * 1e9), self.n, fault, steps,
                                      kind.needs))

    def end_due(self, now_ns):
        while self.running and self.running[0][0] <= now_ns:
            _, number, fault, steps, needs = heapq.heappop(self.running)
            last_ns = boot_ns()
            more = next(steps, None)
            if more:
                heapq.heappush(self.running, (boot_ns() + int(more[1] * 1e9), number, fault, steps,
                                              needs))
                continue
            if fault.name == "clock stepped back":  # undoing it steps the clock forward
                self.record_side_effect("clock stepped forward", last_ns)
            fault.end_ns = boot_ns()
            if fault.name == "locks evicted":
                fault.voids_until_ns = fault.end_ns
            self.taken.discard(needs)
        self.revive()

    def revive(self):
        """Restart a dead server. Redis exits on a full disk; any other exit is a crash."""
        if not self.store.has_died():
            return
        full = [entry for entry in self.running if entry[2].name == "disk full"]
        if full:
            return  # restart once the disk has space
        if not any(fault.name == "disk full" and fault.end_ns > boot_ns() - 10**9
                   for fault in self.faults if fault.end_ns):
            self.crashes.append("the server exited unexpectedly")
        self.store.kill()
        self.start_store()

    def start_store(self):
        begin_ns = boot_ns()
        if self.store.start():
            self.record_side_effect("damaged file repaired", begin_ns)

    def record_side_effect(self, name, begin_ns):
        """Record a side effect of another fault that can break mutual exclusion."""
        self.faults.append(Fault(name, "all", begin_ns, boot_ns()))
        self.faults[-1].end_ns = boot_ns()


    def wait_until(self, until_ns):
        self.end_due(boot_ns())  # even if the deadline has already passed
        while (now_ns := boot_ns()) < until_ns:
            next_ns = min([until_ns] + [entry[0] for entry in self.running[:1]])
            self.pause.wait(max(0, min(next_ns - now_ns, 10**8)) / 1e9)
            self.end_due(boot_ns())

    def cycle(self, seconds, mode, drill):
        self.store.persist(mode)
        kinds = list(FAULTS.values())
        weights = [kind.weight for kind in kinds]
        end_ns = boot_ns() + int((seconds - RECOVERY_S - DRILL_S) * 1e9)
        while boot_ns() < end_ns:
            self.begin(self.rng.choices(kinds, weights)[0])
            self.wait_until(min(end_ns, boot_ns() + int(self.rng.expovariate(1.2) * 1e9)))
        while self.running:
            self.wait_until(self.running[0][0] + 1)
        begin_ns, messages = boot_ns(), self.store.n_messages()
        self.wait_until(begin_ns + RECOVERY_S * 10**9)
        self.recoveries.append((begin_ns, boot_ns(), self.store.n_messages() - messages))
        for name in drill:
            self.begin(FAULTS[name])
        self.wait_until(boot_ns() + DRILL_S * 10**9)

    def run(self, seconds):
        """Run cycles of 30 to 60 s, rotating through the persistence modes."""
        n = max(1, round(seconds / (30 if seconds < 300 else 60)))
        for i in range(n):
            self.cycle(seconds / n, PERSISTENCE[i % len(PERSISTENCE)], DRILLS[i % len(DRILLS)])
        while self.running:
            self.wait_until(self.running[0][0] + 1)
