"""Which events start a recovery period behind one address, and for whom."""

import subprocess

import pytest

import redis_format
from cases import await_true
from pawl_cli import REFUSED, USAGE, pawl, try_lock
from proxy import Proxy
from stores.base import find_program
from stores.sentinel import data_server


@pytest.fixture
def primary(tmp_path):
    with data_server(tmp_path / "primary") as server:
        server.protected = server.url + "?recovery_period=20s"
        pawl(server.protected, "init", code=0)
        yield server


def replid(server):
    return server("INFO", "replication").split(b"master_replid:")[1][:40]


def test_backup_stops_no_grants(primary, tmp_path):
    primary("CONFIG", "SET", "repl-backlog-ttl", 1)
    first = replid(primary)
    subprocess.run(
        [
            find_program("redis-cli", "valkey-cli"),
            "-p",
            str(primary.port),
            "--rdb",
            tmp_path / "backup.rdb",
        ],
        check=True,
        capture_output=True,
    )
    second = replid(primary)
    assert second != first
    try_lock(primary.protected, code=0)
    await_true(lambda: b"repl_backlog_active:0" in primary("INFO", "replication"), "no backlog")
    assert replid(primary) != first
    try_lock(primary.protected, code=0)


def test_check_succeeds_before_the_lock_is_reclaimed(primary, actor):
    renewals = []

    def drop_renewals(_number, to_server, data):
        if to_server and b"EVALSHA" in data:
            renewals.append(data)
            return b""
        return data

    with Proxy(primary.port) as proxy:
        holder = actor(proxy.url + "?recovery_period=20s&release_timeout=0")
        holder.hold("a")
        proxy.change = drop_renewals
        primary.restart()
        await_true(lambda: renewals, "the renewal after the reconnect")
        assert holder.check("a") == "PAWL_OK"


def test_same_process_recovers_after_it_was_a_replica(primary, tmp_path):
    with data_server(tmp_path / "replica", primary) as replica:
        primary.await_replicas(1)
        replica("REPLICAOF", "NO", "ONE")
        pawl(primary.protected, "acquire", "--lease", "20s", "k", code=0)
        primary("REPLICAOF", "127.0.0.1", replica.port)
        await_true(lambda: not primary("EXISTS", "k") and primary.has_loaded(), "the lost write")
    primary("REPLICAOF", "NO", "ONE")
    primary("CONFIG", "SET", "repl-backlog-ttl", 1)
    await_true(
        lambda: b"second_repl_offset:-1" in primary("INFO", "replication"),
        "the end of the backlog, which hides the promotion",
    )
    assert "grants no locks" in try_lock(primary.protected, code=REFUSED).err


def test_writable_replica_grants_nothing(primary, actor):
    primary("CONFIG", "SET", "replica-read-only", "no")
    assert "replica-read-only is off" in pawl(primary.url + "?recovery_period=0", "doctor").text
    client = actor(primary.protected)
    client.hold("a", key="other")
    primary("REPLICAOF", "127.0.0.1", 1)
    assert client.acquire("b", wait=0) == "PAWL_ENOTPRIMARY"


def test_waiter_that_a_short_recovery_drops_does_not_reenter_its_own_handoff(primary, actor):
    holder, waiter = actor(primary.protected), actor(primary.protected)
    owner = waiter.query("owner", "o")[0]
    holder.hold("a", lease=20000)
    waiter.acq("b", lease=20000, owner=owner)
    holder.await_waiters(1)
    waiter.stop()
    assert holder.release("a") == "PAWL_OK"
    primary("PEXPIRE", "k", 60000)  # The handoff outlasts the recovery, however slow this test is.
    primary("HSET", "pawl:r:{0}", "replid", "old", "process", "old")
    waiter.resume()
    await_true(lambda: primary("HGET", "pawl:r:{0}", "replid") != b"old", "the heartbeat")
    pawl(primary.protected, "init", "--force", code=0)
    assert waiter.got("b").result == "PAWL_OK"
    assert redis_format.hold_count(primary, "k", owner) == 1
    assert waiter.release("b") == "PAWL_OK"
    assert not primary("EXISTS", "k")


def test_client_without_a_period_adopts_that_of_the_store(primary):
    assert "stops new locks for 20 s" in pawl(primary.url, "doctor").text
    assert "add recovery_period=20000ms" in try_lock(primary.url, code=USAGE).err
    pawl(primary.url, "run", "-n", "--lease", "20s", "k", "--", "true", code=0)
    primary("REPLICAOF", "127.0.0.1", 1)
    primary("REPLICAOF", "NO", "ONE")
    pawl(primary.url, "run", "-n", "--lease", "20s", "k", "--", "true", code=REFUSED)
    try_lock(primary.url + "?recovery_period=0", code=0)


def test_shortened_lease_is_reported(primary):
    done = pawl(primary.protected, "run", "--lease", "2m", "k", "--", "true", code=0)
    assert "the store limits the lease to 20000 ms" in done.err
