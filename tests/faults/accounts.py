#!/usr/bin/env python3
"""Checks that work is done, or reported as not done, while the store and the application fail.
Three ASP.NET Core processes take orders and run jobs and a leader. See tests/README.md."""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import resource
import sched
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "lib"))

import dotnet_sdk  # noqa: E402
from balance import Accounts, Entry, Reply, find_problems  # noqa: E402
from cases import DIES_WITH_PARENT, await_true, skip_unless_permitted  # noqa: E402
from compare import RECIPE, STORES, Link, some_of  # noqa: E402
from network import FIRST_GROUP, PROBE, UNSHARE, Network, nft  # noqa: E402
from pawl_cli import PAWL, environment, pawl  # noqa: E402
from stores.base import Member, free_port, is_listening, process_tree  # noqa: E402

N_HOSTS = 3
# One nightly job and one cron job are due in each of these seconds. So each event begins before
# some due times, at one of them, and after the others.
DUE_SECONDS = range(12)
FREQUENT_DUE_SECONDS = range(0, 11, 2)  # as in dotnet_host/Shop.cs
FIRST_DUE_TIME = datetime(2030, 1, 1, 2, tzinfo=timezone.utc).timestamp()
EVENT_STARTS_S = (2, 7)  # of the first and the second event of a pair
EVENT_S = 7  # longer than the default wait timeout
LONG_OUTAGE_S = 40  # longer than the default lease
# An event begins up to this long after a due time, between the requests that start the job.
EVENT_JITTER_S = 0.02
SLOW_REPLY_S = 1
LOST_REPLY_SHARE = 0.1
LINK_PRIORITY = 10  # in nice levels above the other processes
SETTLE_S = 100  # enough for a failover, a recovery period and a lease
AFTER_DEADLINES_S = 3600  # an instance gives up a nightly job after 30 minutes

SINGLE_EVENTS = ["outage", "restart", "slow", "lost-reply", "sigterm", "sigkill"]
EVENTS = [
    *SINGLE_EVENTS,
    "long-outage",
    "power-loss",
    *map("+".join, itertools.combinations(SINGLE_EVENTS, 2)),
]


class FaultyLink(Link):
    def __init__(self, target):
        self.is_down = False
        self.n_muted = 0  # the connections below this number get no more replies
        self.lost_share = 0  # of the replies, each of which also ends its connection
        super().__init__(target)

    def change(self, number, to_server, data):
        if self.is_down:
            return None
        if not to_server and number < self.n_muted:
            return b""
        if not to_server and random.random() < self.lost_share:
            return None
        return super().change(number, to_server, data)


class Trial(contextlib.ExitStack):
    """One event, or a pair, on a new store. It needs a private network namespace."""

    def __init__(self, store_name, folder):
        super().__init__()
        self.store_name, self.folder = store_name, folder
        self.has_min_hold = store_name != "zookeeper"
        self.timeline = sched.scheduler()
        self.links, self.hosts, self.requests = [], [], []
        self.commands = {}  # for each occurrence of a cron job, the process on each host
        self.killed_pids, self.may_repeat = set(), set()

    # ---- Events ----

    def set_links(self, **settings):
        for link in self.links:
            vars(link).update(settings)

    def set_links_for_event(self, duration_s=EVENT_S, **settings):
        self.set_links(**settings)
        self.timeline.enter(duration_s, 0, self.set_links, kwargs=dict.fromkeys(settings, 0))

    def outage(self, duration_s=EVENT_S):
        self.set_links_for_event(duration_s, is_down=True)
        for link in self.links:
            link.cut()

    def long_outage(self):
        self.await_running_job()
        self.outage(LONG_OUTAGE_S)

    def power_loss(self):
        """Ends every process of the running cron commands, so that none releases its lock."""
        self.await_running_job()
        commands = [each for group in self.commands.values() for each in group]
        pids = [pid for each in commands if each.poll() is None for pid in process_tree(each.pid)]
        for number, order in (signal.SIGSTOP, pids), (signal.SIGKILL, reversed(pids)):
            for pid in order:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)

    def await_running_job(self):
        latest = list(self.commands)[-1]
        await_true(lambda: self.read_accounts().pids("started", latest), "the job", SETTLE_S)

    def restart(self):
        """Kills the primary or leader, or a minority of Redlock's five nodes."""
        for server in self.victims:
            server.kill()
            self.timeline.enter(1, 0, server.spawn)
        if self.store_name in ("sentinel", "redlock"):
            self.timeline.enter(1, 0, self.forget_earlier_starts)

    def forget_earlier_starts(self):
        """A server without persistence loses its minimum holds, so a late host can repeat a job.

        On Redlock, a contested lock may be on a bare majority, and nobody renews a released one.
        """
        ledger = self.read_accounts().ledger
        self.may_repeat.update(entry.subject for entry in ledger if entry.kind == "started")

    def slow(self):
        self.set_links_for_event(delay_s=SLOW_REPLY_S)

    def lost_reply(self):
        self.set_links_for_event(lost_share=LOST_REPLY_SHARE)
        for link in self.links:
            link.n_muted = len(link.pairs)

    def sigterm(self):
        self.signal_host(signal.SIGTERM)

    def sigkill(self):
        self.killed_pids.add(self.signal_host(signal.SIGKILL))

    def signal_host(self, number):
        """Signal the leader's application and commands, and return the application's pid."""
        leaders = self.read_accounts().leaders()
        host = max(self.hosts, key=lambda each: (each.pid in leaders, each.running))
        host.process.send_signal(number)
        for commands in self.commands.values():
            commands[self.hosts.index(host)].send_signal(number)
        return host.pid

    # ---- Workload ----

    def start_store(self):
        Network()
        create, find_victims = STORES[self.store_name]
        self.store = self.enter_context(create())
        self.victims = find_victims(self.store)[:2]
        nft("add table ip links; add chain ip links c { type nat hook output priority -100; }")
        # A starved link accepts connections more slowly than its clients time out and reconnect,
        # and then an outage never ends. The threads of the links inherit this thread's priority.
        os.nice(-LINK_PRIORITY)
        for server in self.store.members:
            self.links.append(self.enter_context(FaultyLink(server.port)))
            nft(
                f"add rule ip links c meta skgid {FIRST_GROUP} "
                f"tcp dport {server.port} redirect to {self.links[-1].port}"
            )
        os.nice(LINK_PRIORITY)

    def spawn_host(self, number):
        port = free_port()
        host = Member(
            [
                dotnet_sdk.find(),
                dotnet_sdk.assembly("TestHost"),
                f"--NightlyJobs={len(DUE_SECONDS) if self.has_min_hold else 0}",
                f"--ConnectionStrings:Redis={self.store.url}",
                f"--urls=http://127.0.0.1:{port}",
                "--hostBuilder:reloadConfigOnChange=false",
            ],
            self.folder / f"host{number}.log",
            lambda: is_listening(port),
            {**dotnet_sdk.ENVIRONMENT, **dotnet_sdk.LESS_JIT, "DOTNET_gcServer": "0"},
            cwd=self.folder,
            group=FIRST_GROUP,
        )
        host.port = port
        host.spawn()
        self.callback(host.kill)
        return host

    def set_clocks(self, timestamp):
        (self.folder / "new").write_text(str(timestamp - time.time()))
        (self.folder / "new").replace(self.folder / "shift")

    def post_order(self, order, number):
        connection = http.client.HTTPConnection("127.0.0.1", self.hosts[number].port, SETTLE_S)
        try:
            connection.request("POST", f"/orders/{order}/{number}")
            response = connection.getresponse()
            return Reply(order, number, response.status, response.read().decode())
        except (OSError, http.client.HTTPException) as error:
            return Reply(order, number, None, str(error))
        finally:
            connection.close()

    def start_command(self, occurrence, number):
        """Run the line of the cron guide on one host."""
        line = [PAWL, "run", "--on-busy", "skip"]
        if self.has_min_hold:
            line += ["--min-hold", "5m"]
        else:
            self.may_repeat.add(occurrence)
        line += [occurrence, "--", "sh", "-c", ': >"ledger/started $PAWL_KEY $$"; sleep 0.2']
        with (self.folder / f"cron{number}.log").open("a") as log:
            return subprocess.Popen(
                DIES_WITH_PARENT + line,
                env=environment(self.store),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                group=FIRST_GROUP,
            )

    def start_work(self, second):
        """Send one order to all hosts, and start one cron job on each."""
        occurrence = f"cron@{second}"
        self.commands[occurrence] = []
        for number in range(N_HOSTS):
            self.requests.append(self.clients.submit(self.post_order, second, number))
            self.commands[occurrence].append(self.start_command(occurrence, number))

    def has_lease(self, name):
        shown = pawl(self.store, "show", "--json", name)
        return shown.code == 0 and any(each["count"] for each in json.loads(shown.out)["holders"])

    def start_late_host(self):
        """Start each cron job once more, after any lease that its host left behind has ended."""
        for occurrence, commands in self.commands.items():
            await_true(lambda name=occurrence: not self.has_lease(name), "an expiry", SETTLE_S)
            commands.append(self.start_command(occurrence, N_HOSTS))

    # ---- Accounts ----

    def show_record(self, occurrence):
        job, second = occurrence.split("@")
        return pawl(self.store, "show", "--json", f"{job}:2030-01-01T02:00:{second:0>2}Z")

    def has_lost_majority(self, occurrence):
        """Return whether the job started before a restart, and no majority shows its record now."""
        return (
            self.store_name == "redlock"
            and occurrence in self.may_repeat
            and "the lock is not held" in self.show_record(occurrence).err
        )

    def is_recorded_by_killed(self, occurrence):
        shown = self.show_record(occurrence)
        holders = json.loads(shown.out)["holders"] if shown.code == 0 else []
        return any(each["count"] == 0 and each["pid"] in self.killed_pids for each in holders)

    def read_accounts(self):
        entries = map(str.split, os.listdir(self.folder / "ledger"))
        logs = "".join(host.log.read_text() for host in self.hosts)
        missed = re.findall(r"Job (\w+) missed its run of \S+ 02:00:(\d\d)", logs)
        return Accounts(
            ledger=[Entry(kind, subject, int(pid)) for kind, subject, pid, *_ in entries],
            replies=[request.result() for request in self.requests if request.done()],
            nightly=[f"nightly{n}@{n}" for n in DUE_SECONDS if self.has_min_hold],
            frequent=[f"frequent@{n}" for n in FREQUENT_DUE_SECONDS if self.has_min_hold],
            reported_missed={f"{job}@{int(second)}" for job, second in missed},
            recorded_by_killed=set(),
            exit_codes={
                occurrence: [command.poll() for command in commands]
                for occurrence, commands in self.commands.items()
            },
            may_repeat=self.may_repeat,
            killed_pids=self.killed_pids,
            running_pids={host.pid for host in self.hosts if host.running},
        )

    def has_decided(self, host, occurrence):
        """Until an instance has logged an outcome, it may still repeat the occurrence."""
        job, second = occurrence.split("@")
        outcome = rf"Job {job}:? (starts|missed|another instance).* 02:00:{second:0>2}"
        return not host.running or re.search(outcome, host.log.read_text())

    def settle(self):
        """Return the accounts and their problems, once they balance or the time is over."""
        deadline = time.monotonic() + SETTLE_S
        for request in self.requests:
            request.result()
        while True:
            accounts = self.read_accounts()
            undecided = []
            for occurrence in accounts.nightly + accounts.frequent:
                if not all(self.has_decided(host, occurrence) for host in self.hosts):
                    undecided.append(occurrence)
                elif not accounts.pids("started", occurrence):
                    if self.killed_pids and self.is_recorded_by_killed(occurrence):
                        accounts.recorded_by_killed.add(occurrence)
            # An instance that has seen a record on a minority waits until its deadline, rather than
            # repeat the job. Move the clocks past that deadline, when it must log the outcome.
            if undecided and all(map(self.has_lost_majority, undecided)):
                self.set_clocks(FIRST_DUE_TIME + AFTER_DEADLINES_S)
            problems = find_problems(accounts)
            problems += [f"an instance has logged no outcome of {each}" for each in undecided]
            if not problems or time.monotonic() > deadline:
                return accounts, problems
            time.sleep(1)

    def run(self, events):
        (self.folder / "ledger").mkdir()
        self.clients = self.enter_context(ThreadPoolExecutor(N_HOSTS * len(DUE_SECONDS)))
        self.start_store()
        self.set_clocks(FIRST_DUE_TIME - 3600)
        self.hosts = [self.spawn_host(number) for number in range(N_HOSTS)]
        for number, host in enumerate(self.hosts):
            host.wait_ready()
            self.requests.append(self.clients.submit(self.post_order, len(DUE_SECONDS), number))
            self.requests[-1].result()
        await_true(lambda: self.read_accounts().leaders(), "the first leader", SETTLE_S)
        assert any(link.pairs for link in self.links), "no redirection"

        lead_s = 1.5  # A scheduler notices a change of its clock within 1 s.
        self.set_clocks(FIRST_DUE_TIME - lead_s)
        for second in DUE_SECONDS:
            self.timeline.enter(lead_s + second, 0, self.start_work, [second])
        for start_s, event in zip(EVENT_STARTS_S, events.replace("-", "_").split("+")):
            delay_s = lead_s + start_s + random.uniform(0, EVENT_JITTER_S)
            self.timeline.enter(delay_s, 0, getattr(self, event))
        self.timeline.run()
        accounts, problems = self.settle()
        # A restart can lose minimum holds, which the guarantees exclude.
        if problems or not self.has_min_hold or "restart" in events:
            return accounts, problems
        self.start_late_host()
        return self.settle()


def summarize(accounts):
    occurrences = [*accounts.nightly, *accounts.frequent, *accounts.exit_codes]
    starts = [len(accounts.pids("started", occurrence)) for occurrence in occurrences]
    n_accepted = sum(reply.status == 200 for reply in accounts.replies)
    return (
        f"{n_accepted} of {len(accounts.replies)} requests accepted; "
        f"{sum(n > 0 for n in starts)} of {len(starts)} occurrences started, "
        f"{sum(n > 1 for n in starts)} repeated, "
        f"{len(accounts.recorded_by_killed)} in the crash window"
    )


def run_trial(store, events, folder):
    # The links keep the sockets of all earlier connections.
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    with Trial(store, Path(folder)) as trial:
        accounts, problems = trial.run(events)
    print(summarize(accounts), *problems, sep="\n  ")
    return 1 if problems else 0


def prepare():
    """Build the application. Raises SkipTest if trials cannot run on this machine."""
    skip_unless_permitted(*PROBE)
    dotnet_sdk.host_command()


def balances(store, events, parent_folder):
    """Run a trial in its own process, and print its result."""
    folder = tempfile.mkdtemp(prefix=f"{store}-{events}-", dir=parent_folder)
    trial = subprocess.run(
        [*DIES_WITH_PARENT, *UNSHARE, sys.executable, __file__, "--trial", store, events, folder],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        # Linux shares the CPU among sessions. A starved proxy would lengthen the trial's outage.
        start_new_session=True,
    )
    verdict = "ok" if trial.returncode == 0 else "FAILED"
    print(f"{verdict}: {events} on {store}: {trial.stdout}", end="", flush=True)
    return trial.returncode == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--store", **some_of([name for name in STORES if name != RECIPE]))
    add("--event", **some_of(EVENTS))
    n_cpus = int(os.environ.get("JOBS") or os.cpu_count())
    add("--jobs", type=int, default=3 * n_cpus, help="concurrent trials (default: 3 per CPU)")
    add("--keep", metavar="FOLDER", type=Path, help="keep each trial's ledger and logs there")
    add("--trial", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.trial:
        return run_trial(*options.trial)
    try:
        prepare()
    except unittest.SkipTest as reason:
        sys.exit(f"the trials need root, nftables and the .NET SDK: {reason}")
    cells = [(store, events) for events in options.event for store in options.store]
    with tempfile.TemporaryDirectory(prefix="pawl-test-") as temporary:
        folder = Path(options.keep or temporary).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        with ThreadPoolExecutor(options.jobs) as pool:
            results = list(pool.map(lambda cell: balances(*cell, folder), cells))
    print(f"{results.count(True)} passed, {results.count(False)} failed, 0 skipped")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
