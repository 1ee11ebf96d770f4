"""Run real clients and servers under faults, then check their history. See tests/README.md."""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "lib"))

import checks  # noqa: E402
import faults  # noqa: E402
import report  # noqa: E402
from cases import DIES_WITH_PARENT, EXIT_SKIPPED  # noqa: E402
from deployments import DEPLOYMENTS  # noqa: E402
from history import MS, S, STALL, STORE, Fault, History, Settings, now  # noqa: E402
from network import PROBE, UNSHARE, Network  # noqa: E402
from workload import Workload  # noqa: E402

SOAK_FAULTS = "connections,scripts_flushed,restarted_cleanly,client_killed"
HOLDER_FAULTS = {
    "client_killed",
    "client_paused",
    "client_isolated",
    "replies_delayed_then_stalled",
}


class Run:
    """One deployment, from start to end. Everything that the checks need goes into `folder`."""

    def __init__(self, folder, name, options):
        self.folder, self.options = folder, options
        self.threads = concurrent.futures.ThreadPoolExecutor(64)
        self.deployment = DEPLOYMENTS[name](
            folder, Network() if options.in_namespace else None, options.protection, options.soak
        )
        self.lease_s = self.deployment.lease_s
        self.fault_log = (folder / "faults.jsonl").open("ab", buffering=0)
        self.store_faulty = threading.Lock()
        self.decks, self.rngs, self.schedstat = {}, {}, {}
        (folder / "settings.json").write_text(
            json.dumps(
                dataclasses.asdict(
                    Settings(
                        self.lease_s * S,
                        int(self.deployment.dead_waiter_s * S),
                        self.deployment.token_is_time,
                        self.deployment.exact_busy,
                        options.soak,
                        options.protection == "off",
                    )
                )
            )
        )

    def record_fault(self, fault):
        fault.end = now()
        self.fault_log.write(json.dumps(dataclasses.asdict(fault)).encode() + b"\n")

    def inject(self, kind, target, rng):
        deployment = self.deployment
        on_store = target is deployment
        fault = Fault(kind.name, [STORE if on_store else target.name], now())
        try:
            with self.store_faulty if on_store else contextlib.nullcontext():
                uncovered = kind.inject(faults.Injection(target, self.workload, rng))
                if on_store:
                    deployment.settle()
                    if (
                        uncovered
                        or kind.name in deployment.uncovered
                        or self.options.protection == "off"
                    ):
                        fault.voids_until = now()
                    deployment.await_service()
        finally:
            self.record_fault(fault)

    def inject_until(self, end, target, selected):
        """Deal the target's faults like cards, so that each occurs in every round."""
        on_store = target is self.deployment
        rng = self.rngs.setdefault(
            target, random.Random(f"{self.options.seed} {STORE if on_store else target.name}")
        )
        deck = self.decks.setdefault(target, [])
        mean_pause_s = min(self.lease_s / 2, 5) if on_store else 3 * self.lease_s
        if self.options.soak:
            mean_pause_s = min(120 if on_store else 600, self.options.minutes * 20)
        while kinds := faults.kinds_for(target, selected):
            pause_s = mean_pause_s * rng.uniform(0.2, 1.8)
            if self.workload.stopping.wait(max(0, min(pause_s, (end - now()) / S))) or now() >= end:
                return
            deck[:] = deck or rng.sample(kinds, len(kinds))
            self.inject(deck.pop(), target, rng)

    def cycle(self, seconds):
        """Random faults, then none, then faults of holders alone, to measure the takeover."""
        workload = self.workload
        selected = self.options.faults & (workload.deployment.only_faults or self.options.faults)
        quiet_s, takeover_s = 2 * self.lease_s + 1, self.lease_s + 3
        end = now() + int(max(seconds - quiet_s - takeover_s, seconds / 2) * S)
        for stream in concurrent.futures.as_completed(
            self.threads.submit(self.inject_until, end, target, selected)
            for target in [self.deployment, *workload.clients]
        ):
            stream.result()
        begin, n_before = now(), self.deployment.n_notifications()
        time.sleep(quiet_s)
        workload.record("quiet", begin, self.deployment.n_notifications() - n_before)
        if self.options.soak:
            return
        drills = [
            self.threads.submit(self.inject, worker.rng.choice(kinds), worker, worker.rng)
            for worker in workload.workers[::2]
            if (kinds := faults.kinds_for(worker, selected & HOLDER_FAULTS))
        ]
        time.sleep(takeover_s)
        for drill in drills:
            drill.result()

    def watch_for_stalls(self, ended):
        """The wall clock also jumps when a frozen virtual machine resumes."""
        begin, wall_begin = now(), time.time_ns()
        while not ended.wait(0.02):
            while self.deployment.is_blocked():
                time.sleep(0.02)
            end, wall_end = now(), time.time_ns()
            if max(end - begin, abs(wall_end - wall_begin)) > 220 * MS:
                self.record_fault(Fault(STALL, [STORE], begin))
            begin, wall_begin = end, wall_end

    def sample_processes(self):
        values, waited_ns, times = {}, 0, 0
        for client in self.workload.lasting:
            proc = Path(f"/proc/{client.pid}")
            pages = int((proc / "statm").read_text().split()[1])
            values[f"memory_mb {client.name}"] = pages * os.sysconf("SC_PAGESIZE") / 2**20
            values[f"fds {client.name}"] = len(os.listdir(proc / "fd"))
            values[f"threads {client.name}"] = len(os.listdir(proc / "task"))
            for task in proc.glob("task/*/schedstat"):
                with contextlib.suppress(OSError):  # The thread has ended.
                    _, waited, n = map(int, task.read_text().split())
                    waited_before, n_before = self.schedstat.get(task, (0, 0))
                    waited_ns, times = waited_ns + waited - waited_before, times + n - n_before
                    self.schedstat[task] = waited, n
        return {**values, "scheduling_delay_ms": waited_ns / max(1, times) / MS}

    def sample(self):
        while not self.workload.stopping.wait(min(60, max(2, self.options.minutes / 10))):
            with self.store_faulty:
                values = self.deployment.sample()
            if self.options.soak:
                self.workload.record("sample", json.dumps(values | self.sample_processes()))

    def find_leaks(self):
        end = now() + (2 * self.lease_s + 15) * S
        while (keys := self.deployment.keys()) and now() < end:
            time.sleep(0.3)
        for key in keys:
            self.workload.record("problem leak", "the store still has", key)
        for path in Path("/proc").glob("[0-9]*/fd/1"):
            with contextlib.suppress(OSError):
                if (output := path.readlink()).parent == self.folder:
                    self.workload.record("problem leak", "a process still writes to", output.name)

    def unavailable_faults(self):
        if not self.deployment.has_servers:  # The file store has no network that could fail.
            return set()
        targets = [self.deployment, *self.workload.clients]
        return set().union(*(faults.unavailable_for(each, self.options.faults) for each in targets))

    def execute(self):
        seconds = self.options.minutes * 60
        n_cycles = 1 if self.options.soak else max(1, int(seconds / (20 * self.lease_s)))
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(self.deployment.stop)
            self.deployment.start()
            self.workload = Workload(
                self.folder, self.deployment, self.options.seed, self.options.soak, self.threads
            )
            cleanup.callback(self.workload.kill)
            ended = threading.Event()
            cleanup.callback(ended.set)
            threading.Thread(target=self.watch_for_stalls, args=[ended], daemon=True).start()
            start = Fault("cold_start", [STORE], now())
            self.workload.start()
            self.record_fault(start)
            self.workload.loops.append(self.threads.submit(self.sample))
            for _ in range(n_cycles):
                self.cycle(seconds / n_cycles)
            self.workload.stop()
            self.find_leaks()
            self.workload.scan_logs()
        packets = self.deployment.network.packets if self.deployment.network else []
        assert len(packets) < 3 or any(packets), "the partitions dropped no packets"


def check(folder, title):
    """Print the report and return whether all checks passed."""
    history = History.load(folder)
    violations = {name: list(function(history)) for name, function in checks.CHECKS.items()}
    print("\n".join([f"\n== {title}", *report.lines(history, violations)]), flush=True)
    return not any(violations.values())


def run_one(name, options):
    """Return the exit code."""
    folder, passed = Path(tempfile.mkdtemp(prefix=f"pawl-faults-{name}-")), False
    try:
        run = Run(folder, name, options)
        run.execute()
        passed = True
    except unittest.SkipTest as reason:
        print(f"Skipping {name}: {reason}")
        shutil.rmtree(folder, ignore_errors=True)
        return EXIT_SKIPPED
    except (Exception, KeyboardInterrupt):  # What was recorded until then is still worth checking.
        traceback.print_exc()
    passed &= check(folder, name + ", protections off" * (options.protection == "off"))
    if passed and not options.keep:
        shutil.rmtree(folder, ignore_errors=True)
    else:
        print(f"{name}: {'passed' if passed else 'FAILED'}; the history and logs are in {folder}")
    if passed and (names := run.unavailable_faults()):
        print(f"{name} counts as skipped, because it ran without {', '.join(sorted(names))}")
        return EXIT_SKIPPED
    return int(not passed)


def fault_names(text):
    groups = collections.defaultdict(set)
    for kind in faults.KINDS:
        for name in ("all", kind.group, kind.name):
            groups[name].add(kind.name)
    for name in set(text.split(",")) - groups.keys():
        raise argparse.ArgumentTypeError(f"{name} is not one of {', '.join(groups)}")
    return set().union(*(groups[name] for name in text.split(",")))


def arguments():
    parser = argparse.ArgumentParser(prog="./dev fault-injection", description=__doc__)
    add = parser.add_argument
    add("--store", default="redis", help="all, or some of " + ",".join(DEPLOYMENTS))
    add("--minutes", type=float, help="default: 2, or 60 with --soak")
    add("--seed", type=int, default=random.randrange(1 << 31), help="fixes the choice of faults")
    add("--faults", type=fault_names, metavar="NAME,...", help="only these faults or groups")
    add("--without", type=fault_names, metavar="NAME,...", default=set(), help="not these")
    add(
        "--defaults",
        dest="protection",
        action="store_const",
        const="default",
        default="short",
        help="use the default client settings, such as leases of 30 s",
    )
    add(
        "--unprotected",
        action="store_true",
        help="also run with the protections off, and expect a double grant there",
    )
    add("--soak", action="store_true", help="look for leaks and slowdowns under light faults")
    add("--keep", action="store_true", help="keep the history and logs of a successful run")
    add("--check", type=Path, metavar="FOLDER", help="check a saved run again")
    add("--child", nargs=2, help=argparse.SUPPRESS)
    add("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.minutes is None:
        options.minutes = 60 if options.soak else 2
    if not 0.1 <= options.minutes <= 3 * 24 * 60:
        parser.error(f"--minutes {options.minutes:g}: from 0.1 to 4320")
    options.faults = options.faults or fault_names(SOAK_FAULTS if options.soak else "all")
    options.faults -= options.without
    options.stores = DEPLOYMENTS if options.store == "all" else options.store.split(",")
    for name in set(options.stores) - DEPLOYMENTS.keys():
        parser.error(f"--store {name}: expected all, or some of {','.join(DEPLOYMENTS)}")
    return options


def can_partition():
    probe = subprocess.run(PROBE, capture_output=True, text=True, check=False)
    if probe.returncode != 0:
        print(
            "Skipping partitions, stalled replication and full disks, which need root and "
            f"nftables: {probe.stderr.strip()}"
        )
    return probe.returncode == 0


def main():
    options = arguments()
    if options.check:
        return not check(options.check, options.check)
    if options.child:
        name, options.protection = options.child
        code = run_one(name, options)
        sys.stdout.flush()
        os._exit(code)  # Do not wait for threads that a failure has left behind.
    runs = [(name, options.protection) for name in options.stores]
    runs += [
        (name, "off")
        for name in options.stores
        if options.unprotected and "off" in DEPLOYMENTS[name].parameters
    ]
    prefix, suffix = (UNSHARE, ["--in-namespace"]) if can_partition() else ([], [])
    print(f"To repeat the choice of faults: --seed {options.seed}", flush=True)
    children = [
        subprocess.Popen(
            [
                *DIES_WITH_PARENT,
                *prefix,
                sys.executable,
                *sys.argv,
                *suffix,
                "--seed",
                str(options.seed),
                "--child",
                *run,
            ]
        )
        for run in runs
    ]
    codes = [child.wait() for child in children]
    passed, skipped = codes.count(0), codes.count(EXIT_SKIPPED)
    print(f"\n{passed} passed, {len(codes) - passed - skipped} failed, {skipped} skipped")
    if passed + skipped < len(codes):
        return 1
    return EXIT_SKIPPED if skipped else 0


if __name__ == "__main__":
    sys.exit(main())
