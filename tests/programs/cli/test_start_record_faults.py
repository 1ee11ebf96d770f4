"""Three hosts run one job with a minimum hold, and a fault hits each request of the first in turn.

Each trial has its own lock name, so that many run at once. By default they use Redis. To run them
on all stores, and on Redis also after a crash has left a record behind:

    PAWL_ALL_START_FAULTS=1 TEST_JOBS=1 ./dev test --all programs/cli/test_start_record_faults.py
"""

import contextlib
import itertools
import os
import re
import resource
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from cases import DIES_WITH_PARENT, HANG_TIMEOUT_S
from pawl_cli import PAWL, environment, pawl
from proxy import Proxy
from stores.base import signal_tree
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import Redis
from stores.redlock import Redlock

STORES = {
    "redis": Redis,
    "postgresql": lambda: PostgreSQL(settings={"max_connections": 800}),
    "etcd": Etcd,
    "redlock": lambda: Redlock(size=3),
}
CASES = [("redis", "unused")]
if os.environ.get("PAWL_ALL_START_FAULTS"):
    CASES = [(name, "unused") for name in STORES] + [("redis", "crashed")]
LEASE_S = 4
# Long enough for the first host to lose its lock, and then to fail to delete its record.
OUTAGE_S = 18
MAX_HOLD_S = 600
# How much of its maximum hold a job may lack: the time for its own requests on a busy machine. A
# wait for another run's record takes longer in these trials.
START_DELAY_MAX_S = 7
ABANDONED_RECORD_S = 10
# For a store with one server. All proxies run in this process. With more of them, the replies
# become so slow that hosts fail without a fault.
PARALLEL_TRIALS = 48
TRIAL_INTERVAL_S = 0.15


class Mode(NamedTuple):
    options: list[str]
    min_hold_s: int


MODES = {"skip": Mode(["--on-busy", "skip"], 600), "wait": Mode(["--wait", "4m"], 15)}


class Fault(NamedTuple):
    lost: str  # "request" or "reply"; the connection closes in its place
    then: str = ""  # "outage" or "kill"
    reconnects_first: str = ""  # after an outage: "first" or "others"


FAULTS = [
    Fault("request"),
    Fault("reply"),
    Fault("reply", "kill"),
    Fault("request", "outage", "first"),
    Fault("request", "outage", "others"),
    Fault("reply", "outage", "first"),
    Fault("reply", "outage", "others"),
]


class Link(Proxy):
    """Connects the hosts of a Network to one server."""

    def __init__(self, network, port):
        self.network = network
        super().__init__(port)

    def _connect(self, client):
        if self.network.is_down:
            client.close()
        else:
            super()._connect(client)

    def change(self, number, to_server, data):
        return data if self.network.delivers((self, number), to_server, data) else None


class Network:
    """The way of some hosts to the store. Calls on_fault() when it has lost a message.

    lost, position: the "request" or its "reply", and the number of that request, from 1.
    """

    def __init__(self, stack, store, lost=None, position=0, on_fault=None):
        self.lost, self.position, self.on_fault = lost, position, on_fault
        self.mutex = threading.Lock()
        self.n_requests = 0
        self.faulty_connection = None
        self.is_down = False
        self.has_used_record = False
        self.reply_delay_s = 0
        self.links = {
            str(member.port): stack.enter_context(Link(self, member.port))
            for member in store.members
        }
        self.url = re.sub(
            r"(?<=127\.0\.0\.1:)\d+", lambda port: str(self.links[port[0]].port), store.url
        )

    def delivers(self, connection, to_server, data):
        with self.mutex:
            if self.is_down:
                return False
            if to_server:
                self.n_requests += 1
                self.has_used_record |= b"pawl-started" in data
                if self.n_requests == self.position:
                    self.faulty_connection = connection
            if connection == self.faulty_connection and to_server == (self.lost == "request"):
                self.faulty_connection = None
                self.on_fault()
                return False
        if not to_server:
            time.sleep(self.reply_delay_s)
        return True

    def go_down(self):
        self.is_down = True
        self.has_used_record = False
        for link in self.links.values():
            link.cut()


def wait_until(condition, limit_s):
    end = time.monotonic() + limit_s
    while not condition() and time.monotonic() < end:
        time.sleep(0.05)


def cut_power(host):
    if host.poll() is None:
        signal_tree(host.pid, signal.SIGSTOP)
        signal_tree(host.pid, signal.SIGKILL)


class Trial:
    """One job on three hosts. The fault hits the first host's request number `position`."""

    def __init__(self, store, mode, after_crash, fault, position):
        self.store, self.mode, self.after_crash = store, mode, after_crash
        self.fault, self.position = fault, position
        self.name = "-".join(filter(None, [str(position), *fault]))
        self.has_struck = False
        self.hosts = []

    def run(self):
        if self.after_crash:
            self.leave_abandoned_record()
        with contextlib.ExitStack() as stack:
            self.first = Network(stack, self.store, self.fault.lost, self.position, self.strike)
            self.others = Network(stack, self.store)
            with self.first.mutex:  # strike() needs the host
                self.start_host(stack, self.first)
            wait_until(lambda: self.has_struck or self.hosts[0].poll() is not None, HANG_TIMEOUT_S)
            self.start_host(stack, self.others)
            self.start_host(stack, self.others)
            if self.others.is_down:
                time.sleep(OUTAGE_S)
                self.end_outage()
            outputs = [host.communicate(timeout=HANG_TIMEOUT_S) for host in self.hosts]
        self.starts = sorted(tuple(map(float, out.split())) for out, _ in outputs if out)
        self.exits = [(host.returncode, err) for host, (_, err) in zip(self.hosts, outputs)]
        return self

    def leave_abandoned_record(self):
        subprocess.run(
            [PAWL, "acquire", f"--lease={ABANDONED_RECORD_S}s", f"{self.name}:pawl-started"],
            env=environment(self.store),
            stdout=subprocess.DEVNULL,
            check=True,
        )

    def start_host(self, stack, network):
        options = [
            *self.mode.options,
            f"--lease={LEASE_S}s",
            f"--min-hold={self.mode.min_hold_s}s",
            f"--max-hold={MAX_HOLD_S}s",
        ]
        job = ["sh", "-c", 'exec date "+%s.%N $PAWL_DEADLINE"']
        host = subprocess.Popen(
            [*DIES_WITH_PARENT, PAWL, "run", "--quiet", *options, self.name, "--", *job],
            env=environment(network),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        stack.callback(cut_power, stack.enter_context(host))
        self.hosts.append(host)

    def strike(self):
        if self.fault.then == "kill":
            cut_power(self.hosts[0])
        elif self.fault.then == "outage":
            self.first.go_down()
            self.others.go_down()
        self.has_struck = True

    def end_outage(self):
        """One side reconnects. The other follows while that side has the lock, if it gets it."""
        if self.fault.reconnects_first == "first":
            early, late = self.first, self.others
        else:
            early, late = self.others, self.first
        early.is_down = False
        wait_until(lambda: early.has_used_record, LEASE_S)
        # Slow replies keep the lock there until the other side's next attempt to connect.
        early.reply_delay_s = 0.4
        late.is_down = False
        time.sleep(LEASE_S)
        early.reply_delay_s = 0

    def broken_rules(self):
        # The minimum and the maximum hold both count from the grant.
        grants = [deadline - MAX_HOLD_S for _, deadline in self.starts]
        starts = [start for start, _ in self.starts]
        if any(later < grant + self.mode.min_hold_s for grant, later in zip(grants, starts[1:])):
            yield "the job started twice within its minimum hold"
        was_killed = self.has_struck and self.fault.then == "kill"
        was_reported = any(code != 0 and message for code, message in self.exits)
        if not starts and not was_killed and not was_reported:
            yield "the job did not start, and no host said so"
        if any(start > grant + START_DELAY_MAX_S for grant, start in zip(grants, starts)):
            yield "the job lacked a part of its maximum hold"


@pytest.fixture
def many_files():
    """The proxies need more descriptors than the usual soft limit of 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def count_requests(store, after_crash):
    """Return how many requests the first host sends if nothing fails."""
    # Only a store's first client loads the scripts or creates the tables.
    pawl(store, "run", "--min-hold", "1s", "warm-up", "--", "true", code=0)
    trial = Trial(store, MODES["skip"], after_crash, Fault("nothing"), 0).run()
    assert len(trial.starts) == 1 and trial.exits == [(0, "")] * 3
    return trial.first.n_requests


@pytest.mark.slow
@pytest.mark.usefixtures("many_files")
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("store_name, state", CASES)
def test_job_starts_once_with_its_full_time_or_a_host_fails(store_name, state, mode):
    after_crash = state == "crashed"
    with (
        STORES[store_name]() as store,
        ThreadPoolExecutor(PARALLEL_TRIALS // len(store.members)) as pool,
    ):
        positions = range(1, count_requests(store, after_crash) + 1)
        running = []
        for position, fault in itertools.product(positions, FAULTS):
            running.append(pool.submit(Trial(store, MODES[mode], after_crash, fault, position).run))
            time.sleep(TRIAL_INTERVAL_S)
        trials = [future.result() for future in running]

    struck = [trial for trial in trials if trial.has_struck]
    print(f"{len(trials)} trials, {len(struck)} with a fault")
    for trial in trials:
        if not trial.starts or any(code > 0 for code, _ in trial.exits):
            print(f"{trial.name}: {len(trial.starts)} starts, exits {trial.exits}")
    failures = [
        f"{trial.name}: {rule}: starts {trial.starts}, exits {trial.exits}"
        for trial in trials
        for rule in trial.broken_rules()
    ]
    assert not failures, "\n".join(failures)
    assert {trial.fault for trial in struck if trial.starts} == set(FAULTS)
