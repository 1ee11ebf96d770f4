#!/usr/bin/env python3
"""Runs pawl with its defaults and the usual SET NX lock through the same events, and prints what
the application sees. Fails if work overlaps under pawl, or if pawl does harm where that lock does
none. See tests/README.md."""

import argparse
import bisect
import collections
import contextlib
import ctypes
import json
import math
import os
import queue
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
IMPORT_PATH = [str(TOP / "tests/lib"), str(TOP / "bindings/python")]
sys.path += IMPORT_PATH

import stalls  # noqa: E402
from cases import (  # noqa: E402
    BUILD,
    DIES_WITH_PARENT,
    EXIT_SKIPPED,
    await_true,
    skip_unless_permitted,
)
from compare_record import NEW_CLIENT_WAIT_S, RECIPE, Record  # noqa: E402
from network import FIRST_GROUP, PROBE, UNSHARE, Network, mark_connections, nft  # noqa: E402
from proxy import Proxy  # noqa: E402
from stores.base import Member  # noqa: E402
from stores.redis import Redis  # noqa: E402
from stores.redlock import Redlock  # noqa: E402
from wall_clock import WallClock  # noqa: E402

N_PROCESSES = 4
N_NEW_CLIENTS = 2
# The long holders start this far apart, and the event follows the last one by as much. So it
# begins just before the first holder's renewal, when that has the least lease left.
STAGGER_S = 2.3
# A short event is repeated within one renewal interval.
REPEAT_S, MAX_ROUNDS = 10, 4
SLOW_S = 35  # longer than a lease
LOSS_S = 12
SLOW_MEMBER_S = 5
CLOCK_STEP_INTERVAL_S = 5
MAX_RECOVERY_S = 60
CLIENT_MARK = 1
LOADS = ("hot", "unique")

# How to create each store, and which of its servers stall.
STORES = {
    RECIPE: (Redis, lambda store: store.members),
    "redis": (Redis, lambda store: store.members),
    "sentinel": (stalls.sentinel, lambda store: [store.primary()]),
    "cluster": (stalls.cluster, lambda store: [store.primary()]),
    "redlock": (Redlock, lambda store: store.members),
    "postgresql": (stalls.postgresql, lambda store: [store.primary()]),
    "etcd": (stalls.etcd, lambda store: [store.leader()]),
    "zookeeper": (stalls.zookeeper, lambda store: [store.leader()]),
}
# An event's name is a method of Trial and its argument.
EVENTS = [
    *(f"{kind}:{seconds}" for kind in ("slow", "slow-sentinels") for seconds in (0.3, 1.3, 2.5, 4)),
    *(f"{kind}:{seconds}" for seconds in (15, 5, 2) for kind in ("stall", "freeze", "blackout")),
    "slow-member:0.3",
    "kill-holder",
    "kill-waiter",
    "loss:5",
    "reset",
    "clock-steps:2",
]

OVERLAP = "overlapping work"
ABORT = "aborted work"
OUTAGE = {load: f"no {load} grants" for load in LOADS}
FEW_GRANTS = {load: f"few {load} grants" for load in LOADS}
SLOWED = "slowed by one member"
ERRORS = "more errors"
FAILURES = "more failed acquires"
FLOOD = "a flood of failures"
NEW_CLIENT = "a new client got no lock"
LATE_RECOVERY = "late recovery"
NO_RECOVERY = "no recovery"
# By how much pawl may differ from the recipe by chance. See tests/README.md.
GRANTS_FACTOR = 5
EXTRA_ERRORS = 3
EXTRA_FAILURES = 3 * N_PROCESSES  # one for each caller
EXTRA_RECOVERY_S = 10
FLOOD_FAILURES = 200  # more than the callers can get in an event if each waits for 5 s

ORDERED = ["postgresql", "etcd", "zookeeper"]
# Every cell in which pawl may be worse than the recipe: the stores, events and harms, and why.
BOUNDS = [
    (
        ["sentinel"],
        ["slow-sentinels:2.5", "slow-sentinels:4"],
        {ABORT, *OUTAGE.values(), NEW_CLIENT, ERRORS, FAILURES},
        "a majority of the sentinels must have confirmed the primary within 2 s",
    ),
    (
        ["sentinel", "cluster"],
        ["stall:15"],
        {ERRORS, FAILURES, LATE_RECOVERY},
        "the stall causes a failover, and so a recovery period",
    ),
    (
        STORES,
        ["stall:5", "blackout:2", "blackout:5"],
        {ERRORS},
        "a wait that ends while the store is silent is an error, where the recipe can report busy",
    ),
    (
        ["redlock", *ORDERED],
        ["slow:0.3"],
        {FAILURES},
        "a handoff takes several replies, so eight waiters need more than their 5 s",
    ),
    (
        ["redlock", *ORDERED],
        ["slow:1.3", "slow:2.5"],
        {FEW_GRANTS["hot"]},
        "a handoff takes several replies, which is most of the wait timeout",
    ),
    (
        ["postgresql"],
        ["slow:2.5"],
        {ERRORS},
        "a request waits for the client's previous batch, so an acquire can run out of time",
    ),
    (
        ["redlock", *ORDERED],
        ["slow:4"],
        {OUTAGE["hot"], FEW_GRANTS["hot"], NEW_CLIENT, ERRORS},
        "with replies of 4 s, pawl only promises to keep locks",
    ),
    (
        ["etcd", "zookeeper"],
        ["slow-member:0.3"],
        {SLOWED},
        "a client stays with a slow member, and the queue waits for that client",
    ),
    (
        STORES,
        ["freeze:2", "freeze:5"],
        {OUTAGE["hot"], FEW_GRANTS["hot"]},
        "the lock can pass to a frozen waiter",
    ),
    (
        ["etcd", "zookeeper"],
        ["kill-waiter"],
        {OUTAGE["hot"], FEW_GRANTS["hot"], FAILURES, LATE_RECOVERY},
        "the lock passes to the killed waiter, until its lease ends",
    ),
]


class Link(Proxy):
    """A proxy that delays each reply by `delay_s`, without limiting the throughput."""

    def __init__(self, target):
        self.delay_s = 0
        self.replies = {}  # the delayed ones, for each socket that leads to the server
        super().__init__(target)

    def receive(self, source):
        data = super().receive(source)
        if not data and source in self.replies:
            self.replies[source].join()
        return data

    def change(self, number, to_server, data):
        client, server = self.pairs[number]
        if to_server or not (self.delay_s or server in self.replies):
            return data
        if server not in self.replies:
            self.replies[server] = queue.Queue()
            threading.Thread(target=self.deliver, args=(server, client), daemon=True).start()
        self.replies[server].put((time.monotonic() + self.delay_s, data))
        return b""

    def deliver(self, server, client):
        while True:
            due, data = self.replies[server].get()
            sleep_until(due)
            with contextlib.suppress(OSError):
                client.sendall(data)
            self.replies[server].task_done()

    def reset(self):
        """Connecting to AF_UNSPEC sends a TCP reset, even while another thread reads the socket."""
        for client, _ in list(self.pairs):
            ctypes.CDLL(None).connect(client.fileno(), bytes(16), 16)


def sleep_until(due):
    time.sleep(max(due - time.monotonic(), 0))


def needs_network(event):
    return not event.startswith(("stall", "freeze", "kill", "clock"))


def count_overlaps(records):
    """How many pieces of work began before an earlier one under the same lock had ended."""
    busy_until, count = collections.defaultdict(float), 0
    for record in sorted(records, key=lambda record: record.start):
        if record.outcome in ("done", "aborted"):
            count += record.start < busy_until[record.name]
            busy_until[record.name] = max(busy_until[record.name], record.end)
    return count


class Trial(contextlib.ExitStack):
    """One event on a new store. A network event needs a private network namespace."""

    def __init__(self, store_name, event, folder):
        super().__init__()
        self.store_name, self.event, self.folder = store_name, event, folder
        self.history = self.enter_context((folder / "history").open("w+"))
        self.unread, self.records = "", []
        self.workers, self.links = [], {}
        self.rounds = []  # the start and end of each
        self.clock = WallClock(folder) if event.startswith("clock") else None

    def last_for(self, seconds):
        """Record a round. Call this once the event is in effect."""
        start = time.monotonic()
        self.rounds.append((start, start + seconds))
        time.sleep(seconds)

    def stall(self, seconds):
        servers = STORES[self.store_name][1](self.store)
        for server in servers:
            server.pause()
        self.last_for(seconds)
        for server in servers:
            server.resume()

    def freeze_holder(self):
        """Return the worker that has stopped while it holds the hot lock."""

        def find_stopped():
            flags = os.WSTOPPED | os.WNOHANG | os.WNOWAIT
            return [worker for worker in self.workers if os.waitid(os.P_PID, worker.pid, flags)]

        (self.folder / "freeze").touch()
        await_true(find_stopped, "a holder of the hot lock", MAX_RECOVERY_S)
        return find_stopped()[0]

    def kill(self, worker):
        self.workers.remove(worker)
        worker.kill()

    def kill_holder(self):
        self.kill(self.freeze_holder())
        self.last_for(REPEAT_S)

    def kill_waiter(self):
        """The holder is stopped meanwhile, so that the lock cannot pass to the victim."""
        holder = self.freeze_holder()
        self.kill(next(worker for worker in self.workers if worker is not holder))
        holder.resume()
        self.last_for(REPEAT_S)

    def freeze(self, seconds):
        """Freezes the holder of the hot lock, and in every second round an arbitrary process."""
        if len(self.rounds) % 2:
            self.workers[0].pause()
        else:
            self.freeze_holder()
        self.last_for(seconds)
        for worker in self.workers:
            worker.resume()

    def clock_steps(self, seconds):
        """Steps the clients' wall clock forward, and then back and forth."""
        for direction in 1, 1, 1, -1, 1:
            self.clock.step(direction * seconds)
            self.last_for(CLOCK_STEP_INTERVAL_S)

    def drop(self, percent, seconds):
        """The kernel ends the event, because a second nft would be late on a busy machine."""
        table = f"inet drop{len(self.rounds)}"
        nft(
            f"add table {table}; add chain {table} c {{ type filter hook input priority 0; }}; "
            f"add set {table} marks {{ type mark; flags timeout; }}; "
            f"add element {table} marks {{ {CLIENT_MARK} timeout {seconds:.0f}s }}; "
            f"add rule {table} c ct mark @marks numgen random mod 100 <= {percent - 1:.0f} drop"
        )
        self.last_for(seconds)

    def blackout(self, seconds):
        self.drop(100, seconds)

    def loss(self, percent):
        self.drop(percent, LOSS_S)

    def reset(self):
        for link in self.links.values():
            link.reset()
        self.last_for(0)

    def slow(self, delay_s):
        sentinels = getattr(self.store, "sentinels", [])
        self.delay([link for to, link in self.links.items() if to not in sentinels], delay_s)

    def slow_sentinels(self, delay_s):
        self.delay(self.links.values(), delay_s)

    def slow_member(self, delay_s):
        """Slows one server after the other, except the primary or leader."""
        needed = [] if self.store_name == "redlock" else STORES[self.store_name][1](self.store)
        for server, link in self.links.items():
            link.delay_s = 0 if server in needed else delay_s
            self.last_for(SLOW_MEMBER_S)
            link.delay_s = 0

    def delay(self, links, delay_s):
        """Two new clients want one lock. The first holds it until the second has had to wait."""
        start = time.monotonic()
        for link in links:
            link.delay_s = delay_s
        clients = [self.spawn("new", math.ceil(2 * delay_s + 1)) for _ in range(N_NEW_CLIENTS)]
        time.sleep(SLOW_S)
        while (
            len(self.grants("new")) < N_NEW_CLIENTS
            and any(client.running for client in clients)
            and time.monotonic() < start + NEW_CLIENT_WAIT_S
        ):
            time.sleep(0.5)
        self.rounds.append((start, time.monotonic()))
        for link in links:
            link.delay_s = 0

    def insert_links(self):
        """Clients of Sentinel and Cluster discover their servers, so a URL could not do this."""
        nft("add table ip links; add chain ip links c { type nat hook output priority -100; }")
        for server in self.store.members:
            link = self.links[server] = self.enter_context(Link(server.port))
            nft(
                f"add rule ip links c meta skgid {FIRST_GROUP} "
                f"tcp dport {server.port} redirect to {link.port}"
            )

    def spawn(self, role, number):
        arguments = [self.store_name, self.store.url, self.folder, role, number]
        client = Member(
            [sys.executable, TOP / "tests/faults/compare_client.py", *arguments],
            self.folder / f"{role}{number}.log",
            lambda: len(self.grants("long")) > number,
            {
                "PYTHONPATH": ":".join(IMPORT_PATH),
                "PAWL_LIBRARY": f"{BUILD}/src/libpawl.so.0",
                **(self.clock.env if self.clock else {}),
            },
            group=FIRST_GROUP if needs_network(self.event) else None,
        )
        client.spawn()
        self.callback(client.kill)
        return client

    def read_history(self):
        *lines, self.unread = (self.unread + self.history.read()).split("\n")
        self.records += [Record(*json.loads(line)) for line in lines]
        return self.records

    def grants(self, workload, start=0, end=math.inf):
        return sorted(
            record.start
            for record in self.read_history()
            if (record.workload, record.outcome) == (workload, "granted")
            and start <= record.start < end
        )

    def start_load(self):
        """Return the grants per second of each workload."""
        start = time.monotonic()
        for number in range(N_PROCESSES):
            sleep_until(start + number * STAGGER_S)
            self.workers.append(self.spawn("serve", number))
            self.workers[-1].wait_ready()
        for worker in self.workers:
            worker.process.send_signal(signal.SIGUSR1)
        start = time.monotonic()
        time.sleep(STAGGER_S)
        await_true(lambda: all(map(self.grants, LOADS)), "grants before the event")
        return {load: len(self.grants(load)) / (time.monotonic() - start) for load in LOADS}

    def stop_load(self):
        for worker in self.workers:
            worker.process.terminate()
        for worker in self.workers:
            assert worker.process.wait(60) == 0, worker.log.read_text()[-2000:]

    def await_speed(self, workload, rate, since):
        """Return the time until the first second with at least half of the earlier grants."""
        while True:
            times = self.grants(workload, since)
            for index, start in enumerate(times):
                if bisect.bisect(times, start + 1) - index >= rate / 2:
                    return start - since
            if time.monotonic() > since + MAX_RECOVERY_S:
                return math.inf
            time.sleep(0.5)

    def run(self):
        kind, *arguments = self.event.replace("-", "_").split(":")
        if needs_network(self.event):
            Network()
            mark_connections(FIRST_GROUP, CLIENT_MARK)
        self.store = self.enter_context(STORES[self.store_name][0]())
        if kind.startswith(("slow", "reset")):
            self.insert_links()
        rates = self.start_load()
        assert not self.links or any(link.pairs for link in self.links.values()), "no redirection"
        last_start, recovery_s = time.monotonic() + REPEAT_S, 0
        while time.monotonic() < last_start and len(self.rounds) < MAX_ROUNDS:
            getattr(self, kind)(*map(float, arguments))
            _, end = self.rounds[-1]
            time.sleep(1)
            recovery_s = max(recovery_s, *(self.await_speed(*each, end) for each in rates.items()))
        self.stop_load()
        counts = {**self.count(), "recovery_s": recovery_s}
        if kind == "slow_member":
            fewest = min(len(self.grants("hot", start + 1, end)) for start, end in self.rounds)
            counts["speed"] = fewest / (SLOW_MEMBER_S - 1) / rates["hot"]
        (self.folder / "counts.json").write_text(json.dumps(counts))
        return counts

    def count(self):
        records = [record for record in self.read_history() if record.workload != "contender"]
        outcomes = collections.Counter(record.outcome for record in records)
        has_new_clients = self.event.startswith(("slow:", "slow-sentinels:"))
        return {
            "overlaps": count_overlaps(self.records),
            **{outcome: outcomes[outcome] for outcome in ("aborted", "timeout", "error")},
            # In the first second, replies from before the event may still be processed.
            "during": {
                load: sum(len(self.grants(load, start + 1, end)) for start, end in self.rounds)
                for load in LOADS
            },
            "after": {load: len(self.grants(load, self.rounds[-1][1])) for load in LOADS},
            "new": len(self.grants("new", *self.rounds[0])) if has_new_clients else None,
            "messages": {record.outcome: record.message for record in records if record.message},
        }


def run_trial(store, event, keep):
    with tempfile.TemporaryDirectory(prefix="pawl-test-") as temporary:
        folder = Path(keep or temporary, f"{store}-{event.replace(':', '-')}")
        folder.mkdir(parents=True, exist_ok=True)
        try:
            with Trial(store, event, folder) as trial:
                return trial.run()
        except unittest.SkipTest as reason:
            return {"skipped": str(reason)}


def measure(store, event, keep=None):
    """Run a trial in its own process, and return its counts. May raise SkipTest."""
    command = [
        sys.executable,
        __file__,
        "--trial",
        store,
        event,
        *(["--keep", keep] if keep else []),
    ]
    if needs_network(event):
        try:
            skip_unless_permitted(*PROBE)
        except unittest.SkipTest:
            raise unittest.SkipTest("network events need root and nftables") from None
        command = UNSHARE + command
    # Linux shares the CPU among sessions. In a common one, the proxies of all trials would starve.
    counts = json.loads(subprocess.check_output(DIES_WITH_PARENT + command, start_new_session=True))
    if "skipped" in counts:
        raise unittest.SkipTest(counts["skipped"])
    return counts


def harms(event, counts, recipe):
    """Return what is wrong with the counts of a lock. Amounts are measured against the recipe's."""
    n_failed, n_recipe_failed = (each["timeout"] + each["error"] for each in (counts, recipe))
    found = {
        OVERLAP: counts["overlaps"],
        ABORT: counts["aborted"],
        SLOWED: counts.get("speed", 1) < 0.5,
        ERRORS: counts["error"] > 2 * recipe["error"] + EXTRA_ERRORS,
        FAILURES: n_failed > 2 * n_recipe_failed + EXTRA_FAILURES,
        FLOOD: n_failed > n_recipe_failed + FLOOD_FAILURES,
        NEW_CLIENT: counts["new"] not in (None, N_NEW_CLIENTS),
        LATE_RECOVERY: counts["recovery_s"] > recipe["recovery_s"] + EXTRA_RECOVERY_S,
        NO_RECOVERY: counts["recovery_s"] == math.inf or not all(counts["after"].values()),
    }
    # While the store is away, a grant of the recipe can only be from the very end of the event.
    if not event.startswith(("stall", "blackout")):
        for load, n_grants in counts["during"].items():
            found[OUTAGE[load]] = n_grants == 0
            found[FEW_GRANTS[load]] = 0 < n_grants < recipe["during"][load] / GRANTS_FACTOR
    return {harm for harm, is_present in found.items() if is_present}


def judge(store, event, counts, recipe):
    """Return each harm that only pawl does, with the bound that explains it or with None.

    An overlap breaks a guarantee of pawl, so it counts even if the recipe has one too.
    """
    reasons = {
        harm: reason
        for stores, events, allowed, reason in reversed(BOUNDS)
        if store in stores and event in events
        for harm in allowed
    }
    excused = harms(event, recipe, recipe)
    if store != RECIPE:
        excused.discard(OVERLAP)
    worse = harms(event, counts, recipe) - excused
    return {harm: reasons.get(harm) for harm in sorted(worse)}


def recipe_cell(event):
    return RECIPE, event.replace("-sentinels", "")


def print_row(*cells):
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def report(trials):
    """Print the table as the trials end. Return the exit code."""
    print(
        "| Event | Lock | Overlaps | Aborts | Hot grants | Unique grants | Timeouts | Errors "
        "| New clients | Back to speed | Worse than the recipe |\n|---|---|" + "--:|" * 8 + "---|"
    )
    notes, n_failed, n_skipped = [], 0, 0
    for (store, event), trial in trials.items():
        try:
            counts = trial.result()
            worse = judge(store, event, counts, trials[recipe_cell(event)].result())
        except unittest.SkipTest as reason:
            print_row(event, store, *"–" * 8, f"skipped: {reason}")
            n_skipped += 1
            continue
        except subprocess.CalledProcessError:
            print_row(event, store, *"–" * 8, "**the trial failed**")
            n_failed += 1
            continue
        print_row(
            event,
            store,
            counts["overlaps"],
            counts["aborted"],
            *counts["during"].values(),
            counts["timeout"],
            counts["error"],
            "–" if counts["new"] is None else f"{counts['new']} of {N_NEW_CLIENTS}",
            f"{counts['recovery_s']:.1f} s".replace("inf", f"over {MAX_RECOVERY_S}"),
            "; ".join(harm if reason else f"**{harm}**" for harm, reason in worse.items()),
        )
        for reason in dict.fromkeys(worse.values()):
            verdict = f"accepted: {reason}" if reason else f"FAILED: {counts['messages']}"
            notes.append(f"- {event} on {store}: {verdict}")
        n_failed += not all(worse.values())
    print("", *notes, sep="\n")
    print(f"\n{len(trials) - n_failed - n_skipped} passed, {n_failed} failed, {n_skipped} skipped")
    if n_failed:
        return 1
    return EXIT_SKIPPED if n_skipped else 0


def some_of(names):
    def parse(text):
        selected = []
        for word in text.split(","):
            if not (found := [name for name in names if word in (name, name.partition(":")[0])]):
                raise argparse.ArgumentTypeError(f"{word}: expected some of {', '.join(names)}")
            selected += found
        return selected

    return {"type": parse, "default": list(names), "metavar": "NAME,...", "help": ", ".join(names)}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--store", **some_of(STORES))
    add("--event", **some_of(EVENTS))
    n_cpus = int(os.environ.get("JOBS") or os.cpu_count())
    add("--jobs", type=int, default=3 * n_cpus, help="concurrent trials (default: 3 per CPU)")
    add("--keep", metavar="FOLDER", help="keep each trial's history and client logs there")
    add("--trial", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.trial:
        print(json.dumps(run_trial(*options.trial, options.keep)))
        return 0
    cells = dict.fromkeys(
        cell
        for event in options.event
        for store in options.store
        if store == "sentinel" or "sentinels" not in event
        for cell in (recipe_cell(event), (store, event))
    )
    if not cells:
        parser.error("--event slow-sentinels needs --store sentinel")
    turn = threading.Lock()

    def measure_in_turn(cell):
        with turn:  # A trial needs most of its CPU time at the start.
            time.sleep(4 / n_cpus)
        return measure(*cell, options.keep)

    pool = ThreadPoolExecutor(options.jobs)
    try:
        return report({cell: pool.submit(measure_in_turn, cell) for cell in cells})
    finally:
        pool.shutdown(cancel_futures=True)


if __name__ == "__main__":
    sys.exit(main())
