"""Three instances use AddScheduledJob, and a fault hits each request of the first in turn.

By default, only some of the faults are tried. To try all, on Redis, PostgreSQL and Redlock:

    PAWL_ALL_START_FAULTS=1 TEST_JOBS=1 ./dev test --all bindings/test_scheduled_job_faults.py
"""

import contextlib
import hashlib
import os
import socket
import subprocess
import threading
from pathlib import Path

import pytest

import dotnet_sdk
import embed
import start_faults
from cases import DIES_WITH_PARENT, HANG_TIMEOUT_S, SOURCE, await_true
from pawl_cli import pawl
from proxy import Proxy
from start_faults import LEASE_S, RUNS_ALL, STORES, Fault, all_faults, run_trials
from stores.base import free_port

pytestmark = pytest.mark.slow

RECORD_SUFFIX = ":2030-01-01T02:00:00Z"
RECORD = "job" + RECORD_SUFFIX
# An instance gives up after half of this time.
MIN_HOLD_S = 160
DEFAULT_FAULTS = {
    ("redis", "unused"): [Fault("request"), Fault("reply")],
    ("redlock", "two-nodes"): [Fault("request", "link")],
}
CASES = list(DEFAULT_FAULTS)
if RUNS_ALL:
    CASES += [("postgresql", "unused"), ("redlock", "unused")]


class Instance:
    n_runs = 0
    is_delayed = False
    outcome = None

    def wait(self):
        await_true(lambda: self.outcome, "the outcome", MIN_HOLD_S / 2 + HANG_TIMEOUT_S)
        return self.outcome, self.n_runs


class Application:
    """A process of dotnet_host/Instances.cs."""

    def __init__(self, process):
        self.process, self.instances, self.mutex = process, [], threading.Lock()

    def start(self, job, url, min_hold_s=MIN_HOLD_S):
        with self.mutex:
            number = len(self.instances)
            self.instances.append(Instance())
            print(number, job, url, LEASE_S, min_hold_s, file=self.process.stdin, flush=True)
            return self.instances[number]

    def read_events(self):
        for number, event in map(str.split, self.process.stdout):
            if event == "Ran":
                self.instances[int(number)].n_runs += 1
            elif event == "JobDelayed":
                self.instances[int(number)].is_delayed = True
            else:
                self.instances[int(number)].outcome = event


@pytest.fixture
def application():
    with subprocess.Popen(
        [*DIES_WITH_PARENT, *dotnet_sdk.host_command(), "instances"],
        env={**os.environ, **dotnet_sdk.ENVIRONMENT},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        running = Application(process)
        reader = threading.Thread(target=running.read_events)
        reader.start()
        yield running
        process.kill()
        reader.join()


@contextlib.contextmanager
def used_store(application, name):
    """Only a store's first client loads the scripts or creates the tables."""
    with STORES[name]() as store:
        assert application.start("warm-up", store.url).wait() == ("JobFinished", 1)
        yield store


class Trial(start_faults.Trial):
    record_suffix = RECORD_SUFFIX

    def __init__(self, application, store, state, fault, position):
        super().__init__(store, state, fault, position)
        self.application = application

    def start_host(self, _stack, network):
        self.hosts.append(self.application.start(self.name, network.url))

    def has_ended(self, host):
        return host.outcome is not None

    def kill(self, _host):
        """The instances share a process. To the others, a lasting partition looks like a crash."""
        self.first.go_down()

    def collect_results(self):
        # Even a killed instance must end first, or it could reach a later trial's proxy.
        self.outcomes = [host.wait()[0] for host in self.hosts]
        self.n_runs = sum(host.n_runs for host in self.hosts)

    def broken_rules(self):
        if self.n_runs > 1:
            yield "the job ran twice"
        if self.n_runs and self.has_minority_record:
            yield "the job ran with its record on a minority of the nodes"
        # Every other fault ends long before the instances give up.
        if not self.n_runs and not self.was_killed:
            yield "the job did not run"
        if not self.n_runs and "JobMissed" not in self.outcomes:
            yield "no instance reported the missed run"


@pytest.mark.timeout(1800 if RUNS_ALL else 300)
@pytest.mark.parametrize("store_name, state", CASES)
def test_occurrence_runs_once_whichever_message_is_lost(application, store_name, state):
    with used_store(application, store_name) as store:
        faults = all_faults(store) if RUNS_ALL else DEFAULT_FAULTS[store_name, state]
        control = Trial(application, store, state, Fault("nothing"), 0).run()
        assert control.outcomes == ["JobFinished", "JobStartedElsewhere", "JobStartedElsewhere"]
        trials = [
            Trial(application, store, state, fault, position)
            for position in range(1, control.first.n_requests + 1)
            for fault in faults
        ]
        struck = run_trials(store, trials)

    print("without a run:", [trial.name for trial in trials if not trial.n_runs])
    failures = [
        f"{trial.name}: {rule}: {trial.outcomes}"
        for trial in trials
        for rule in trial.broken_rules()
    ]
    assert not failures, "\n".join(failures)
    assert {trial.fault for trial in struck if trial.n_runs} == set(faults)


def test_record_on_a_minority_of_redlock_nodes_is_reported_as_a_miss(application):
    with used_store(application, "redlock") as store:
        first, second, _ = store.members
        url = store.url_for([first.port, second.port, free_port()])
        pawl(url, "run", "--min-hold", "1h", RECORD, "--", "true", code=0)
        assert application.start("job", url).wait() == ("JobStartedElsewhere", 0)
        second("DEL", RECORD)
        instance = application.start("job", url, min_hold_s=30)
        await_true(lambda: instance.is_delayed or instance.outcome, "the first attempt")
        first("DEL", RECORD)  # the job may have run, so even a free record must not start it
        assert instance.wait() == ("JobMissed", 0)


class Trap(Proxy):
    """Calls action(self) at the first request that contains `text`, before forwarding it."""

    def __init__(self, target, text, action):
        self.text, self.action, self.request, self.is_down = text, action, None, False
        super().__init__(target)

    def change(self, _number, to_server, data):
        if self.request is None and to_server and self.text in data:
            self.request = data
            self.action(self)
        return None if self.is_down else data

    def deliver_request(self):
        """Let the server execute that request, without a reply to its client."""
        with socket.create_connection(("127.0.0.1", self.target)) as server:
            server.sendall(self.request)
            assert not server.recv(65536).startswith(b"-")


def release_with(min_hold_s):
    return b"\0%d\0" % (min_hold_s * 1000)


def count_nodes_with_record(store):
    return sum(node("TTL", RECORD) > LEASE_S for node in store.members)


def test_own_record_on_a_minority_of_redlock_nodes_is_written_again(application):
    def lose_first_node(link):
        link.is_down = True
        third("DEL", RECORD)

    with used_store(application, "redlock") as store:
        first, second, third = store.members
        third("SET", RECORD, "another client")
        with Trap(first.port, release_with(MIN_HOLD_S), lose_first_node) as link:
            url = store.url_for([link.port, second.port, third.port])
            assert application.start("job", url).wait() == ("JobFinished", 1)
        assert link.is_down and all(node("TTL", RECORD) > LEASE_S for node in (second, third))


def test_own_record_is_kept_if_the_redlock_is_shown_as_free(application):
    """Another instance has run the job, and one of its two nodes has lost the record. If this
    instance deleted its own record from the remaining node, it would repeat the job."""
    min_hold_s = 30

    def split_records(_link):
        await_true(lambda: second("TTL", RECORD) > LEASE_S, "the record")
        first("DEL", RECORD)

    with used_store(application, "redlock") as store:
        first, second, third = store.members
        third("SET", RECORD, "another instance's record")
        with Trap(first.port, release_with(min_hold_s), split_records) as link:
            url = store.url_for([link.port, second.port, third.port])
            assert application.start("job", url, min_hold_s).wait() == ("JobMissed", 0)
        assert link.request and count_nodes_with_record(store) == 1


def test_late_deletion_does_not_end_the_record_of_a_run(application):
    """A majority has the record, but the instance sees that only after it has tried to delete it."""

    def lose_reply(link):
        link.is_down = True
        link.deliver_request()

    def delay_deletion(link):
        link.cut()
        first_link.is_down = False

    force = embed.expand(Path(SOURCE, "src/backend/redis/protocol/lua/force.lua"))
    deletion = hashlib.sha1(force.encode()).hexdigest().encode()
    with used_store(application, "redlock") as store:
        first, second, third = store.members
        second("SCRIPT", "LOAD", force)
        third("SET", RECORD, "another client")
        with (
            Trap(first.port, release_with(MIN_HOLD_S), lose_reply) as first_link,
            Trap(second.port, deletion, delay_deletion) as second_link,
        ):
            instance = application.start(
                "job", store.url_for([first_link.port, second_link.port, third.port])
            )
            await_true(lambda: first_link.request, "the record")
            third("DEL", RECORD)
            assert instance.wait() == ("JobFinished", 1)
            n_nodes = count_nodes_with_record(store)
            second_link.deliver_request()
        assert count_nodes_with_record(store) == n_nodes >= 2


def test_record_that_is_older_than_the_own_does_not_show_another_run(application):
    """A late reply can show such a record after its writer has deleted it. Here it is put back."""
    min_hold_s = 16
    with used_store(application, "redis") as store:
        [server] = store.members
        pawl(store, "run", "--min-hold", "1h", RECORD, "--", "true", code=0)
        server("RENAME", RECORD, "old")
        with Trap(
            server.port, release_with(min_hold_s), lambda _: server("RENAME", "old", RECORD)
        ) as link:
            assert application.start("job", link.url, min_hold_s).wait() == ("JobMissed", 0)
        assert link.request
