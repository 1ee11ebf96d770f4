"""Redis Cluster on real servers: routing, slot migration, failover and dead shards."""

import itertools
import re
import shlex
import struct
import subprocess
import time

import pytest

import redis_format
from cases import await_true, preload
from pawl_cli import PAWL, environment, pawl, try_lock
from proxy import Proxy
from stores.base import free_port
from stores.cluster import Cluster
from stores.redis import RedisServer, make_certificates

KEYS = "bca"  # One key of each shard, in the order of Cluster.members.
LEASE_MS = 3000
STABLE = ["--cluster-node-timeout", 6000]


@pytest.fixture
def cluster():
    with Cluster(replicas=0, more=STABLE) as started:
        yield started


@pytest.fixture
def replicated():
    with Cluster(more=["--cluster-node-timeout", 4000]) as started:
        yield started


def assert_lockable(url, keys=KEYS):
    for key in keys:
        try_lock(url, key, code=0)


def is_redis_6(cluster):
    return b"redis_version:6" in cluster.members[0]("INFO", "server")


def enqueue(cluster, waiter, key):
    waiter.acq(key, key)
    await_true(lambda: redis_format.queue_keys(cluster.primary(key), key), "the wait queue")


def await_recovery_start(url):
    """Return the first error that says how long the recovery lasts."""
    for _ in range(20):
        if "Waiting for a majority" not in (error := try_lock(url).err):
            break
    return error


def await_renewal(node, key):
    def ttl_ms():
        with node.client() as client:
            client.command("ASKING")
            ttl = client.command("PTTL", key)
        assert ttl > 0, f"{key} has expired"
        return ttl

    previous = ttl_ms()
    while (current := ttl_ms()) <= previous:
        previous = current
        time.sleep(0.05)


def test_every_form_of_address_reaches_every_shard(cluster, actor):
    one, two, _ = (node.address for node in cluster.members)
    for url in (
        cluster.url + "/0",
        f"redis://{one}",
        f"redis://{two}",
        f"127.0.0.1:{free_port()},{two},abortConnect=False",
    ):
        assert_lockable(url)
    assert try_lock(f"redis://{two}", "a").err == ""
    assert (
        "add recovery_period=30000ms"
        in pawl(f"redis://{one}", "run", "--lease", "1m", "a", "--", "true").err
    )

    holder = actor(cluster.url)
    for key in KEYS:
        holder.hold(key, f"job{{{key}}}")
    for url in (cluster.url, f"redis://{two}"):
        assert sorted(re.findall(r"job\{(.)", pawl(url, "ls").out)) == sorted(KEYS)
        report = pawl(url, "doctor").out
        assert all(node.address in report for node in cluster.members), report

    for node in cluster.members:
        node("ACL", "SETUSER", "default", "-info")
    assert "INFO" in try_lock(f"redis://{one}", "b").err  # It is still known to be a cluster.
    assert_lockable(cluster.url + "?recovery_period=0")
    for command in ("ASKING", "CLUSTER"):
        for node in cluster.members:
            node("ACL", "SETUSER", "default", "+info", "-" + command)
        assert re.search(f"FAIL: .*{command}", pawl(cluster.url, "doctor").out)


def test_holder_can_lose_its_only_seed_right_after_the_grant(cluster, actor):
    class SlowMap(Proxy):
        def change(self, _number, _to_server, data):
            time.sleep(0.5 if b"SLOTS" in data else 0)
            return data

    with SlowMap(cluster.primary().port) as seed:
        holder = actor(seed.url)
        holder.hold("k")
    assert holder.release("k") == "PAWL_OK"


def test_wrong_addresses_are_explained():
    with RedisServer(tcp=True) as server:
        url = f"redis+cluster://127.0.0.1:{server.port}"
        assert "not a cluster node" in try_lock(url, "k").err
        assert "only database 0" in try_lock(url + "/1", "k").err
        assert "has no password" in try_lock(url + "?password=wrong", "k").err
    assert "refused" in try_lock(url, "k").err


def test_handoff_stays_in_the_shard_for_any_name(cluster, actor):
    holder, waiter = actor(cluster.url), actor(cluster.url)
    sharded = not is_redis_6(cluster)
    for key in ("{a}b", "a{b}c", "{{a}}", "{}a", "a{", "}a{", "{}"):
        node = cluster.primary(key)
        before = sharded and len(node("PUBSUB", "SHARDCHANNELS"))
        first = holder.hold(key, key)
        enqueue(cluster, waiter, key)
        if sharded:
            await_true(lambda: len(node("PUBSUB", "SHARDCHANNELS")) > before, "a channel")
        assert holder.release(key) == "PAWL_OK"
        assert waiter.got(key).token > first.token
    assert any(node.calls("spublish") for node in cluster.members) == sharded
    assert any(node.calls("publish") for node in cluster.members) != sharded


def test_holders_renew_and_release_on_both_sides_of_a_migration(cluster, actor):
    for node in cluster.members:
        node(*shlex.split(pawl(cluster.url, "acl").out))
    holder = actor(cluster.url + "?username=pawl&password=PASSWORD&command_timeout=10s")
    holder.send("each", "h", 40, "{k}", LEASE_MS, 5000, -1)
    assert all(holder.got(f"h{i}").result == "PAWL_OK" for i in range(40))
    migration = cluster.begin_migration()
    for i in (0, *range(1, 40, 2)):  # Enough locks that some renewal batch spans both nodes.
        migration.move(f"{{k}}{i}")
    for key in ("{k}0", "{k}2"):
        assert "TRYAGAIN" in try_lock(cluster.url + "?command_timeout=500ms", key).err
    await_renewal(migration.target, "{k}0")
    await_renewal(migration.source, "{k}2")
    assert "is migrating" in pawl(cluster.url, "doctor").out
    assert holder.release("h0") == "PAWL_OK"
    assert holder.release("h2") == "PAWL_OK"
    holder.acq("new", "{k}new")
    migration.finish()
    assert holder.got("new").result == "PAWL_OK"
    assert migration.target("EXISTS", "{k}0", "{k}2") == 0
    for i in range(3, 40):
        holder.await_check(f"h{i}", "PAWL_OK")
    failed_renewals = int(holder.query("stats")[5])
    assert failed_renewals == 0


@pytest.mark.parametrize("moved", ["nothing", redis_format.ALL_QUEUES, "*"])
def test_waiter_gets_a_lock_that_is_released_during_a_migration(cluster, actor, moved):
    holder, waiter = actor(cluster.url), actor(cluster.url)
    first = holder.hold("k")
    enqueue(cluster, waiter, "k")
    migration = cluster.begin_migration()
    for key in set(migration.source("KEYS", moved)).intersection(
        migration.source("CLUSTER", "GETKEYSINSLOT", migration.slot, 10)
    ):
        migration.move(key)
    assert not waiter.find("got")
    assert holder.release("k") == "PAWL_OK"
    migration.finish()
    assert waiter.got("k").token > first.token


def test_readers_keep_and_release_their_lock_during_a_migration(cluster, job):
    readers = [job(cluster, "--shared", "--lease", "3s", stderr=subprocess.PIPE) for _ in range(2)]
    assert all(reader.token() for reader in readers)
    source = cluster.begin_migration().source
    for reader in readers:
        await_renewal(source, "k")
        assert (reader.communicate()[1], reader.returncode) == ("", 0)
    assert not source("KEYS", "k")


def test_known_outage_of_a_shard_fails_only_its_own_tries_at_once(cluster, actor):
    client = actor(cluster.url + "?connect_timeout=500ms&command_timeout=500ms")
    assert client.acquire("before", key="{b}1", wait=5000) == "PAWL_OK"
    cluster.members[0].pause()
    assert client.acquire("first", key="{b}2", wait=0) != "PAWL_OK"
    begun = time.monotonic()
    assert {client.acquire(f"next{i}", key="{b}3", wait=0) for i in range(10)} == {"PAWL_ECONNECT"}
    assert time.monotonic() - begun < 5  # Ten searches would take 10 s.
    assert client.acquire("other", key="{a}1", wait=0) == "PAWL_OK"
    cluster.members[0].resume()
    assert client.acquire("after", key="{b}4", wait=10000) == "PAWL_OK"


def test_tries_search_only_once_through_a_cluster_that_is_down(cluster, actor):
    client = actor(cluster.url + "?connect_timeout=500ms")
    node = cluster.primary("b")
    assert client.acquire("before", key="{b}1", wait=5000) == "PAWL_OK"
    node("CLUSTER", "DELSLOTS", node("CLUSTER", "KEYSLOT", "b"))
    begun = time.monotonic()
    assert client.acquire("first", key="{b}2", wait=0) == "PAWL_ENOTREADY"
    searched = time.monotonic()
    assert {client.acquire(f"next{i}", key="{b}3", wait=0) for i in range(10)} == {"PAWL_ENOTREADY"}
    assert searched - begun > 0.9 and time.monotonic() - searched < 5


def test_frozen_shard_does_not_block_the_others(cluster, actor):
    url = cluster.url + "?command_timeout=60s&connect_timeout=60s"
    holder = actor(url)
    for key in KEYS:
        holder.hold(key, key, LEASE_MS)
    cluster.members[0].pause()
    holder.acq("stuck", "{b}x")
    holder.hold("other", "{a}x")
    assert_lockable(url, ["{a}y", "{c}y"])
    await_renewal(cluster.members[2], "a")
    assert not holder.find("got", "stuck")

    cluster.members[0].kill()
    listing, report = pawl(url, "ls"), pawl(url, "doctor")
    assert listing.code != 0 and str(cluster.members[0].port) in listing.err
    assert report.code != 0 and cluster.members[2].address in report.out


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["planned", "kill", "pause"])
def test_holder_and_waiter_survive_a_failover(replicated, actor, fault):
    old, new = replicated.primary(), replicated.replica()
    assert_lockable(new.url)
    holder, waiter = actor(old.url), actor(replicated.url)
    first = holder.hold("k", lease=21000)
    enqueue(replicated, waiter, "k")
    if fault == "planned":
        replicated.failover()
    else:
        getattr(old, fault)()
    await_true(lambda: new("ROLE")[0] == b"master", "the promotion")
    await_renewal(new, "k")
    holder.await_check("k", "PAWL_OK")
    assert not waiter.find("got")
    assert holder.release("k") == "PAWL_OK"
    assert waiter.got("k", limit=60).token > first.token


@pytest.mark.slow
def test_only_replica_acks_prevent_a_grant_that_a_failover_loses(actor):
    with Cluster(shards=1, more=["--cluster-node-timeout", 15000]) as cluster:
        old, new = cluster.members
        careful = [
            actor(url + "?recovery_period=0&replica_acks=1") for url in (cluster.url, old.url)
        ]
        careless = actor(cluster.url + "?recovery_period=0")
        careful[0].hold("safe", "safe")
        new.pause()
        careless.hold("lost", "lost", lease=170000)
        for i, client in enumerate(careful):
            client.acq("refused", f"refused{i}", wait=1000)
        assert all(client.got("refused").result != "PAWL_OK" for client in careful)
        old.kill()
        new.restart()  # This discards the writes in its socket buffer.
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        # The next regular renewal is a minute away.
        careless.await_check("lost", "PAWL_ELOST_TAKEN")
        assert careful[0].holds("safe") and new("EXISTS", "safe")
        assert careful[0].release("safe") == "PAWL_OK"


@pytest.mark.parametrize(
    "query, result", [("", "PAWL_ENOTREADY"), ("?recovery_period=0", "PAWL_OK")]
)
def test_primary_that_restarts_empty(cluster, actor, query, result):
    holder, node = actor(cluster.url + query), cluster.primary()
    holder.hold("a")
    holder.stop()  # so that the other client reaches the server first
    node.restart_empty()
    cluster.await_healthy()
    assert actor(cluster.url + query).acquire_despite_refusals("b", wait=500) == result
    assert_lockable(cluster.url, "ba")
    holder.resume()
    if not query:
        await_true(lambda: node("EXISTS", "k"), "the reclaim")
        assert holder.holds("a")


def test_promoted_replica_that_missed_a_grant_recovers(actor):
    with Cluster(shards=1, more=STABLE, query="recovery_period=1s") as cluster:
        old, new = cluster.members
        assert (
            "and in a partition; a crash stops new locks for up to 14 s"
            in pawl(cluster, "doctor").out
        )
        assert "set cluster-node-timeout" not in pawl(cluster, "doctor").out
        old("CONFIG", "SET", "cluster-node-timeout", 15000)
        assert "set cluster-node-timeout" in pawl(cluster, "doctor").out
        for timeout_ms in (3999, 17001):
            old("CONFIG", "SET", "cluster-node-timeout", timeout_ms)
            assert "outside 4000 to 17000" in pawl(cluster, "doctor").out
        await_true(lambda: new.uptime_s() > 4, "an uptime above the period")
        old("ACL", "SETUSER", "default", "-psync", "-sync")
        old("CLIENT", "KILL", "TYPE", "replica")
        pawl(cluster, "acquire", "--lease", "1s", "k", code=0)
        new("CONFIG", "SET", "cluster-node-timeout", 60000)
        old.kill()
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        await_true(lambda: b"cluster_state:ok" in new("CLUSTER", "INFO"), "the promotion")
        url = new.url + "?recovery_period=1s"
        # The old primary might only be cut off, and not have noticed that yet.
        assert re.search("grants no locks for another ([789]|1[01]) s", try_lock(url).err)
        old.start()
        await_true(lambda: b" slave " in new("CLUSTER", "NODES"), "the demotion")
        done = try_lock(url)
        assert done.code == 0 or re.search("for another [123] s", done.err)


@pytest.mark.slow
def test_recovery_starts_only_when_the_majority_knows_of_the_promotion():
    """Until then, the old primary and one of the others could be granting locks."""
    with Cluster(more=["--cluster-node-timeout", 4000], query="recovery_period=1s") as cluster:
        old, new, other = cluster.primary(), cluster.replica(), cluster.primary("b")
        for node in cluster.members:
            node("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        old.pause()
        await_true(lambda: b"master,fail " in new("CLUSTER", "NODES"), "the failure")
        other.pause()
        await_true(lambda: new("CLUSTER", "NODES").count(b"master,fail") == 2, "the silence")
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        await_true(lambda: b"cluster_state:ok" in new("CLUSTER", "INFO"), "the promotion")
        url, end = new.url + "?recovery_period=1s", time.monotonic() + 12
        while time.monotonic() < end:
            assert "Waiting for a majority" in try_lock(url).err
        assert "CLUSTER FORGET" in pawl(url, "doctor").out
        other.resume()
        # After so long, the old primary's flag proves nothing.
        assert re.search("for another ([789]|1[01]) s", await_recovery_start(url))
        pawl(url, "run", "--wait", "30s", "k", "--", "true", code=0, seconds=60)


@pytest.mark.slow
def test_recovery_needs_a_majority_even_if_the_old_primary_has_become_a_replica():
    """The majority could elect another replica."""
    with Cluster(more=["--cluster-node-timeout", 600000]) as cluster:
        old, new = cluster.primary(), cluster.replica()
        others = cluster.primary("a"), cluster.primary("b")
        for node in others:
            node.pause()
        await_true(
            lambda: len(re.findall(rb" master - [1-9]", new("CLUSTER", "NODES"))) >= 2,
            "unanswered pings",
            60,
        )
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        await_true(lambda: new("CLUSTER", "NODES").count(b" slave ") == 3, "the demotion")
        assert old("ROLE")[0] == b"slave"
        assert "Waiting for a majority" in try_lock(new.url).err
        others[0].resume()
        assert "grants no locks for another" in await_recovery_start(new.url)


@pytest.mark.slow
def test_uptime_does_not_count_on_a_node_that_was_promoted_before_it_restarted():
    with Cluster(shards=1, more=["--cluster-node-timeout", 600000]) as cluster:
        old, new = cluster.members[0], cluster.failover()
        await_true(lambda: old("ROLE")[0] == b"slave", "the demotion")
        new.restart_empty()
        old("CLUSTER", "MEET", "127.0.0.1", new.port)
        await_true(lambda: new.uptime_s() > 5, "an uptime above the period")
        assert "grants no locks" in try_lock(new.url + "?recovery_period=1s").err


@pytest.mark.slow
def test_primary_without_slots_does_not_delay_the_recovery_after_an_election(replicated):
    for node in replicated.members:
        node("CONFIG", "SET", "cluster-node-timeout", 6000)
    old, new = replicated.primary(), replicated.replica()
    replicated.add_shard()
    old.kill()
    await_true(lambda: new("ROLE")[0] == b"master", "the promotion")
    promoted = time.monotonic()

    def recovery_s():
        remaining_s = int(re.search(r"another (\d+) s", await_recovery_start(new.url))[1])
        return time.monotonic() - promoted + remaining_s

    await_true(lambda: recovery_s() < 39, "a recovery without the delay of 8 s")


@pytest.mark.slow
def test_long_running_cluster_grants_its_first_lock_at_once(cluster):
    await_true(lambda: cluster.primary().uptime_s() > 4, "an uptime above the period")
    try_lock(cluster.url + "?recovery_period=1s&prefix=new:", "{k}", code=0)


def test_hung_replica_stops_no_lock(actor):
    with Cluster(more=["--cluster-node-timeout", 600000]) as cluster:
        for node in cluster.members:
            node(*shlex.split(pawl(cluster.url, "acl").out))
        primary = cluster.primary()
        client = actor(cluster.url + "?username=pawl&password=PASSWORD")
        cluster.replica().pause()
        client.hold("a", lease=6000)
        await_renewal(primary, "k")
        client.await_check("a", "PAWL_OK")
        assert client.acquire("b", key="{k}other", wait=10000) == "PAWL_OK"
        assert primary.calls("wait") == 0


@pytest.mark.slow
def test_primary_that_pings_all_peers_at_once_keeps_working(actor):
    """Its pongs all have the same time, like those that have waited during a pause."""
    with Cluster(more=STABLE) as cluster:
        primary, client = cluster.primary(), actor(cluster.url + "?command_timeout=5s")
        primary("CONFIG", "SET", "hz", 1)
        primary("CONFIG", "SET", "cluster-node-timeout", 1900)
        time.sleep(5)  # until the last check of the contact has expired
        for i in range(20):
            assert client.acquire(str(i), key=f"{{k}}{i}", wait=0) == "PAWL_OK"
            time.sleep(0.2)


def test_contact_is_checked_only_twice_a_second(cluster, actor):
    node, client = cluster.primary(), actor(cluster.url)
    if is_redis_6(cluster):
        pytest.skip("Redis 6 does not count subcommands")
    client.hold("first")
    before, begun = node.calls(r"cluster\|nodes"), time.monotonic()
    for i in range(200):
        client.hold(str(i), f"{{k}}{i}")
    assert node.calls(r"cluster\|nodes") - before <= 2 * (time.monotonic() - begun) + 10

    node("ACL", "SETUSER", "default", "-cluster|nodes")
    await_true(lambda: "needs CLUSTER NODES" in try_lock(cluster, "{k}x").err, "the next check")
    assert "FAIL: no permission for cluster|nodes" in pawl(cluster, "doctor").out


def assert_resumes_without_a_grant(paused, its_client, holder):
    holder.acq("a", lease=6000)
    assert holder.got("a", limit=60).result == "PAWL_OK"

    its_client.acq("b", lease=6000, wait=0)
    time.sleep(1)  # The request must be in the socket when the primary resumes.
    paused.resume()
    assert its_client.got("b").result != "PAWL_OK"
    assert holder.holds("a")


@pytest.mark.slow
@pytest.mark.parametrize("has_waiting_pong", [False, True])
def test_primary_that_was_paused_until_it_was_replaced_grants_nothing(actor, has_waiting_pong):
    """With hz 100, it serves a request before it pings anybody or learns of its successor."""
    with Cluster(
        more=["--cluster-node-timeout", 4000, "--hz", 100], query="recovery_period=6s"
    ) as cluster:
        old, new, other = cluster.primary(), cluster.replica(), cluster.primary("b")
        idle = actor(cluster.url + "&command_timeout=60s")
        idle.hold("warm", lease=6000)
        assert idle.release("warm") == "PAWL_OK"
        if has_waiting_pong:
            other.pause()
            await_true(
                lambda: re.search(
                    rf":{other.port}@\S+ master - [1-9]".encode(), old("CLUSTER", "NODES")
                ),
                "an unanswered ping",
            )
        old.pause()
        other.resume()
        await_true(lambda: new("ROLE")[0] == b"master", "the promotion", 60)
        assert_resumes_without_a_grant(old, idle, holder=actor(new.url + "?recovery_period=6s"))


@pytest.mark.slow
def test_only_primary_that_was_paused_until_a_takeover_grants_nothing(actor):
    with Cluster(
        shards=1, more=["--cluster-node-timeout", 4000, "--hz", 100], query="recovery_period=6s"
    ) as cluster:
        old, new = cluster.members
        idle = actor(cluster.url + "&command_timeout=60s")
        idle.hold("warm", lease=6000)
        assert idle.release("warm") == "PAWL_OK"
        old.pause()
        await_true(lambda: b"fail?" in new("CLUSTER", "NODES"), "the timeout", 60)
        new("CLUSTER", "FAILOVER", "TAKEOVER")
        assert_resumes_without_a_grant(old, idle, holder=actor(new.url + "?recovery_period=6s"))


@pytest.mark.slow
def test_primary_without_a_replica_stops_before_an_election_can_start(actor):
    """It cannot know whether a replica has crashed, or has disconnected and will be elected."""
    with Cluster(replicas=0, more=["--cluster-node-timeout", 600000]) as cluster:
        primary, *others = cluster.members
        client = actor(cluster.url)

        def is_silent(node):
            line = re.search(
                rf":{node.port}@\S+ master - (\d+) (\d+)".encode(), primary("CLUSTER", "NODES")
            )
            return int(line[1]) > 0 and time.time() - int(line[2]) / 1000 > 4

        for node, result in zip(others, ["PAWL_OK", "PAWL_ENOTREADY"]):
            node.pause()
            await_true(lambda: is_silent(node), "an unanswered ping", 60)
            time.sleep(0.5)  # the last check of the contact is valid for so long
            key = f"{{b}}{result}"
            assert client.acquire_despite_refusals(result, key=key, wait=2000) == result
        assert b"cluster_state:ok" in primary("CLUSTER", "INFO")
        assert "cannot reach the majority" in try_lock(cluster, "{b}x").err
        primary.restart()  # It now lists the pongs as recent, and serves again.
        await_true(lambda: b"cluster_state:ok" in primary("CLUSTER", "INFO"), "the restart")
        assert "grants no locks" in try_lock(primary.url, "b").err
        for key in primary("KEYS", redis_format.MARKER_PREFIX + "*"):  # pawl init needs every shard
            primary("HSET", key, "wait", 0)
        assert "cannot reach the majority" in try_lock(primary.url, "b").err
        others[0].resume()
        assert actor(primary.url).acquire("resumed", key="{b}y") == "PAWL_OK"


@pytest.mark.slow
def test_promoted_replica_whose_clock_is_ahead_grants_nothing_early(tmp_path):
    shim = preload("lib/libclock_shim.so", tmp_path)
    (tmp_path / "clock").write_bytes(struct.pack("q", 100 * 10**9))

    class Skewed(Cluster):
        def configure(self):
            super().configure()
            self.members[1].env |= {**shim, "PAWL_CLOCK_FILE": f"{tmp_path}/clock"}

    with Skewed(shards=1, more=STABLE) as cluster:
        if is_redis_6(cluster):
            pytest.skip("Redis 6 replicates a relative expiry")
        pawl(cluster, "acquire", "--lease", "30s", "k", code=0)
        new = cluster.failover()
        await_true(lambda: b" slave " in new("CLUSTER", "NODES"), "the demotion")
        assert new("PTTL", "k") < 0
        assert re.search(r"grants no locks for another [23]\d s", try_lock(new.url).err)


@pytest.mark.slow
def test_unconfirmed_grant_is_not_reported_as_busy(actor):
    with Cluster(
        shards=1, more=["--cluster-node-timeout", 600000], query="replica_acks=1"
    ) as cluster:
        primary, replica = cluster.members
        first, second = actor(cluster.url), actor(cluster.url)
        first.hold("other", "other")
        enqueue(cluster, second, "other")  # Only a client that has subscribed joins a queue.
        replica.pause()
        first.acq("a")
        await_true(lambda: primary("EXISTS", "k"), "the grant")
        for wait in (0, 1500):
            assert second.acquire(f"b{wait}", wait=wait) == "PAWL_EINDETERMINATE"

        command = "run --on-busy skip --min-hold 5m nightly -- echo ran".split()
        hosts = [
            subprocess.Popen(
                [PAWL, *command],
                env=environment(cluster),
                text=True,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            for _ in range(3)
        ]
        for host in hosts:
            assert any("replication lags" in line for line in host.stderr)
        replica.resume()
        assert sorted(host.communicate()[0] for host in hosts) == ["", "", "ran\n"]


@pytest.mark.slow
def test_adding_and_removing_a_shard_under_load_loses_no_lock(cluster, actor):
    added = cluster.add_shard()
    lease_ms = 9000  # a node renews nothing while its only slot is migrating
    await_true(lambda: added.uptime_s() > 12, "the recovery period of a new node")
    holder, *workers = (actor(f"{cluster.url}?recovery_period={lease_ms}ms") for _ in range(4))
    holder.send("each", "h", 30, "{k}", lease_ms, 5000, -1)
    holder.got("h29")
    for worker in workers:
        worker.send("loop", "w", "k", lease_ms, 10, 2**62)
    for target in (added, cluster.members[0], cluster.members[2]):
        cluster.reshard("k", target)
        for worker in workers:
            worker.wait("got", n=len(worker.find("got")) + 3)
        await_renewal(target, "{k}0")
        assert pawl(cluster.url, "ls").out.count("{k}") == 30
        if target is not added:
            added.kill()
    for i in range(30):
        holder.await_check(f"h{i}", "PAWL_OK")
    for worker in workers:
        assert {event.result for event in worker.find("got") + worker.find("rel")} == {"PAWL_OK"}
    holds = sorted(
        (got.at, out.at, got.token)
        for worker in workers
        for got, out in zip(worker.find("got"), worker.find("out"))
    )
    for (_, end, token), (start, _, next_token) in itertools.pairwise(holds):
        assert end <= start and token < next_token


def test_tls_verifies_announced_addresses(redis, tmp_path):
    make_certificates(tmp_path)
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-key",
            "server.key",
            "-subj",
            "/CN=server",
            "-addext",
            "subjectAltName=DNS:localhost",
            "-CA",
            "ca.crt",
            "-CAkey",
            "ca.key",
            "-out",
            "name-only.crt",
        ],
        cwd=tmp_path,
        check=True,
        capture_output=True,
    )

    class TlsCluster(Cluster):
        def skip_recovery(self):
            """The nodes announce only their TLS ports."""

        def new_node(self):
            node = super().new_node()
            node.tls_port = free_port()
            node.argv += map(
                str,
                [
                    "--tls-port",
                    node.tls_port,
                    "--tls-cluster",
                    "yes",
                    "--tls-auth-clients",
                    "no",
                    "--cluster-port",
                    node.port + 10000,
                    "--tls-ca-cert-file",
                    tmp_path / "ca.crt",
                    "--tls-cert-file",
                    tmp_path / "name-only.crt",
                    "--tls-key-file",
                    tmp_path / "server.key",
                    "--cluster-announce-hostname",
                    "localhost",
                ],
            )
            return node

    if not redis("CONFIG", "GET", "cluster-announce-hostname"):
        pytest.skip("announced host names need Redis 7")
    with TlsCluster(replicas=0, more=STABLE) as cluster:
        rest = f"{cluster.members[0].tls_port}?ca_file={tmp_path}/ca.crt&recovery_period=0"
        assert "mismatch" in try_lock(f"rediss+cluster://127.0.0.1:{rest}", "a").err
        for kind in ("ip", "hostname", "unknown-endpoint"):
            for node in cluster.members:
                node("CONFIG", "SET", "cluster-preferred-endpoint-type", kind)
            assert_lockable(f"rediss://localhost:{rest}", "a")
            assert_lockable(f"rediss+cluster://localhost:{rest}", "c")
