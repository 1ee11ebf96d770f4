"""A planned failover ends the recovery if the old primary proves that it lost nothing, and only then.

The recovery period is the default of 30 s, so a lock that is granted within a test was granted early.
"""

import re
import shlex
import struct
import subprocess

import pytest

import redis_format
from actor import Actor
from cases import await_true, preload
from pawl_cli import REFUSED, UNKNOWN, pawl, try_lock
from stores.base import free_port
from stores.cluster import Cluster
from stores.redis import make_certificates, server_program
from stores.sentinel import SERVICE, Sentinel

NEVER_MS = 600000  # only the test starts a failover
FREE = "{k}free"


@pytest.fixture(autouse=True)
def needs_redis_7():
    if re.search(rb"v=[56]\.", subprocess.check_output([server_program(), "--version"])):
        pytest.skip("the switchover proof needs Redis 7 or Valkey")


def sentinel(cls=Sentinel, **options):
    return cls(**{"n_replicas": 1, "n_sentinels": 1, "down_after_ms": NEVER_MS, **options})


def cluster(cls=Cluster, shards=1, more=()):
    return cls(shards=shards, more=["--cluster-node-timeout", NEVER_MS, *more])


def info(server, field):
    return re.search(rf"\n{field}:(\S*)", server("INFO").decode())[1]


def stop_writes(old, new):
    """Pause the primary until demote(), and wait until its replica has everything."""
    old("CONFIG", "SET", "repl-ping-replica-period", 3600)
    old("CLIENT", "PAUSE", NEVER_MS, "WRITE")
    await_true(
        lambda: info(old, "master_repl_offset") == info(new, "master_repl_offset"), "the sync"
    )


def promote(store, epoch=1):
    """The first half of a lossless failover. Return the old and the new primary."""
    old, new = store.servers
    stop_writes(old, new)
    new("REPLICAOF", "NO", "ONE")
    store.announce(new, epoch)
    return old, new


def await_resync(old, new, is_partial=True):
    await_true(lambda: old("ROLE")[2:4] == [new.port, b"connected"], "the resynchronization")
    assert (info(new, "sync_full") == "0") == is_partial


def demote(old, new, is_partial=True):
    old("REPLICAOF", "127.0.0.1", new.port)
    old("CLIENT", "UNPAUSE")
    await_resync(old, new, is_partial)


def assert_granted(url, name=FREE):
    pawl(url, "run", "--wait", "15s", name, "--", "true", code=0)


def assert_busy(url):
    assert "another owner holds" in try_lock(url, "k").err


def assert_recovering(url, name=FREE):
    """The wait leaves time for several attempts at the proof."""
    done = pawl(url, "run", "--wait", "1500ms", name, "--", "true")
    if done.code == UNKNOWN:  # a retry happened to be in flight at the wait timeout
        done = try_lock(url, name)
    assert done.code == REFUSED, done
    error = done.err
    assert re.search("grants no locks|Waiting for a majority|being migrated|TRYAGAIN|ASK", error), (
        error
    )


def create_acl_user(store, servers):
    rule = shlex.split(pawl(store, "acl", code=0).out)[5:]
    for server in servers:
        server("ACL", "SETUSER", "app", "on", ">secret", *rule)
    return store.url.replace("//", "//app:secret@")


# ---- Sentinel


def test_try_of_a_new_client_ends_the_recovery():
    with sentinel() as store:
        url = create_acl_user(store, store.servers)
        pawl(url, "acquire", "--lease", "30s", "k", code=0)
        demote(*promote(store))
        try_lock(url, FREE, code=0)
        assert_busy(url)


@pytest.mark.slow
def test_recovery_ends_when_the_old_primary_follows_after_the_reclaims():
    with sentinel() as store, Actor(store.url) as holder, Actor(store.url) as waiter:
        first = holder.hold("a")
        waiter.acq("b")
        holder.await_waiters(1)
        old, new = promote(store)
        await_true(lambda: redis_format.is_reclaimed(new, first.token), "the reclaim")
        assert_recovering(store.url)
        demote(old, new)
        assert_granted(store.url)
        assert holder.check("a") == "PAWL_OK" and not waiter.find("got")
        assert holder.release("a") == "PAWL_OK"
        assert waiter.got("b").token > first.token


@pytest.mark.slow
def test_reclaim_that_discards_a_hold_rules_out_the_proof():
    with sentinel() as store, Actor(store.url) as one, Actor(store.url) as other:
        (owner,) = one.query("owner", "shared")
        token = one.hold("a", owner=owner).token
        other.hold("a", owner=owner)
        other.stop()
        old, new = promote(store)
        await_true(lambda: redis_format.is_reclaimed(new, token), "the reclaim")
        assert one.release("a") == "PAWL_OK" and not new("EXISTS", "k")
        demote(old, new)
        assert_recovering(store.url, "k")


def test_full_resynchronization_proves_nothing():
    with sentinel() as store:
        old, new = store.servers
        new("REPLICAOF", "NO", "ONE")
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        store.announce(new, epoch=1)
        demote(old, new, is_partial=False)
        assert_recovering(store.url, "k")


def test_old_primary_that_restarted_from_a_snapshot_proves_nothing():
    with sentinel() as store:
        old, new = store.servers
        stop_writes(old, new)
        old("SAVE")
        new("REPLICAOF", "NO", "ONE")
        old("CLIENT", "UNPAUSE")
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        old.argv += ["--replicaof", "127.0.0.1", str(new.port)]
        old.restart()
        store.announce(new, epoch=1)
        await_resync(old, new)
        assert_recovering(store.url, "k")


def test_new_primary_that_restarted_from_a_snapshot_gets_no_proof():
    with sentinel() as store:
        old, new = store.servers
        stop_writes(old, new)
        new("SAVE")
        new("REPLICAOF", "NO", "ONE")
        new("CONFIG", "REWRITE")
        store.announce(new, epoch=1)
        pawl(store, "init", "--force", code=0)  # instead of waiting for the recovery
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        new.restart()
        demote(old, new)
        store.sentinels[0]("SENTINEL", "RESET", SERVICE)  # It reads the new run id at once.
        await_true(lambda: store.agrees_on(new), "the new run id")
        assert_recovering(store.url, "k")


def test_proof_is_not_accepted_if_another_primary_may_have_come_between():
    with sentinel() as store:
        demote(*promote(store, epoch=2))
        assert_recovering(store.url)


def test_unfinished_recovery_of_the_old_primary_continues():
    with sentinel() as store:
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        store.servers[0]("FLUSHALL")
        try_lock(store, code=REFUSED)
        demote(*promote(store))
        assert_recovering(store.url, "k")


@pytest.mark.parametrize("change", ["-info", "off"])
def test_user_who_cannot_ask_the_old_primary_waits(change):
    with sentinel() as store:
        url = create_acl_user(store, store.servers)
        store.servers[0]("ACL", "SETUSER", "app", change)
        demote(*promote(store))
        assert_recovering(url)
        assert "cannot read the clock of replica" in pawl(url, "doctor").out
        assert_granted(store.url)
        try_lock(url, FREE, code=0)


def with_tls(server, folder, *more):
    server.tls_port = free_port()
    server.argv += map(
        str,
        [
            "--tls-port",
            server.tls_port,
            "--tls-auth-clients",
            "no",
            "--tls-ca-cert-file",
            folder / "ca.crt",
            "--tls-cert-file",
            folder / "server.crt",
            "--tls-key-file",
            folder / "server.key",
            *more,
        ],
    )


def test_proof_uses_the_password_tls_and_address_map(tmp_path):
    class WithTls(Sentinel):
        def configure(self):
            super().configure()
            for server in self.servers:
                with_tls(server, tmp_path)

    make_certificates(tmp_path)
    with sentinel(WithTls, password="secret") as store:
        mapping = ",".join(f"127.0.0.1:{s.port}=localhost:{s.tls_port}" for s in store.servers)
        demote(*promote(store))
        assert_granted(
            f"{store.url.replace('redis+', 'rediss+')}?sentinel_tls=false"
            f"&ca_file={tmp_path}/ca.crt&address_map={mapping}"
        )


def test_doctor_asks_for_a_lock_after_a_failover_without_clients():
    with sentinel() as store:
        assert_granted(store.url)
        old, new = promote(store)
        assert "before you stop the old primary" in pawl(store.url, "doctor", code=1).out
        demote(old, new)
        assert_granted(store.url)
        assert "grants no locks" not in pawl(store.url, "doctor").out


# ---- Cluster


def fail_over(store, *option):
    """No write may come between, or FORCE and TAKEOVER would need a full resynchronization."""
    old, new = store.primary(), store.replica()
    if option:
        stop_writes(old, new)
    store.failover("k", *option)
    await_resync(old, new)
    old("CLIENT", "UNPAUSE")


@pytest.mark.slow
def test_cluster_failover_and_back():
    with cluster(shards=3) as store:
        url = create_acl_user(store, store.members)
        with Actor(url) as holder:
            first = holder.hold("a")
            holder.stop()
            fail_over(store)
            assert_granted(url)  # by a new client
            holder.resume()
            store.await_healthy()
            old = store.primary()
            store.failover()
            holder.acq("b", key=FREE, wait=15000)  # by one that knows the old primary
            assert holder.got("b", limit=20).result == "PAWL_OK" and old("ROLE")[0] == b"slave"
            assert holder.holds("a")
            assert_busy(url)
            assert holder.release("a") == "PAWL_OK"
            assert int(try_lock(url, "k", code=0).out) > first.token


@pytest.mark.slow
@pytest.mark.parametrize("option", ["FORCE", "TAKEOVER"])
def test_forced_cluster_failover_keeps_the_recovery(option):
    with cluster() as store:
        fail_over(store, option)
        assert_recovering(store.url)


@pytest.mark.slow
def test_election_in_place_of_a_third_primary_keeps_the_recovery():
    with Cluster(replicas=0, more=["--cluster-node-timeout", 4000]) as store:
        third, last, old = store.primary(), store.add_shard(), store.add_shard()
        for node in (last, old):
            node("CLUSTER", "REPLICATE", third.id)

        def follows(node, to):
            # Redis 8.8 can leave a replica attached to the demoted primary.
            upstream = node.primary_id_of(node)
            if node.primary_id_of(to) == b"-" and upstream not in (b"-", to.id):
                node("CLUSTER", "REPLICATE", to.id)
            return all(observer.primary_id_of(node) == to.id for observer in store.members)

        def switch_over(to):
            store.await_healthy()
            to("CLUSTER", "FAILOVER")
            await_true(
                lambda: all(follows(node, to) for node in (third, last, old) if node is not to),
                "the failover",
            )
            store.skip_recovery()

        switch_over(last)
        switch_over(old)
        third("ACL", "SETUSER", "default", "-psync", "-sync")
        switch_over(third)
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        old("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        third.kill()
        await_true(lambda: last("ROLE")[0] == b"master", "the election", 90)
        await_true(lambda: info(old, "master_replid") == info(last, "master_replid"), "the resync")
        assert info(old, "master_replid2") == info(last, "master_replid2")
        assert_recovering(last.url.replace("redis:", "redis+cluster:"), "k")


@pytest.mark.slow
def test_cluster_failovers_after_a_node_has_failed():
    with Cluster(more=["--cluster-node-timeout", 4000]) as store:
        store.replica("a").kill()
        for node in (store.replica("k"), store.replica("b")):
            await_true(lambda: b"slave,fail " in node("CLUSTER", "NODES"), "the failure", 60)
        store.skip_recovery()
        for key in ("b", "k"):  # The second shard is idle during the first failover.
            store.failover(key)
            assert_granted(store.url, key)


@pytest.mark.slow
@pytest.mark.parametrize("resets_statistics", [False, True])
def test_source_of_a_migration_proves_nothing(resets_statistics):
    with cluster(shards=2) as store:
        pawl(store, "acquire", "--lease", "30s", "k", code=0)
        store.begin_migration().move("k")
        if resets_statistics:
            store.primary()("CONFIG", "RESETSTAT")
        fail_over(store)
        assert_recovering(store.url, "k")


@pytest.mark.slow
def test_doctor_compares_the_clocks_of_the_replicas(tmp_path):
    shim = preload("lib/libclock_shim.so", tmp_path)
    clock = tmp_path / "clock"
    clock.write_bytes(bytes(8))

    class Skewed(Sentinel):
        def configure(self):
            super().configure()
            self.servers[1].env |= {**shim, "PAWL_CLOCK_FILE": str(clock)}

    def lead_s():
        lead_ms, side = re.search(
            rf"replica 127.0.0.1:{store.servers[1].port} is (\d+) ms (\w+)",
            pawl(store, "doctor").out,
        ).groups()
        return int(lead_ms) / (1000 if side == "ahead" else -1000)

    with sentinel(Skewed) as store:
        for offset_s in (-20, 20):
            with clock.open("r+b") as file:
                file.write(struct.pack("q", offset_s * 10**9))
            assert lead_s() == pytest.approx(offset_s, abs=5)
        demote(*promote(store))
        assert_recovering(store.url)  # Leases would end 20 s early.


# ---- Idle clients


def await_recovered(server):
    """The limit is below the default period, and below the interval of the slot map."""
    await_true(lambda: redis_format.has_recovered(server), "the end of the recovery", 25)


def test_idle_client_proves_sentinel_failovers_in_a_row():
    with sentinel() as store, Actor(create_acl_user(store, store.servers)) as idle:
        for epoch in (1, 2):
            old, new = promote(store, epoch)
            old("REPLICAOF", "127.0.0.1", new.port)
            old("CLIENT", "UNPAUSE")
            await_recovered(new)
            store.servers.reverse()
        old.kill()
        idle.hold("a")


@pytest.mark.slow
def test_idle_client_proves_cluster_failovers_in_a_row():
    with cluster(shards=3) as store, Actor(create_acl_user(store, store.members)) as idle:
        for key in "kbk":
            old = store.primary(key)
            await_recovered(store.failover(key))
            old.restart()
            create_acl_user(store, [old])
            store.await_healthy()
        for key in "kb":
            idle.hold(key, key)


@pytest.mark.slow
def test_idle_client_finishes_a_recovery_with_the_period_of_the_application():
    with Cluster(more=["--cluster-node-timeout", NEVER_MS], query="recovery_period=1s") as store:
        with Actor(store.url.partition("?")[0]):
            await_recovered(store.failover("k", "TAKEOVER"))


@pytest.mark.slow
def test_idle_client_creates_markers_only_after_it_has_requested_a_lock():
    with Cluster(replicas=0, query="recovery_period=1s") as store:
        unused = store.primary("b")
        unused("FLUSHALL")
        n_reads = unused.calls("hmget")
        with Actor(store.url) as client:
            await_true(lambda: unused.calls("hmget") > n_reads, "a refresh")
            assert not unused("KEYS", "*")
            client.acq("a", lease=1000)
            await_recovered(unused)
