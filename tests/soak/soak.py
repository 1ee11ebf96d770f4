#!/usr/bin/env python3
"""Run a long workload with light faults, and check for leaks and slowdowns.

See README.md.
"""
import argparse
import collections
import os
import shutil
import sys
import tempfile
import threading
import time
import traceback

import processes
import plot
import report
import verdict

FAULT_EVERY_S = 60
LEASE_S = 10  # must match client.c
TICK_S = 0.1
STALL_S = 0.3  # long enough to endanger the 1 s command timeout
N_SAMPLES = 600  # target count; the interval is clamped to 5..60 s


def arguments():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--hours", type=float, default=1, help="duration (default: 1)")
    parser.add_argument("--svg", default=os.path.join(processes.cases.BUILD, "soak.svg"),
                        help="plot file (default: build/soak.svg)")
    options = parser.parse_args()
    if not 0.001 <= options.hours <= 24 * 31:
        parser.error(f"--hours {options.hours:g}: from 0.001 to 744")
    return options


# ---- faults, all much shorter than a lease


def connections_refused(workload):
    workload.store.relay_command("refuse", 1)
    workload.store.relay_command("break")
    time.sleep(1)
    workload.store.relay_command("refuse", 0)


def redis_restarted(workload):
    workload.store.restart()


def connections_killed(workload):
    for kind in ("normal", "pubsub"):
        workload.store.execute("CLIENT", "KILL", "TYPE", kind)


def scripts_flushed(workload):
    workload.store.execute("SCRIPT", "FLUSH")


def client_killed(workload):
    workload.clients[0].restart()


def reconnect_storm(workload):
    for _ in range(10):
        connections_killed(workload)
        time.sleep(0.2)


FAULTS = 2 * [
    connections_refused, redis_restarted, connections_killed, scripts_flushed, client_killed
] + [reconnect_storm]


def percentile(values, part):
    return sorted(values)[int(len(values) * part)] if values else None


def sample_processes(pids):
    row = {}
    for name, pid in pids.items():
        with open(f"/proc/{pid}/status", encoding="ascii", errors="replace") as file:
            status = dict(line.split(":", 1) for line in file)
        row[f"rss {name}"] = int(status["VmRSS"].split()[0]) / 1024
        # Connections are spread randomly over the services, so only the sum is stable.
        group = "orders" if name.startswith("orders") else name
        for column, count in ((f"fds {group}", len(os.listdir(f"/proc/{pid}/fd"))),
                              (f"threads {group}", int(status["Threads"]))):
            row[column] = row.get(column, 0) + count
    return row


class SchedulingDelay:
    """Measures the mean scheduling delay in ms."""

    def __init__(self):
        self.last = {}

    def sample(self, pids):
        waited_ns, times = 0, 0
        for pid in pids:
            with open(f"/proc/{pid}/schedstat", encoding="ascii") as file:
                now = [int(word) for word in file.read().split()]
            before = self.last.get(pid, now)
            waited_ns += now[1] - before[1]
            times += now[2] - before[2]
            self.last[pid] = now
        return waited_ns / times / 1e6 if times else None


class Ticker:
    """Records machine stalls."""

    def __init__(self, record, begun):
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.tick, args=(record, begun), daemon=True)
        self.thread.start()

    def tick(self, record, begun):
        last = time.monotonic()
        while not self.stop.wait(TICK_S):
            now = time.monotonic()
            if now - last > TICK_S + STALL_S:
                first = last - begun
                if record.stalls and record.stalls[-1][1] == first:
                    first = record.stalls.pop()[0]
                record.stalls.append((first, now - begun, "machine stalled"))
            last = now

    def end(self):
        self.stop.set()
        self.thread.join()


class Watcher:
    def __init__(self, workload, record):
        self.workload, self.record = workload, record
        self.processor = SchedulingDelay()

    def sample(self, at_s):
        times_us, totals = [], collections.Counter()
        for client in self.workload.clients:
            counters, times = client.sample()
            times_us += times
            totals.update(counters)
        times_ms = self.workload.customers.take_times()
        pids = self.workload.processes()
        row = sample_processes(pids)
        row.update(self.workload.store.sample())
        row["acquire p50"] = (percentile(times_us, 0.5) or 0) / 1000 or None
        row["acquire p99"] = (percentile(times_us, 0.99) or 0) / 1000 or None
        row["order p50"] = percentile(times_ms, 0.5)
        row["order p99"] = percentile(times_ms, 0.99)
        row["processor ms"] = self.processor.sample(pids.values())
        row["trouble late renewals"] = totals["late"]
        row["trouble lapsed claims"] = totals["lapsed"]
        row["trouble losses"] = totals["lost"]
        row["failures acquires"] = totals["failed"]
        row["failures orders"] = self.workload.customers.n_refused
        row["done acquires"] = totals["granted"]
        row["done orders"] = self.workload.customers.n_made
        row["fallen tokens"] = totals["fallen_tokens"]
        self.record.add(at_s, row)


def drive(workload, seconds, record):
    """Take samples and inject faults for the given time."""
    watcher = Watcher(workload, record)
    sample_every = min(60, max(5, seconds / N_SAMPLES)) if seconds > 60 else seconds / 20
    fault_every = min(FAULT_EVERY_S, seconds / 6)
    begun = time.monotonic()
    ticker = Ticker(record, begun)
    next_sample, next_fault, n_faults = 0, fault_every, 0
    while (now := time.monotonic() - begun) < seconds:
        if now >= next_fault:
            fault = FAULTS[n_faults % len(FAULTS)]
            fault(workload)
            record.faults.append((now, time.monotonic() - begun, fault.__name__.replace("_", " ")))
            n_faults += 1
            next_fault += fault_every
        elif now >= next_sample:
            watcher.sample(now)
            next_sample = now + sample_every
        else:
            time.sleep(min(next_sample, next_fault) - now)
    watcher.sample(time.monotonic() - begun)
    ticker.end()


def run(workload, seconds):
    record = verdict.Record(min(3600, seconds / 4))
    try:
        drive(workload, seconds, record)
        record.bad = workload.end()
        end = time.monotonic() + 2 * LEASE_S + 5
        while (left := workload.store.leftovers()) and time.monotonic() < end:
            time.sleep(0.2)
        record.left = left
    except (Exception, KeyboardInterrupt) as error:
        workload.abandon()
        if len(record.times) < 2:
            raise
        # Still plot the samples collected so far.
        traceback.print_exc()
        record.bad.append(f"the runner failed: {error!r}")
    return record


def main():
    options = arguments()
    folder = tempfile.mkdtemp(prefix="pawl-soak-")
    workload = processes.Workload(folder)
    try:
        record = run(workload, options.hours * 3600)
    finally:
        workload.store.end()
        shutil.rmtree(folder, ignore_errors=True)
    with open(options.svg, "w", encoding="utf-8") as file:
        file.write(plot.svg(record, f"pawl soak, {options.hours:g} h"))
    print(f"plot: {options.svg}\n\n{plot.bars(record)}\n")
    passed, failed, skipped = report.check(record, LEASE_S)
    print(f"{passed} passed, {failed} failed, {skipped} skipped", flush=True)
    sys.exit(1 if failed else 0)


main()
