#!/usr/bin/env python3
"""Real processes, real faults, one machine: ./dev fault_injection --minutes M --seed S

Starts the world, lets the injector loose on it, and has ten checkers judge what was written down.
See README.md."""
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
import evidence
import paths
import table
from clocks import Clocks
from cutoff import CutOff
from injector import Fault, Injector
from starve import Starver
from store import RedisStore
from world import World

BAD_WORDS = re.compile(r"Sanitizer|runtime error:|^==\d+== |[Aa]ssert|double free|"
                       r"stack smashing|Segmentation|REDIS BUG REPORT")
LOOK_S = 0.25


def arguments():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=2)
    parser.add_argument("--seed", type=int, default=None, help="of the schedule; printed if drawn")
    parser.add_argument("--keep", action="store_true", help="keep the folder with all events")
    parser.add_argument("--judge", metavar="FOLDER", help="judge a kept folder again, run nothing")
    options = parser.parse_args()
    if not 0.5 <= options.minutes <= 24 * 60:
        parser.error(f"--minutes {options.minutes}: from 0.5 to 1440")
    if options.seed is None:
        options.seed = random.randrange(1 << 31)
    return options


class Watcher:
    """Looks at the locks in the store all the time, as a plain client that takes no part."""

    def __init__(self, store):
        self.store, self.looks, self.secrets = store, [], {store.secret}
        self.clocks = Clocks()
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def watch(self):
        while not self.stop.wait(LOOK_S):
            self.clocks.look()
            epoch = paths.boot_ns() // (6 * 10**9)
            keys = ["always0", "always1"] + [f"short{n}.{at}" for n in range(2, 6)
                                             for at in (epoch - 1, epoch)]
            found, hold_ids = self.store.look(keys)
            if len(self.secrets) < 10000:
                self.secrets |= hold_ids
            self.looks.append((paths.boot_ns(), found))

    def end(self):
        self.stop.set()
        self.thread.join()


def processes_of(folder):
    """Command lines of processes that name the run's folder."""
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
    """Keys and processes that do not go by themselves."""
    end = time.monotonic() + limit_s
    while (keys := store.leftovers()) and time.monotonic() < end:
        time.sleep(0.2)
    left = [f"key {key!r} stays" for key in keys]
    return left + [f"still running: {words}" for words in processes_of(folder)
                   if store.data not in words]


def bad_output(folder, hidden, server_log):
    """Lines of any output with a secret in it, or the traces of a crash."""
    bad = [f"redis: {line}" for line in server_log.splitlines() if BAD_WORDS.search(line)]
    for path in glob.glob(os.path.join(folder, "*.log")):
        if path.endswith("judge.log"):
            continue
        with open(path, encoding="utf-8", errors="replace") as file:
            for line in file:
                words = set(re.findall(r"[0-9a-zA-Z]+", line))
                if words & hidden:
                    bad.append(f"{os.path.basename(path)}: a secret in the output")
                elif BAD_WORDS.search(line):
                    bad.append(f"{os.path.basename(path)}: {line.strip()}")
    return bad


def run(options, folder, store, cut_off, starver):
    """The world's life. What it leaves is in the folder."""
    world = World(folder, store, options.seed, cut_off)
    crowd = 5000 if options.minutes >= 5 else 500
    injector = Injector(world, store, options.seed, crowd, starver)
    watcher = Watcher(store)
    try:
        injector.run(options.minutes * 60)
        watcher.end()
        ended_badly = world.end()
    except BaseException:
        watcher.end()
        world.abandon()
        raise
    for begin_ns, end_ns in watcher.clocks.steps:
        injector.faults.append(Fault("machine frozen", "all", begin_ns, end_ns))
        injector.faults[-1].end_ns = end_ns
    evidence.write(folder, injector.faults, {
        "seconds": options.minutes * 60,
        "clocks": (watcher.clocks.times, watcher.clocks.offsets),
        "odd_clock": store.odd_clock,
        "calms": injector.calms,
        "crowds": injector.crowds,
        "looks": watcher.looks,
        "workers": [f"w{worker.slot}" for worker in world.workers],
        "problems": {
            "leak": leftovers(store, folder),
            "resource": [text for text in ended_badly if text.startswith("order")],
            "crash": [text for text in ended_badly if not text.startswith("order")] +
                     injector.crashes + bad_output(folder, watcher.secrets, store.log())}})


def set_up(tool, what):
    """The tool, or None with the reason told: the run goes on without it."""
    reason = tool.set_up()
    if reason:
        print(f"fault_injection: no {what} here: {reason}", flush=True)
    return None if reason else tool


def judge(folder):
    """Shows everything; the number of checkers that found something."""
    record, seconds = evidence.record_of(folder)
    found = [(number, title, function(record)) for number, title, function in checks.CHECKS]
    table.show(record, seconds)
    print()
    for number, title, bad in found:
        print(f"{number:3} {'FAILED' if bad else 'ok':6} {title}")
        for line in bad[:10]:
            print(f"             {line}")
        if len(bad) > 10:
            print(f"             and {len(bad) - 10} more")
    return sum(bool(bad) for _, _, bad in found)


def finish(failed):
    print(f"{len(checks.CHECKS) - failed} passed, {failed} failed, 0 skipped", flush=True)
    sys.exit(1 if failed else 0)


def main():
    options = arguments()
    if options.judge:
        finish(judge(options.judge))
    # Ended from outside, it still takes its disk, its network and its processes with it.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print(f"fault_injection: ./dev fault_injection --minutes {options.minutes:g} --seed {options.seed}", flush=True)
    folder = tempfile.mkdtemp(prefix="pawl-fault_injection-")
    starver = set_up(Starver(), "processor to take away")
    cut_off = set_up(CutOff(), "network of its own")
    store = RedisStore(folder, secrets.token_hex(16), cut_off and cut_off.near)
    if not store.own_disk:
        print("fault_injection: no disk of its own here, so none gets full", flush=True)
    failed = 1
    try:
        run(options, folder, store, cut_off, starver)
        failed = judge(folder)
    finally:
        store.end()
        for tool in (starver, cut_off):
            if tool:
                tool.end()
        if failed or options.keep:
            print(f"fault_injection: events, logs and faults are in {folder}")
        else:
            shutil.rmtree(folder, ignore_errors=True)
    finish(failed)


main()
