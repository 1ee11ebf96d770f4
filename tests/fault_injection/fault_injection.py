#!/usr/bin/env python3
"""Run real processes under injected faults, then check the recorded history.

See README.md.
"""
import argparse
import glob
import os
import random
import re
import secrets
import shutil
import signal
import sys
import tempfile
import threading
import time

import checks
import recording
import paths
import report
from clocks import Clocks
from netns import Namespace
from injector import Fault, Injector
from throttle import Throttler
from store import RedisStore
from workload import Workload

CRASH_PATTERN = re.compile(r"Sanitizer|runtime error:|^==\d+== |[Aa]ssert|double free|"
                           r"stack smashing|Segmentation|REDIS BUG REPORT")
SAMPLE_INTERVAL_S = 0.25


def arguments():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=2)
    parser.add_argument("--seed", type=int, default=None,
                        help="fault schedule seed (default: random)")
    parser.add_argument("--keep", action="store_true", help="keep the events and logs")
    parser.add_argument("--check", metavar="FOLDER", help="check a saved run again")
    options = parser.parse_args()
    if not 0.5 <= options.minutes <= 24 * 60:
        parser.error(f"--minutes {options.minutes}: from 0.5 to 1440")
    if options.seed is None:
        options.seed = random.randrange(1 << 31)
    return options


class Watcher:
    """Samples the locks in the store periodically, using a plain Redis client."""

    def __init__(self, store):
        self.store, self.samples, self.secrets = store, [], {store.secret}
        self.clocks = Clocks()
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def watch(self):
        while not self.stop.wait(SAMPLE_INTERVAL_S):
            self.clocks.sample()
            epoch = paths.boot_ns() // (6 * 10**9)
            keys = ["always0", "always1"] + [f"short{n}.{at}" for n in range(2, 6)
                                             for at in (epoch - 1, epoch)]
            found, hold_ids = self.store.sample(keys)
            if len(self.secrets) < 10000:
                self.secrets |= hold_ids
            self.samples.append((paths.boot_ns(), found))

    def end(self):
        self.stop.set()
        self.thread.join()


def processes_of(folder):
    """Return the command lines that mention the run's folder."""
    found = []
    for path in glob.glob("/proc/[0-9]*/cmdline"):
        try:
            with open(path, "rb") as file:
                words = file.read().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            continue
        if folder in words and f"/{os.getpid()}/" not in path:
            found.append(words)
    return found


def leftovers(store, folder, limit_s=20):
    """Return the keys and processes that remain after the run."""
    end = time.monotonic() + limit_s
    while (keys := store.leftovers()) and time.monotonic() < end:
        time.sleep(0.2)
    left = [f"key {key!r} stays" for key in keys]
    return left + [f"still running: {words}" for words in processes_of(folder)
                   if store.data not in words]


def bad_output(folder, hidden, server_log):
    """Report log lines that contain a secret or a crash message."""
    violations = [
        f"redis: {line}" for line in server_log.splitlines() if CRASH_PATTERN.search(line)
    ]
    for path in glob.glob(os.path.join(folder, "*.log")):
        if path.endswith("resource.log"):
            continue
        with open(path, encoding="utf-8", errors="replace") as file:
            for line in file:
                words = set(re.findall(r"[0-9a-zA-Z]+", line))
                if words & hidden:
                    violations.append(f"{os.path.basename(path)}: a secret in the output")
                elif CRASH_PATTERN.search(line):
                    violations.append(f"{os.path.basename(path)}: {line.strip()}")
    return violations


def run(options, folder, store, namespace, throttler):
    """Run the workload and the faults, and save the results in `folder`."""
    workload = Workload(folder, store, options.seed, namespace)
    crowd = 5000 if options.minutes >= 5 else 500
    injector = Injector(workload, store, options.seed, crowd, throttler)
    watcher = Watcher(store)
    try:
        injector.run(options.minutes * 60)
        watcher.end()
        exit_errors = workload.end()
    except BaseException:
        watcher.end()
        workload.abandon()
        raise
    for begin_ns, end_ns in watcher.clocks.steps:
        injector.faults.append(Fault("machine frozen", "all", begin_ns, end_ns))
        injector.faults[-1].end_ns = end_ns
    recording.write(
        folder, injector.faults, {
            "seconds": options.minutes * 60,
            "clocks": (watcher.clocks.times, watcher.clocks.offsets),
            "skewed_clock": store.skewed_clock,
            "recoveries": injector.recoveries,
            "mass_kills": injector.mass_kills,
            "samples": watcher.samples,
            "workers": [f"w{worker.slot}" for worker in workload.workers],
            "problems": {
                "leak":
                leftovers(store, folder),
                "resource": [text for text in exit_errors if text.startswith("order")],
                "crash": [text for text in exit_errors if not text.startswith("order")] +
                injector.crashes + bad_output(folder, watcher.secrets, store.log())
            }
        })


def set_up(tool, what):
    """Set up an optional tool. If it is unavailable, print the reason and return None."""
    reason = tool.set_up()
    if reason:
        print(f"skipping {what}: {reason}", flush=True)
    return None if reason else tool


def check_run(folder):
    """Run the checkers, print the report, and return the number that failed."""
    record, seconds = recording.load(folder)
    found = [(number, title, function(record)) for number, title, function in checks.CHECKS]
    report.show(record, seconds)
    print()
    for number, title, violations in found:
        print(f"{number:3} {'FAILED' if violations else 'ok':6} {title}")
        for line in violations[:10]:
            print(f"             {line}")
        if len(violations) > 10:
            print(f"             and {len(violations) - 10} more")
    return sum(bool(violations) for _, _, violations in found)


def finish(failed):
    print(f"{len(checks.CHECKS) - failed} passed, {failed} failed, 0 skipped", flush=True)
    sys.exit(1 if failed else 0)


def main():
    options = arguments()
    if options.check:
        finish(check_run(options.check))
    # Run the cleanup code on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print(f"to repeat: ./dev fault-injection --minutes {options.minutes:g} --seed {options.seed}",
          flush=True)
    folder = tempfile.mkdtemp(prefix="pawl-fault_injection-")
    throttler = set_up(Throttler(), "CPU throttling")
    namespace = set_up(Namespace(), "network partitions")
    store = RedisStore(folder, secrets.token_hex(16), namespace and namespace.near)
    if not store.own_disk:
        print("skipping disk-full faults: cannot mount a tmpfs", flush=True)
    failed = 1
    try:
        run(options, folder, store, namespace, throttler)
        failed = check_run(folder)
    finally:
        store.end()
        for tool in (throttler, namespace):
            if tool:
                tool.end()
        if failed or options.keep:
            print(f"events, logs and faults are in {folder}")
        else:
            shutil.rmtree(folder, ignore_errors=True)
    finish(failed)


main()
