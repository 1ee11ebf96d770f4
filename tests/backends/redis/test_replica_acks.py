"""With replica_acks, nothing counts until enough replicas have it."""

import re
import subprocess
import time

import pytest

import redis_format
from actor import NO_RENEW, Actor
from cases import await_true
from pawl_cli import pawl
from proxy import ReplicationDelay
from stores.redis import server_program
from stores.sentinel import data_server


@pytest.fixture
def primary(tmp_path):
    version = subprocess.check_output([server_program(), "--version"], text=True)
    debug = [] if "v=6." in version else ["--enable-debug-command", "yes"]
    with data_server(tmp_path / "primary", args=debug) as server:
        yield server


@pytest.fixture
def replica(primary, tmp_path):
    with data_server(tmp_path / "replica", primary) as server:
        primary.await_replicas(1)
        yield server


@pytest.fixture
def link(primary, tmp_path):
    """The link to a replica. A test sets its lag_s."""
    with ReplicationDelay(primary.port) as proxy, data_server(tmp_path / "replica", proxy):
        primary.await_replicas(1)
        yield proxy


def test_unacknowledged_grant_is_undone_and_explained(primary, replica):
    url = f"{primary.url}?replica_acks=1"
    replica.pause()
    done = pawl(url, "run", "--wait", "4s", "k", "--", "echo", "RAN")
    assert done.code != 0 and "RAN" not in done.text
    assert "replica_acks: replication lags by at least" in done.err.splitlines()[-1]
    assert primary("EXISTS", "k") == 0
    replica.resume()
    with Actor(url) as actor:
        actor.hold("a")
        assert replica("EXISTS", "k") == 1
    assert redis_format.keys_for_replica_acks(primary) == []


def test_reentry_waits_for_replicas_and_release_does_not(primary, replica):
    with Actor(f"{primary.url}?replica_acks=1&command_timeout=60s") as actor:
        owner = actor.query("owner", "o")[0]
        actor.hold("outer", owner=owner)
        replica.pause()
        actor.acq("inner", owner=owner, flags=NO_RENEW)
        await_true(lambda: b"blocked_clients:1" in primary("INFO", "clients"), "the WAIT")
        assert redis_format.hold_count(primary, "k", owner) == 2
        assert actor.cancel("inner") == "PAWL_ECANCELED"
        await_true(lambda: redis_format.hold_count(primary, "k", owner) == 1, "the undo")
        assert actor.release("outer") == "PAWL_OK"
        assert b"blocked_clients:1" in primary("INFO", "clients")


def test_unacknowledged_renewals_do_not_keep_the_lock(primary, replica):
    with Actor(f"{primary.url}?replica_acks=1") as actor:
        actor.hold("a", lease=1000)
        replica.pause()
        await_true(lambda: not actor.holds("a"), "the loss")


def test_unacknowledged_extend_fails(primary, replica, capfd):
    with Actor(f"{primary.url}?replica_acks=1") as actor:
        actor.hold("a")
        replica.pause()
        actor.send("extends", "a", 1)
        assert actor.process.wait(30) == 1
    assert "extend: PAWL_EINDETERMINATE" in capfd.readouterr().err


def test_waiter_confirms_a_handoff_before_it_returns(primary, replica):
    with Actor(f"{primary.url}?replica_acks=1&command_timeout=1s") as waiter:
        holder = waiter  # Within one client, a handoff has the full lease.
        holder.hold("a")
        waiter.acq("b")
        holder.await_waiters(1)
        scripts = primary.calls("evalsha")
        await_true(lambda: primary.calls("evalsha") >= scripts + 2, "the waiter's heartbeats")
        replica.pause()
        before = primary.calls("wait")
        holder.send("rel", "a")
        await_true(lambda: primary.calls("wait") >= before + 2, "a failed confirmation")
        assert not waiter.find("got", "b")
        replica.resume()
        assert waiter.got("b").result == "PAWL_OK"


def test_missing_replica_is_explained(primary):
    done = pawl(f"{primary.url}?replica_acks=1", "run", "--wait", "4s", "k", "--", "true")
    assert done.code != 0 and "fewer than 1 replicas are online" in done.err


@pytest.mark.slow
def test_late_acknowledgement_counts(primary, link):
    """The lag is longer than any single WAIT, which lasts for half of the command timeout."""
    link.lag_s = 1
    with Actor(f"{primary.url}?replica_acks=1&command_timeout=1500ms") as actor:
        actor.acq("a", lease=12000, wait=20000)
        assert actor.got("a").result == "PAWL_OK" and actor.got("a").took >= 1
        end = actor.got("a").at + 12
        while time.monotonic() < end:
            assert actor.holds("a")
            time.sleep(0.1)


def test_late_acknowledgement_needs_enough_replicas(primary, replica, tmp_path):
    with data_server(tmp_path / "second", primary), Actor(f"{primary.url}?replica_acks=2") as actor:
        primary.await_replicas(2)
        replica.pause()
        before = primary.calls("wait")
        actor.acq("a")
        await_true(lambda: actor.find("got") or primary.calls("wait") >= before + 5, "timeouts")
        assert not actor.find("got")
        replica.resume()
        assert actor.got("a").result == "PAWL_OK"


@pytest.mark.slow
def test_doctor_measures_the_lag(primary, link):
    url = f"{primary.url}?replica_acks=1"
    link.lag_s = 1
    assert re.search(r"WARN: replication lags by about \d{4} ms", pawl(url, "doctor").out)
    link.lag_s = 60
    assert "FAIL: replication lags by more than 5000 ms" in pawl(url, "doctor").out


@pytest.mark.slow
def test_run_does_not_report_its_own_unconfirmed_grant_as_a_holder(primary, link):
    link.lag_s = 6
    err = pawl(f"{primary.url}?replica_acks=1", "run", "k", "--", "true").err
    assert "granted, but not yet confirmed" in err and "held by" not in err


def test_grant_from_another_replication_history_is_not_confirmed(primary, replica):
    """The grant waits behind a blocked WAIT while the server loses it and changes its ID."""
    with Actor(f"{primary.url}?replica_acks=1&command_timeout=60s") as actor:
        replica.pause()
        actor.acq("first", key="other")
        await_true(lambda: b"blocked_clients:1" in primary("INFO", "clients"), "WAIT")
        actor.acq("a")
        await_true(lambda: primary("DEL", "k"), "the grant")
        primary("DEBUG", "CHANGE-REPL-ID")
        replica.resume()
        assert actor.got("a").result == "PAWL_OK"
        assert replica("EXISTS", "k") == 1


@pytest.mark.usefixtures("replica")
def test_grants_share_a_wait(primary):
    with Actor(f"{primary.url}?replica_acks=1") as actor:
        before = primary.calls("wait")
        actor.send("each", "a", 200, "k", 30000, 20000, -1)
        actor.wait("got", n=200)
        assert {event.result for event in actor.find("got")} == {"PAWL_OK"}
        assert primary.calls("wait") - before < 100


@pytest.mark.usefixtures("replica")
def test_lease_can_be_extended_at_maxmemory(primary):
    with Actor(f"{primary.url}?replica_acks=1") as actor:
        actor.hold("a")
        primary("CONFIG", "SET", "maxmemory", 1)
        assert actor.query("extends", "a", 1)


@pytest.mark.parametrize("command", ["wait", "info"])
def test_missing_permission_ends_the_wait(primary, command):
    primary("ACL", "SETUSER", "default", f"-{command}")
    done = pawl(f"{primary.url}?replica_acks=1", "run", "--wait", "1h", "k", "--", "true")
    assert done.code != 0 and "INFO and WAIT are required" in done.text
    assert primary("EXISTS", "k") == 0


@pytest.mark.usefixtures("replica")
def test_doctor_states_the_guarantee(primary):
    for query, text in [
        ("replica_acks=0", "replica_acks is off"),
        ("replica_acks=2", "replica_acks is 2 with 1 replicas: no lock is granted"),
        ("replica_acks=1", "only if the promoted replica has acknowledged"),
        ("replica_acks=1&recovery_period=5s", "also during a partition"),
        ("replica_acks=all", "replica_acks must be a number from 0 to 64"),
    ]:
        assert text in pawl(f"{primary.url}?{query}", "doctor").text
