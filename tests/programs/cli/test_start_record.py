"""pawl run --min-hold starts a job at most once, whatever happens after the start."""

import json
import os
import signal
import subprocess
import threading

import pytest
from clitest import BUSY, DENIED, PAWL, REFUSED, USAGE, held, pawl, queued, started

from cases import HANG_TIMEOUT_S, await_true
from pawl_cli import Job, try_lock
from proxy import Proxy
from redis_format import set_age, write_lock
from stores.base import free_port
from stores.redlock import Redlock

RECORD = "k:pawl-started"
CRON = ["run", "--on-busy", "skip", "--min-hold", "1h"]
JOB = ["k", "--", "echo", "ran"]


def starts(store, *options):
    return pawl(store, *CRON, *options, *JOB, code=0).out == "ran\n"


def token_of_holder(redis):
    return json.loads(pawl(redis, "show", "--json", "k", code=0).out)["token"]


def test_crash_does_not_repeat_the_job_until_one_command_allows_it(store):
    if store.url.startswith("zookeeper:"):
        pytest.skip("ZooKeeper has no minimum hold time")
    kill_the_holder = ["sh", "-c", "echo ran; kill -KILL $PPID"]
    assert pawl(store, *CRON, "--lease", "4s", "k", "--", *kill_the_holder).out == "ran\n"
    await_true(lambda: try_lock(store).code == 0, "the end of the lease")
    skipped = pawl(store, *CRON, *JOB, code=0)
    assert skipped.out == "" and "minimum hold ends in 59m" in skipped.err
    assert "break" in skipped.err
    for command in "show", "doctor":
        assert "keeps its job from starting again" in pawl(store, command, "k").out
    try_lock(store, code=0)  # the host that skipped has not left a minimum hold of its own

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
    redis("DEL", "k")  # the end of the lease
    assert not starts(redis)


@pytest.mark.parametrize("options", [["--wait", "1s"], ["--new-owner"], ["--lease", "1h"]])
def test_every_kind_of_run_obeys_the_record(redis, options):
    assert starts(redis)
    redis("DEL", "k")
    assert pawl(redis, "run", "--min-hold", "1h", *options, *JOB, code=BUSY).out == ""


def test_run_that_waits_starts_when_the_record_ends(redis):
    assert starts(redis)
    redis("DEL", "k")
    with started(redis, "run", "--min-hold", "1h", "--wait", "1h", *JOB) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        redis("DEL", RECORD)
        assert run.stdout.read() == b"ran\n"


@pytest.mark.parametrize("options", [[], ["--limit", "1"]], ids=["mutex", "semaphore"])
def test_job_gets_a_new_grant_after_waiting_for_a_record(redis, options):
    """The maximum hold time counts from the grant."""
    assert starts(redis, *options)
    redis("DEL", "k")
    job = ["k", "--", "printenv", "PAWL_FENCE"]
    with started(redis, "run", "--min-hold", "1h", "--wait", "1h", *options, *job) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        first_token = token_of_holder(redis)
        redis("DEL", RECORD)
        assert int(run.stdout.read()) > first_token
        assert run.stderr.read() == b""


@pytest.mark.slow
def test_wait_for_a_record_can_outlast_the_maximum_hold(redis):
    assert starts(redis)
    redis("DEL", "k")
    options = ["--min-hold", "1h", "--wait", "1h", "--max-hold", "6s"]
    with started(redis, "run", *options, *JOB) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        redis("EXPIRE", RECORD, 9)
        assert run.stdout.read() == b"ran\n" and run.wait() == 0


@pytest.mark.slow
@pytest.mark.parametrize("max_hold, lost_turns", [("1h", 1), ("none", 0)])
def test_records_that_end_late_do_not_starve_a_run(redis, max_hold, lost_turns):
    options = ["--min-hold", "1h", "--wait", "1h", "--max-hold", max_hold]
    pawl(redis, "run", "--min-hold", "1h", RECORD, "--", "true", code=0)
    with started(redis, "run", *options, "k", "--", "printenv", "PAWL_FENCE") as run:
        assert b"waiting to record the start" in run.stderr.readline()
        for _ in range(lost_turns):
            with Job(redis) as other:
                await_true(lambda: queued(redis), "the other run's wait")
                redis("DEL", RECORD)
                other.token()
                pawl(redis, "acquire", "--lease", "1h", RECORD, code=0)
                await_true(lambda: queued(redis), "the run's second wait")
                other.finish()
        token = token_of_holder(redis)
        redis("EXPIRE", RECORD, 3)
        assert int(run.stdout.read()) == token


@pytest.mark.slow
def test_run_that_has_given_up_its_lock_does_not_skip_for_the_next_holder(redis):
    pawl(redis, "acquire", "--lease", "1h", RECORD, code=0)
    with started(redis, *CRON, *JOB) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        with started(redis, "run", "k", "--", "sleep", "3"):
            await_true(lambda: queued(redis), "the other run's wait")
            redis("DEL", RECORD)
            assert run.stdout.read() == b"ran\n"


def test_signal_before_the_start_leaves_no_minimum_hold(redis):
    assert starts(redis)
    redis("DEL", "k")
    with started(redis, "run", "--min-hold", "1h", "--wait", "1h", *JOB) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        run.terminate()
        assert run.stdout.read() == b"" and run.wait() == 128 + signal.SIGTERM
    assert not held(redis)


def test_run_of_a_given_owner_that_skips_leaves_no_minimum_hold(redis):
    assert starts(redis)
    redis("DEL", "k")
    assert not starts(redis, "--owner", "0" * 32)
    assert redis("TTL", "k") <= 30


def test_wait_for_the_record_does_not_use_up_a_fixed_lease(redis):
    assert starts(redis)
    redis("DEL", "k")
    options = ["--min-hold", "1h", "--wait", "1h", "--no-renew", "--lease", "10m"]
    job = ["k", "--", "sh", "-c", "echo ran; read line"]
    with started(redis, "run", *options, *job, stdin=subprocess.PIPE) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        redis("PEXPIRE", "k", 300000)
        redis("DEL", RECORD)
        assert run.stdout.readline() == b"ran\n"
        assert redis("TTL", "k") > 300


def test_semaphore_keeps_its_rate_limit_after_crashes(redis):
    outcomes = []
    for _ in range(3):
        outcomes.append(starts(redis, "--limit", "2"))
        redis("DEL", "k")
    assert outcomes == [True, True, False]


@pytest.mark.parametrize("outer", [["run"], CRON], ids=["plain", "recorded"])
def test_nested_run_starts_and_is_recorded(redis, outer):
    assert pawl(redis, *outer, "k", "--", PAWL, *CRON, *JOB, code=0).out == "ran\n"
    redis("DEL", "k")
    assert pawl(redis, "run", "k", "--", PAWL, *CRON, *JOB, code=0).out == ""


def test_job_does_not_start_if_the_record_is_refused(redis):
    redis("ACL", "SETUSER", "default", "resetkeys", "~k", "~*{k}*", "~k:pawl:*", "~pawl:*")
    refused = pawl(redis, *CRON, "--quiet", *JOB, code=DENIED)
    assert refused.out == "" and "its start could not be recorded" in refused.err
    assert not held(redis)  # another host can still run the job


def test_name_without_room_for_the_record_is_refused(redis):
    name = "k" * 510
    refused = pawl(redis, *CRON, name, "--", "echo", "ran", code=USAGE)
    assert refused.out == "" and "could not be recorded" in refused.err and "512" in refused.err
    assert "start record" not in pawl(redis, "show", name, code=1).err


def test_record_that_was_never_completed_is_no_reason_to_skip(redis):
    """Its writer has crashed before the release, and so before the start of the job."""
    pawl(redis, "acquire", "--lease", "1h", RECORD, code=0)
    assert pawl(redis, "run", "--min-hold", "1h", "--wait", "1s", *JOB, code=REFUSED).out == ""
    with started(redis, *CRON, *JOB) as run:
        assert b"waiting to record the start" in run.stderr.readline()
        redis("DEL", RECORD)
        assert run.stdout.read() == b"ran\n"


class CutAtTheRecordsRelease(Proxy):
    """Starts a partition at the release of the record, before or after the server has run it."""

    def __init__(self, redis, is_delivered):
        # Load the scripts, or the server would answer the release with NOSCRIPT and not run it.
        pawl(redis, *CRON, "other", "--", "true", code=0)
        self.is_delivered = is_delivered
        self.was_cut = threading.Event()
        super().__init__(redis.socket)
        self.url += "?release_timeout=300ms"

    def change(self, number, to_server, data):
        is_release = RECORD.encode() in data and b"\0%d\0" % 3600000 in data
        if is_release and not self.was_cut.is_set():
            self.partitioned = True
            if self.is_delivered:
                self.pairs[number][1].sendall(data)
            self.was_cut.set()
        return data


@pytest.mark.parametrize("is_delivered", [False, True], ids=["request-lost", "reply-lost"])
def test_job_starts_only_after_its_record_is_confirmed(redis, is_delivered):
    job = ["k", "--", "sh", "-c", "echo ran >&2; read line"]
    with CutAtTheRecordsRelease(redis, is_delivered) as proxy:
        with started(proxy, *CRON, *job, stdin=subprocess.PIPE) as run:
            assert b"waiting to record the start" in run.stderr.readline()
            assert proxy.was_cut.is_set()
            proxy.partitioned = False
            proxy.cut()
            assert b"ran\n" in iter(run.stderr.readline, b"")
            assert redis("TTL", RECORD) > 3000


@pytest.mark.slow
@pytest.mark.parametrize("other_host_starts", [False, True])
def test_writer_of_an_unconfirmed_record_skips_only_for_another_record(redis, other_host_starts):
    """The holder that it finds after an outage may be skipping the job because of that record."""
    with CutAtTheRecordsRelease(redis, is_delivered=True) as proxy:
        with started(proxy, *CRON, "--lease", "4s", *JOB) as run:
            assert any(b"retrying" in line for line in run.stderr)
            holder = pawl(redis, "acquire", "--lease", "1h", "k", code=0).out.strip()
            assert held(redis, RECORD)
            proxy.partitioned = False
            proxy.cut()
            await_true(lambda: not held(redis, RECORD), "the deletion of the unconfirmed record")
            if other_host_starts:
                assert starts(redis, "--owner", holder)
            else:
                redis("DEL", "k")
            assert run.stdout.read() == (b"" if other_host_starts else b"ran\n")
            assert run.wait() == 0


class LosesReleases(Proxy):
    """Closes each connection that sends a release with the minimum hold time of CRON."""

    def change(self, _number, _to_server, data):
        return None if b"\0%d\0" % 3600000 in data else data


@pytest.mark.slow
def test_job_does_not_start_with_its_record_on_a_minority_of_redlock_nodes():
    """The other nodes would grant the record again as soon as its lease has ended."""
    with Redlock(size=3) as store, LosesReleases(store.members[1].port) as proxy:
        url = store.url_for([store.members[0].port, proxy.port, free_port()])
        options = ["--min-hold", "1h", "--wait", "0"]
        refused = pawl(url + "?release_timeout=1s", "run", *options, *JOB)
    assert refused.out == "" and "its start could not be recorded" in refused.err


class LosesOneReply(Proxy):
    """Closes the connection in place of the reply to the first release with a minimum hold."""

    doomed = None

    def change(self, number, to_server, data):
        if self.doomed is None and b"\0%d\0" % 3600000 in data:
            self.doomed = number
        return None if number == self.doomed and not to_server else data


@pytest.fixture
def redlock():
    with Redlock(size=3) as store:
        # Load the scripts, or a lost reply would only be NOSCRIPT.
        pawl(store, *CRON, "other", "--", "true", code=0)
        yield store


@pytest.mark.slow
@pytest.mark.parametrize("second_link, output", [(Proxy, "ran\n"), (LosesReleases, "")])
def test_repeated_release_counts_as_the_one_redlock_node_that_it_is(redlock, second_link, output):
    first, second, _ = redlock.members
    with LosesOneReply(first.port) as lossy, second_link(second.port) as other:
        url = redlock.url_for([lossy.port, other.port, free_port()])
        run = pawl(url, "run", "--min-hold", "1h", "--wait", "0", *JOB)
    assert lossy.doomed is not None
    assert run.out == output and (run.code == 0) == bool(output)


def without_the_last_node(redlock):
    return redlock.url_for([redlock.members[0].port, redlock.members[1].port, free_port()])


@pytest.mark.parametrize("name", ["k", RECORD])
def test_minimum_hold_on_a_minority_of_redlock_nodes_is_no_reason_to_skip(redlock, name):
    url = without_the_last_node(redlock)
    pawl(url, *CRON, name, "--", "true", code=0)
    assert not starts(url)
    redlock.members[1]("DEL", name)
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


def test_nested_run_does_not_start_with_its_record_on_a_minority_of_redlock_nodes(redlock):
    url = without_the_last_node(redlock)
    holder = pawl(url, "acquire", "--lease", "30s", "k", code=0).out.strip()
    nested = ["run", "--min-hold", "1h", "--wait", "0", "--owner", holder, *JOB]
    assert [pawl(url, *nested, code=0).out for _ in range(2)] == ["ran\n"] * 2
    redlock.members[1]("DEL", RECORD)
    assert pawl(url, *nested, code=REFUSED).out == ""
