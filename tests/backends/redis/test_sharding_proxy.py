"""Several shards behind one address. With three shards, the lock "k" is on the second."""

import itertools
import json
import random
import time

import pytest

from cases import await_true
from pawl_cli import BUSY, pawl, try_lock
from proxy import Proxy
from resp import ReplyError
from sharding_proxy import Redis, ShardingProxy
from stores.cluster import Cluster
from stores.redis import RedisServer

OK = "PAWL_OK"
ONE_NAME_PER_SHARD = ["b", "c", "a"]


@pytest.fixture
def proxy():
    with Redis() as store:
        yield store.proxy


def hide_info(proxy):
    for shard in proxy.shards:
        shard("ACL", "SETUSER", "default", "-info")


def assert_served_in_order(holder, *waiters, key="k"):
    """The holder asks again at once, and would overtake a waiter that was taken for dead."""
    holder.hold(f"first-{key}", key)
    for number, waiter in enumerate(waiters, 1):
        waiter.acq(key, key, hold=0)
        holder.await_waiters(number, key)
    assert holder.release(f"first-{key}") == OK
    holder.acq(key, key, hold=0)
    grants = [one.got(key) for one in (*waiters, holder)]
    assert {grant.result for grant in grants} == {OK}
    assert grants == sorted(grants, key=lambda grant: grant.token)


# ---- Detection ----


@pytest.mark.parametrize("kind", ["enforces slots", "first key", "poses as cluster", "hides INFO"])
def test_waiters_are_served_in_order(proxy, actor, kind):
    proxy.enforces_slots = kind != "first key"
    proxy.poses_as_cluster = kind == "poses as cluster"
    if kind == "hides INFO":
        hide_info(proxy)
    assert_served_in_order(*(actor(proxy.url) for _ in range(3)))


def test_waiter_polls_once_the_server_has_missed_its_subscription(proxy, actor, await_log):
    proxy.enforces_slots = False
    hide_info(proxy)
    holder, waiter = actor(proxy.url), actor(proxy.url)
    holder.hold("h", "a")
    waiter.acq("w", "a")
    holder.await_waiters(1, "a")
    assert holder.release("h") == waiter.got("w").result == OK
    await_log("does not see this client's subscription")

    def delay_release(words, reply):
        """A lock that is deleted but still in the ledger would look evicted to the next poll."""
        result = reply(words)
        time.sleep(0.3 if words[0] == b"HDEL" else 0)
        return result

    proxy.intercept = delay_release
    assert_served_in_order(holder, waiter)


@pytest.mark.parametrize("handshake_sees_one_shard", [False, True])
def test_each_lock_reaches_its_own_shard(proxy, actor, handshake_sees_one_shard):
    if handshake_sees_one_shard:
        route = proxy.route
        proxy.route = lambda key, n_shards: 0 if b"{" in key else route(key, n_shards)
    proxy.enforces_slots = False
    for name in ONE_NAME_PER_SHARD:
        try_lock(proxy, name, code=0)  # A batch is split after NOSCRIPT.
    proxy.shards[0].pause()  # The acquires wait for the handshake, and then leave in one loop turn.
    client = actor(proxy.url, "ready_ms=1", "connect_timeout_ms=20000")
    client.send("each", "h", 20, "k", 30000, 20000, -1)
    client.wait("asked")
    proxy.shards[0].resume()
    for i in range(20):
        assert client.got(f"h{i}").result == OK
        assert proxy.shards[proxy.route(b"k%d" % i, 3)]("EXISTS", f"k{i}")


@pytest.mark.parametrize("enforces_slots", [False, True])
@pytest.mark.parametrize(
    "order",
    [[0, 1], [0, 1, 2], [0, 0, 1, 1], [0] * 9 + [1], random.Random(1).choices([0, 1], k=997)],
    ids=["two", "three", "pairs", "weighted", "random"],
)
def test_balancer_of_commands_is_refused(proxy, order, enforces_slots):
    turns = itertools.cycle(order)
    proxy.route, proxy.enforces_slots = lambda *_: next(turns), enforces_slots
    done = try_lock(proxy)
    assert done.code != 0 and "one key reach different servers" in done.err


def test_two_proxies_are_one_store_only_with_the_same_shards(proxy):
    with ShardingProxy(*proxy.shards) as same, ShardingProxy(*proxy.shards[::-1]) as other:
        try_lock(f"{proxy.url},127.0.0.1:{same.port}", code=0)
        assert "found two primaries" in pawl(f"{proxy.url},127.0.0.1:{other.port}", "doctor").text


def test_doctor_finds_a_balancer_of_connections_over_different_shards(proxy):
    with ShardingProxy(*proxy.shards[::-1]) as other, Proxy(proxy.port) as balancer:

        def switch_after_first_connection(_number, _to_server, data):
            balancer.target = other.port
            return data

        balancer.change = switch_after_first_connection
        assert "reach different primaries" in pawl(balancer, "doctor").text


def test_proxy_appears_and_disappears_behind_the_same_address(proxy, actor):
    server = proxy.shards[1]
    with Proxy(server.socket) as address:
        clients = [actor(address.url) for _ in range(2)]
        for target, key in ((server.socket, "k"), (proxy.port, "c"), (server.socket, "b")):
            address.target = target
            address.cut()
            for client in clients:
                client.hold(f"connected-{key}", "other", hold=0)
            assert_served_in_order(*clients, key=key)
        await_true(lambda: server("PUBSUB", "CHANNELS"), "a new subscription")


@pytest.mark.parametrize("failed", range(3))
def test_new_client_uses_the_other_shards_while_one_is_down(proxy, failed):
    proxy.shards[failed].kill()
    try_lock(proxy, ONE_NAME_PER_SHARD[failed - 1], code=0)


@pytest.mark.parametrize("failed", range(2))
def test_two_shards_are_detected_while_one_is_down(proxy, failed):
    proxy.enforces_slots = False
    del proxy.shards[2]
    proxy.shards[failed].kill()
    assert "sharding proxy" in try_lock(proxy.url + "?replica_acks=1", "ab"[failed]).err


def test_unknown_error_of_a_proxy_leaves_no_lock_behind(proxy):
    errors = [ReplyError("ERR backend timed out")]

    def lose_first_grant(words, reply):
        result = reply(words)
        return errors.pop() if errors and proxy.shards[1]("EXISTS", "k") else result

    proxy.intercept = lose_first_grant
    try_lock(proxy, code=0)
    assert not errors and not proxy.shards[1]("EXISTS", "k")


# ---- Guarantees ----


@pytest.mark.parametrize("option", ["recovery_period=1s", "replica_acks=1"])
def test_option_that_cannot_work_is_refused(proxy, option):
    proxy.enforces_slots = False
    for done in (try_lock(f"{proxy.url}?{option}"), pawl(f"{proxy.url}?{option}", "doctor")):
        assert done.code != 0 and f"{option.partition('=')[0]} does not work" in done.text


def test_imitated_cluster_needs_the_recovery_period_turned_off(proxy):
    proxy.poses_as_cluster = True
    url = f"redis+cluster://127.0.0.1:{proxy.port}"
    assert "set recovery_period=0" in try_lock(url).err
    try_lock(url + "?recovery_period=0", code=0)


def test_proxy_that_echoes_wait_is_refused(redis):
    with ShardingProxy(redis, enforces_slots=False) as proxy:
        proxy.intercept = lambda words, reply: (
            int(words[1]) if words[0] == b"WAIT" else reply(words)
        )
        done = try_lock(proxy.url + "?replica_acks=1")
        assert done.code != 0 and "without asking the replicas" in done.err


def test_holder_finishes_when_a_proxy_ends_the_recovery_period(proxy, actor):
    server = proxy.shards[1]
    with Proxy(server.socket) as address:
        url = address.url + "?recovery_period=30s"
        pawl(url, "init", code=0)
        client, follower = actor(url), actor(address.url)
        client.hold("h")
        client.acq("w")
        client.await_waiters(1)
        n_renewals = server.calls("pexpireat")
        address.target = proxy.port
        address.cut()
        assert client.got("w").result == "PAWL_ENOTSUP"
        await_true(lambda: server.calls("pexpireat") > n_renewals, "a renewal")
        assert client.holds("h") and client.release("h") == OK
        follower.hold("h")  # It had only adopted the period.


@pytest.mark.parametrize("is_replicated", [True, False])
def test_failover_keeps_only_replicated_locks(proxy, actor, await_log, is_replicated):
    with (
        RedisServer("--repl-diskless-sync", "no", tcp=True) as primary,
        RedisServer("--replicaof", "127.0.0.1", primary.port) as replica,
    ):
        proxy.shards[1] = primary
        holder = actor(proxy.url)
        await_log("a failover of one can grant a lock twice")
        if not is_replicated:
            replica("REPLICAOF", "NO", "ONE")
        token = holder.hold("h", lease=6000).token
        await_true(lambda: replica("EXISTS", "k") == is_replicated, "the replication")
        primary.kill()
        replica("REPLICAOF", "NO", "ONE")
        proxy.shards[1] = replica
        if is_replicated:
            try_lock(proxy, code=BUSY)
            assert holder.release("h") == OK
        assert int(try_lock(proxy, code=0).out) > token
        if not is_replicated:
            holder.await_check("h", "PAWL_ELOST_TAKEN")


def test_resharding_that_moves_no_keys_loses_the_lock(proxy, actor):
    holder = actor(proxy.url)
    token = holder.hold("h", lease=6000).token
    proxy.route = lambda *_: 0
    assert int(try_lock(proxy, code=0).out) > token
    holder.await_check("h", "PAWL_ELOST_TAKEN")


@pytest.mark.slow
def test_slot_migration_keeps_holders_waiters_and_tokens(actor):
    with Cluster(replicas=0) as cluster, ShardingProxy(*cluster.members) as proxy:
        holder, waiter = actor(proxy.url), actor(proxy.url)
        token = holder.hold("h").token
        waiter.acq("w")
        holder.await_waiters(1)
        cluster.reshard()
        try_lock(proxy, code=BUSY)
        assert holder.release("h") == waiter.got("w").result == OK
        assert waiter.got("w").token > token
        migration = cluster.begin_migration()
        migration.move("k")
        assert waiter.release("w") == OK
        migration.finish()
        assert int(try_lock(proxy, code=0).out) > waiter.got("w").token


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["redis", "redis+cluster"])
def test_proxy_that_poses_as_its_cluster_keeps_the_recovery_period(actor, scheme):
    with (
        Cluster(replicas=0) as cluster,
        ShardingProxy(*cluster.members, poses_as_cluster=True) as proxy,
    ):
        url = f"{scheme}://127.0.0.1:{proxy.port}"
        holder = actor(url)
        assert_served_in_order(holder, actor(url))
        holder.hold("h")
        cluster.primary()("FLUSHALL")
        assert try_lock(url).code != 0 and holder.release("h") == OK
        pawl(url, "init", "--force", code=0)
        holder.hold("again")

        def report_redis_5(words, reply):
            return (
                reply(words) + b"redis_version:5.0.14\r\n" if words[0] == b"INFO" else reply(words)
            )

        proxy.intercept = report_redis_5
        try_lock(proxy, code=BUSY)


# ---- Commands ----


def test_doctor_checks_each_shard_and_recommends_only_what_works(proxy):
    proxy.shards[2]("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
    text = pawl(proxy, "doctor").text
    for finding in ("shards found: 3", "volatile-lru", "a failover can grant a lock twice"):
        assert finding in text
    for advice in ("recovery_period", "replica_acks", "different primaries"):
        assert advice not in text
    hide_info(proxy)
    assert "cannot check that this proxy routes by key" in pawl(proxy, "doctor").text


def test_ls_lists_all_shards_or_says_that_it_cannot(proxy):
    for name in ONE_NAME_PER_SHARD:
        pawl(proxy, "acquire", "--lease", "30s", name, code=0)
    done = pawl(proxy, "ls", "--json", code=0)
    assert len(json.loads(done.out)) == 3 and done.err == ""
    hide_info(proxy)
    assert "may be incomplete" in pawl(proxy, "ls").err


def verify_with_fault(proxy, fault):
    """Passes the requests for the second name through `fault`. Returns the report for that name."""
    proxy.intercept = lambda words, reply: (
        fault(words, reply) if b"k:{b}" in words else reply(words)
    )
    return json.loads(
        pawl(proxy, "verify", "--json", "--seconds", "4", "--hold", "20ms", "k", code=1).out
    )["names"][1]


def test_verify_finds_slow_handoffs_on_one_shard(proxy):
    def delay(words, reply):
        time.sleep(0.11)
        return reply(words)

    assert verify_with_fault(proxy, delay)["slow"]


def test_verify_finds_starving_clients_on_one_shard(proxy):
    connections = []

    def serve_one_connection(words, reply):
        connections.append(reply)
        return reply(words) if reply == connections[0] else ReplyError("OOM")

    assert verify_with_fault(proxy, serve_one_connection)["starved"] == 3


def test_verify_finds_a_shard_that_refuses_locks(proxy):
    assert verify_with_fault(proxy, lambda *_: ReplyError("OOM"))["sections"] == 0


# ---- Polling ----


@pytest.mark.slow
def test_waiters_keep_their_order_when_replies_are_slow(proxy, actor):
    def delay(words, reply):
        result = reply(words)
        time.sleep(2.5)
        return result

    with ShardingProxy(*proxy.shards) as slow:
        holder, waiter = actor(proxy.url), actor(slow.url)
        assert_served_in_order(holder, waiter, key="c")  # loads the scripts
        waiter.wait("rel", "c")
        slow.intercept = delay
        waiter.hold("other", "{k}other")  # measures the latency
        holder.hold("h")
        waiter.acq("w")
        holder.await_waiters(1)
        time.sleep(4.5)  # Its last heartbeat is now older than that of a fast client can be.
        assert holder.release("h") == OK
        try_lock(proxy, code=BUSY)
        assert waiter.got("w").result == OK and waiter.holds("w")
