"""pawl run --min-hold starts a job at most once, whatever happens after the start."""

import json
import os
import subprocess
import threading
import time

import pytest
from clitest import BUSY, PAWL, REFUSED, held, pawl, started

from cases import HANG_TIMEOUT_S, await_true
from proxy import Proxy
from redis_format import set_age, write_lock
from stores.base import free_port
from stores.redlock import Redlock

CRON = ["run", "--on-busy", "skip", "--min-hold", "1h"]
JOB = ["k", "--", "echo", "ran"]
CRASH = ["--lease", "4s", "k", "--", "sh", "-c", "echo ran; kill -KILL $PPID"]
STORES_MIN_HOLD = b":m3600000:"  # in the request that stores the minimum hold time of CRON


def starts(store, *options):
    return pawl(store, *CRON, *options, *JOB, code=0).out == "ran\n"


def await_end_of_lease(store):
    def states():
        shown = json.loads(pawl(store, "show", "--json", "k", code=0).out)
        return {holder["state"] for holder in shown["holders"]}

    await_true(lambda: states() == {"min-hold"}, "the end of the lease")


def test_crash_does_not_repeat_the_job_until_one_command_allows_it(store):
    if store.url.startswith("zookeeper:"):
        pytest.skip("ZooKeeper has no minimum hold time")
    assert pawl(store, *CRON, *CRASH).out == "ran\n"
    await_end_of_lease(store)
    skipped = pawl(store, *CRON, *JOB, code=0)
    assert skipped.out == "" and "minimum hold ends in 59m" in skipped.err
    assert "break" in skipped.err

    pawl(store, "break", "--yes", "k", code=0)
    assert [starts(store), starts(store)] == [True, False]
    assert "set back" not in pawl(store, "doctor", "k").out
    pawl(store, "break", "--yes", "k", code=0)
    assert starts(store)


def test_job_that_has_ended_is_explained_and_can_be_repeated(redis):
    pawl(redis, *CRON, "k", "--", "false", code=1)
    refused = pawl(redis, "run", "--min-hold", "1h", *JOB, code=BUSY)
    assert f"acquired on {os.uname().nodename}" in refused.err and "break" in refused.err
    token = json.loads(pawl(redis, "show", "--json", "k").out)["holders"][0]["token"]
    pawl(redis, "break", "--yes", "--token", str(token), "k", code=0)
    assert starts(redis)


def test_outage_at_the_end_of_the_job_does_not_repeat_it(redis):
    with Proxy(redis.socket) as proxy:
        proxy.url += "?release_timeout=1s"
        job = ["k", "--", "sh", "-c", "echo started; read line"]
        with started(proxy, *CRON, *job, stdin=subprocess.PIPE) as run:
            assert run.stdout.readline() == b"started\n"
            proxy.partitioned = True
            assert b"the release was not confirmed" in run.communicate(b"\n", HANG_TIMEOUT_S)[1]
    assert redis("TTL", "k") > 3000


@pytest.mark.parametrize("command", ["acquire", "hold"])
def test_minimum_hold_of_a_script_needs_no_release(redis, command):
    options = ["--no-stop", "--for-pid", str(os.getpid())] if command == "hold" else []
    with started(redis, command, *options, "--lease", "4s", "--min-hold", "1h", "k") as holder:
        assert holder.stdout.readline()
        holder.kill()
    await_end_of_lease(redis)
    assert not starts(redis)


@pytest.mark.slow
def test_owner_of_a_crashed_job_cannot_repeat_it(store):
    if store.url.startswith("zookeeper:"):
        pytest.skip("ZooKeeper has no minimum hold time")
    owner = ["--owner", "0" * 32]
    assert pawl(store, *CRON, *owner, *CRASH).out == "ran\n"
    await_end_of_lease(store)
    time.sleep(6)  # Outside Redis, clients allow for 5 s of clock skew.
    assert not starts(store, *owner)


def test_semaphore_keeps_its_rate_limit_after_crashes(redis):
    for _ in range(2):
        assert pawl(redis, *CRON, "--limit", "2", *CRASH).out == "ran\n"
    await_end_of_lease(redis)
    assert not starts(redis, "--limit", "2")


@pytest.mark.parametrize("outer", [["run"], CRON], ids=["plain", "min-hold"])
def test_nested_run_starts_once(redis, outer):
    assert pawl(redis, *outer, "k", "--", PAWL, *CRON, *JOB, code=0).out == "ran\n"
    assert not starts(redis)


class CutAtTheMinimumHold(Proxy):
    """Starts a partition before or after the server has stored the minimum hold time."""

    def __init__(self, redis, is_delivered):
        # Load the scripts, or the server would answer the request with NOSCRIPT and not run it.
        pawl(redis, *CRON, "other", "--", "true", code=0)
        self.is_delivered = is_delivered
        self.was_cut = threading.Event()
        super().__init__(redis.socket)
        self.url += "?command_timeout=1s&release_timeout=300ms"

    def change(self, number, to_server, data):
        if STORES_MIN_HOLD in data and not self.was_cut.is_set():
            self.partitioned = True
            if self.is_delivered:
                self.pairs[number][1].sendall(data)
            self.was_cut.set()
        return data


@pytest.mark.slow
@pytest.mark.parametrize("is_delivered", [False, True], ids=["request-lost", "reply-lost"])
def test_job_starts_after_an_outage_that_hid_its_minimum_hold(redis, is_delivered):
    with CutAtTheMinimumHold(redis, is_delivered) as proxy:
        with started(proxy, *CRON, "--lease", "4s", *JOB) as run:
            assert proxy.was_cut.wait(HANG_TIMEOUT_S)
            if is_delivered:
                await_end_of_lease(redis)
            else:
                await_true(lambda: not held(redis), "the end of the lease")
            assert run.poll() is None
            proxy.partitioned = False
            proxy.cut()
            assert run.stdout.read() == b"ran\n" and run.wait() == 0
    assert not starts(redis)


class LosesMinimumHolds(Proxy):
    """Closes each connection that sends the minimum hold time of CRON."""

    def change(self, _number, _to_server, data):
        return None if STORES_MIN_HOLD in data else data


@pytest.mark.slow
def test_job_does_not_start_with_its_minimum_hold_on_a_minority_of_redlock_nodes():
    """The other nodes would grant the lock again as soon as its lease has ended."""
    with Redlock(size=3) as store, LosesMinimumHolds(store.members[1].port) as proxy:
        url = store.url_for([store.members[0].port, proxy.port, free_port()])
        options = ["--min-hold", "1h", "--wait", "0"]
        refused = pawl(url + "?release_timeout=1s", "run", *options, *JOB)
    assert refused.out == "" and refused.code not in (0, BUSY)


@pytest.fixture
def redlock():
    with Redlock(size=3) as store:
        # Load the scripts, or a lost reply would only be NOSCRIPT.
        pawl(store, *CRON, "other", "--", "true", code=0)
        yield store


def without_the_last_node(redlock):
    return redlock.url_for([redlock.members[0].port, redlock.members[1].port, free_port()])


def test_minimum_hold_on_a_minority_of_redlock_nodes_is_no_reason_to_skip(redlock):
    url = without_the_last_node(redlock)
    pawl(url, *CRON, "k", "--", "true", code=0)
    assert not starts(url)
    redlock.members[1]("DEL", "k")
    refused = pawl(url, *CRON, "--quiet", *JOB, code=REFUSED)
    assert refused.out == "" and "only a minority" in refused.err


def test_holder_on_a_minority_of_redlock_nodes_is_no_reason_to_skip_or_to_wait(redlock):
    """The silent node may have the lock too, and its holder may be running the job."""
    url = without_the_last_node(redlock)
    pawl(url, "acquire", "--lease", "30s", "k", code=0)
    redlock.members[1]("DEL", "k")
    assert pawl(url, *CRON, *JOB, code=REFUSED).out == ""
    assert "only a minority" in pawl(url, "show", "k", code=0).err


class EndsRivalAfterOneInspection(Proxy):
    """Once a client has inspected the lock on this node, deletes the lock there."""

    def __init__(self, node, age_ms):
        self.node, self.age_ms, self.has_rival = node, age_ms, True
        self.mutex = threading.Lock()  # set_age() would recreate a key that was just deleted.
        super().__init__(node.port)

    def change(self, _number, to_server, data):
        with self.mutex:
            if not self.has_rival:
                return data
            if to_server:  # The rival's age must not depend on the speed of this machine.
                set_age(self.node, "k", self.age_ms)
            elif b"\r\npawl\r\n" in data:  # the layout in the reply to an inspection
                self.node("DEL", "k")
                self.has_rival = False
        return data


@pytest.mark.slow
@pytest.mark.parametrize(
    "options, age_ms, code",
    [
        pytest.param(["--min-hold", "5m"], 0, 0, id="vote"),
        pytest.param(["--min-hold", "5m"], 2500, 0, id="vote-on-a-slow-link"),
        pytest.param(["--min-hold", "5m"], 6000, REFUSED, id="job"),
        pytest.param(["--min-hold", "1s"], 900, REFUSED, id="job-whose-minimum-hold-ends"),
        pytest.param([], 0, 0, id="vote-without-minimum-hold"),
        pytest.param([], 1500, REFUSED, id="job-without-minimum-hold"),
    ],
)
def test_split_vote_is_retried_but_a_job_on_a_minority_is_not(redlock, options, age_ms, code):
    first, second, _ = redlock.members
    write_lock(first, "k", token=1)
    with EndsRivalAfterOneInspection(first, age_ms) as link:
        url = redlock.url_for([link.port, second.port, free_port()])
        run = pawl(url, "run", "--on-busy", "skip", *options, *JOB, code=code)
    assert run.out == ("ran\n" if code == 0 else "")
    assert ("only a minority" in run.err) == (code != 0)


class FailsLaterInspections(EndsRivalAfterOneInspection):
    """Closes the connection instead of replying that the rival has ended. Acquires still work."""

    def change(self, number, to_server, data):
        is_not_locked = not to_server and b":-103\r\n" in data  # PAWL_ENOTLOCKED
        if is_not_locked and not self.has_rival:
            return None
        return super().change(number, to_server, data)


@pytest.mark.slow
def test_vote_is_not_retried_if_the_store_cannot_show_that_it_has_ended(redlock):
    first, second, _ = redlock.members
    write_lock(first, "k", token=1)
    with FailsLaterInspections(first, age_ms=0) as link:
        url = redlock.url_for([link.port, second.port, free_port()])
        run = pawl(url, "run", "--on-busy", "skip", "--min-hold", "5m", *JOB, code=REFUSED)
    assert run.out == "" and "only a minority" in run.err
