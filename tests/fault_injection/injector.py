"""The injector: breaks things by a schedule that the seed decides, and writes down when.

Time goes in cycles: faults, often several at once; a calm in which everything must recover; and a
drill in which only holders are hit, so that takeovers are seen by themselves."""
import heapq
import json
import random
import threading

from faults import FAULTS, Refused
from paths import boot_ns

CALM_S = 5
DRILL_S = 5
DRILLS = (("worker killed", "worker stopped", "worker killed", "worker stopped"),
          ("answers late then none",) * 3)
PERSISTENCE = ("always", "none", "everysec")


class Fault:
    """What was broken, from when to when (CLOCK_BOOTTIME); and if it can make the server forget a
    hold that it has granted, until when."""

    def __init__(self, name, whom, begin_ns, voids_until_ns=None):
        self.name, self.whom, self.begin_ns = name, whom, begin_ns
        self.voids_until_ns = voids_until_ns
        self.end_ns = None

    def hits(self, who):
        return who in self.whom.split() or self.whom == "all"

    @classmethod
    def of_line(cls, line):
        told = json.loads(line)
        fault = cls(told["fault"], told["whom"], told["begin_ns"], told["voids_until_ns"])
        fault.end_ns = told["end_ns"]
        return fault

    def as_line(self):
        return json.dumps({"fault": self.name, "whom": self.whom, "begin_ns": self.begin_ns,
                           "end_ns": self.end_ns, "voids_until_ns": self.voids_until_ns})


class Injector:
    def __init__(self, world, store, seed, crowd, starver):
        self.world, self.store, self.crowd, self.starver = world, store, crowd, starver
        self.seed = seed
        self.rng = random.Random(f"{seed} injector")
        self.faults, self.calms, self.crowds, self.crashes = [], [], [], []
        self.running = []  # heap of (end_ns, number, fault, generator, needs)
        self.taken = set()
        self.pause = threading.Event()
        self.n = 0

    # ---- one fault

    def begin(self, kind):
        """A generator of its own for each: what one draws does not change the next ones."""
        rng = random.Random(f"{self.seed} {self.n}")
        self.n += 1
        if kind.needs in self.taken:
            return
        persistence = self.store.persistence
        steps = kind.run(self, rng)
        begin_ns = boot_ns()
        try:
            whom, seconds = next(steps)
        except Refused:
            return
        name, voids = kind.name, kind.voids
        if name == "server killed":
            name, voids = f"{name} (aof {persistence})", persistence != "always"
        fault = Fault(name, whom, begin_ns, boot_ns() if voids else None)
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
            if fault.name == "clock stepped back":  # going forward again is a step forward
                self.note_instant("clock stepped forward", last_ns)
            fault.end_ns = boot_ns()
            if fault.name == "locks evicted":
                fault.voids_until_ns = fault.end_ns
            self.taken.discard(needs)
        self.revive()

    def revive(self):
        """With "always" a full disk ends the server, as it must; anything else is a crash."""
        if not self.store.has_died():
            return
        full = [entry for entry in self.running if entry[2].name == "disk full"]
        if full:
            return  # started anew when there is room again
        if not any(fault.name == "disk full" and fault.end_ns > boot_ns() - 10**9
                   for fault in self.faults if fault.end_ns):
            self.crashes.append("the server ended by itself")
        self.store.kill()
        self.start_store()

    def start_store(self):
        begin_ns = boot_ns()
        if self.store.start():
            self.note_instant("damaged file repaired", begin_ns)

    def note_instant(self, name, begin_ns):
        """A consequence of another fault, of the kind that voids promise A."""
        self.faults.append(Fault(name, "all", begin_ns, boot_ns()))
        self.faults[-1].end_ns = boot_ns()

    # ---- the schedule

    def wait_until(self, until_ns):
        self.end_due(boot_ns())  # also when the machine stood still until after that
        while (now_ns := boot_ns()) < until_ns:
            next_ns = min([until_ns] + [entry[0] for entry in self.running[:1]])
            self.pause.wait(max(0, min(next_ns - now_ns, 10**8)) / 1e9)
            self.end_due(boot_ns())

    def cycle(self, seconds, mode, drill):
        self.store.persist(mode)
        kinds = list(FAULTS.values())
        weights = [kind.weight for kind in kinds]
        end_ns = boot_ns() + int((seconds - CALM_S - DRILL_S) * 1e9)
        while boot_ns() < end_ns:
            self.begin(self.rng.choices(kinds, weights)[0])
            self.wait_until(min(end_ns, boot_ns() + int(self.rng.expovariate(1.2) * 1e9)))
        while self.running:
            self.wait_until(self.running[0][0] + 1)
        begin_ns, messages = boot_ns(), self.store.n_messages()
        self.wait_until(begin_ns + CALM_S * 10**9)
        self.calms.append((begin_ns, boot_ns(), self.store.n_messages() - messages))
        for name in drill:
            self.begin(FAULTS[name])
        self.wait_until(boot_ns() + DRILL_S * 10**9)

    def run(self, seconds):
        """Whole cycles of 30 to 60 s, each in the next mode of persistence."""
        n = max(1, round(seconds / (30 if seconds < 300 else 60)))
        for i in range(n):
            self.cycle(seconds / n, PERSISTENCE[i % len(PERSISTENCE)], DRILLS[i % len(DRILLS)])
        while self.running:
            self.wait_until(self.running[0][0] + 1)
