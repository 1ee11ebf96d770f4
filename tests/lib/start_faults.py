"""Three hosts start one job, and a fault hits one request of the first host.

The tests of pawl run and of AddScheduledJob repeat such a trial for each request and each fault.
Each trial has its own lock name, so that many run at once.
"""

import abc
import contextlib
import os
import re
import resource
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from cases import HANG_TIMEOUT_S
from proxy import Proxy
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import Redis
from stores.redlock import Redlock

RUNS_ALL = bool(os.environ.get("PAWL_ALL_START_FAULTS"))
STORES = {
    "redis": Redis,
    "postgresql": lambda: PostgreSQL(settings={"max_connections": 800}),
    "etcd": Etcd,
    "redlock": lambda: Redlock(size=3),
}
LEASE_S = 4
# Long enough for the first host to lose its lock, and then to fail to delete its record.
OUTAGE_S = 18
# How long a single link fails: longer than a release is retried.
LINK_OUTAGE_S = 2 * LEASE_S
# The TTL of the key that occupies a Redlock node. It is far longer than that of any record.
BUSY_NODE_S = 86400
# For a store with one server. All proxies run in this process. With more of them, the replies
# become so slow that hosts fail without a fault.
PARALLEL_TRIALS = 48
TRIAL_INTERVAL_S = 0.15


class Fault(NamedTuple):
    lost: str  # "request" or "reply"; the connection closes in its place
    then: str = ""  # "outage", "kill", or what the first host loses: "link" or "other-links"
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
REDLOCK_FAULTS = [Fault("request", "link"), Fault("reply", "link"), Fault("reply", "other-links")]


def all_faults(store):
    return FAULTS + REDLOCK_FAULTS if isinstance(store, Redlock) else FAULTS


class Link(Proxy):
    """Connects the hosts of a Network to one server."""

    def __init__(self, network, port):
        self.network = network
        self.down_until = 0
        super().__init__(port)

    @property
    def is_down(self):
        return self.network.is_down or time.monotonic() < self.down_until

    def fail(self):
        self.down_until = time.monotonic() + LINK_OUTAGE_S
        self.cut()

    def _connect(self, client):
        if self.is_down:
            client.close()
        else:
            super()._connect(client)

    def change(self, number, to_server, data):
        return data if self.network.delivers(self, number, to_server, data) else None


class Network:
    """The way of some hosts to the store.

    position: the number of the request that the trial's fault hits, from 1; 0 for no fault.
    """

    def __init__(self, stack, trial, position=0):
        self.trial, self.position, store = trial, position, trial.store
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

    def delivers(self, link, number, to_server, data):
        connection, fault = (link, number), self.trial.fault
        with self.mutex:
            if link.is_down:
                return False
            if to_server:
                self.n_requests += 1
                self.has_used_record |= self.trial.record.encode() in data
                if self.n_requests == self.position:
                    self.faulty_connection = connection
                    if fault.then == "other-links":
                        self.fail_links_except(link)
            if connection == self.faulty_connection and to_server == (fault.lost == "request"):
                self.faulty_connection = None
                self.trial.strike(link)
                return False
        if not to_server:
            time.sleep(self.reply_delay_s)
        return True

    def fail_links_except(self, spared):
        for link in self.links.values():
            if link is not spared:
                link.fail()

    def go_down(self):
        self.is_down = True
        self.has_used_record = False
        for link in self.links.values():
            link.cut()


def wait_until(condition, limit_s):
    end = time.monotonic() + limit_s
    while not condition() and time.monotonic() < end:
        time.sleep(0.05)


class Trial(abc.ABC):
    """One job on three hosts. The fault hits the first host's request number `position`.

    state: "two-nodes" keeps the record off the last node of a Redlock until the fault.
    """

    record_suffix: str

    def __init__(self, store, state, fault, position):
        self.store, self.state, self.fault, self.position = store, state, fault, position
        self.name = "-".join(filter(None, [str(position), *fault]))
        self.record = self.name + self.record_suffix
        self.has_struck = False
        self.hosts = []

    @abc.abstractmethod
    def start_host(self, stack, network):
        """Append a host to self.hosts. The ExitStack ends it."""

    @abc.abstractmethod
    def has_ended(self, host):
        """Return whether the host has run the job or has given up."""

    @abc.abstractmethod
    def kill(self, host):
        """Stop the host without letting it send anything more."""

    @abc.abstractmethod
    def collect_results(self):
        """Wait for the hosts to end."""

    def run(self):
        if self.state == "two-nodes":
            self.store.members[-1]("SET", self.record, "another client", "EX", BUSY_NODE_S)
        with contextlib.ExitStack() as stack:
            self.first = Network(stack, self, self.position)
            self.others = Network(stack, self)
            with self.first.mutex:  # strike() needs the host
                self.start_host(stack, self.first)
            wait_until(lambda: self.has_struck or self.has_ended(self.hosts[0]), HANG_TIMEOUT_S)
            self.start_host(stack, self.others)
            self.start_host(stack, self.others)
            if self.others.is_down:
                time.sleep(OUTAGE_S)
                self.end_outage()
            self.collect_results()
            self.has_minority_record = self.is_on_a_minority()
        return self

    def is_on_a_minority(self):
        """Return whether a Redlock's record lasts beyond the lease on fewer than two nodes."""
        return isinstance(self.store, Redlock) and 2 > sum(
            LEASE_S < node("TTL", self.record) < BUSY_NODE_S / 2 for node in self.store.members
        )

    @property
    def was_killed(self):
        return self.has_struck and self.fault.then == "kill"

    def strike(self, link):
        if self.fault.then == "kill":
            self.kill(self.hosts[0])
        elif self.fault.then == "outage":
            self.first.go_down()
            self.others.go_down()
        elif self.fault.then == "link":
            link.fail()
        if self.state == "two-nodes":
            self.store.members[-1]("DEL", self.record)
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


@contextlib.contextmanager
def many_files():
    """The proxies need more descriptors than the usual soft limit of 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def run_trials(store, trials):
    """Run the trials, and return those whose host sent enough requests to meet the fault."""
    with many_files(), ThreadPoolExecutor(PARALLEL_TRIALS // len(store.members)) as pool:
        running = []
        for trial in trials:
            running.append(pool.submit(trial.run))
            time.sleep(TRIAL_INTERVAL_S)
        struck = [future.result() for future in running if future.result().has_struck]
    print(f"{len(trials)} trials, {len(struck)} with a fault")
    return struck
