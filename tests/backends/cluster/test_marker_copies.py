"""A node keeps its recovery marker through resharding, and no outdated copy ends a recovery."""

import pytest

import embed
from cases import await_true
from pawl_cli import pawl, try_lock
from redis_format import MARKER_PREFIX
from stores.cluster import Cluster, slot_of

LOCK = "b"  # of the first shard


@pytest.fixture
def cluster():
    """The flush keeps the first node from relying on its uptime, as a promotion would."""
    with Cluster(shards=2, replicas=0, query="recovery_period=1h") as started:
        started.members[0]("FLUSHALL")
        started.skip_recovery()
        yield started


def copies(node):
    """In the order of their tags."""
    return sorted(
        (key.decode() for key in node("KEYS", MARKER_PREFIX + "*")), key=lambda k: (len(k), k)
    )


def assert_grants(cluster, name=LOCK):
    pawl(cluster, "run", "--wait", "20s", name, "--", "true", code=0)


def assert_recovers(cluster):
    def is_refused():
        result = try_lock(cluster, LOCK)
        assert not result.out, "the lock was granted"
        return "grants no locks" in result.err

    await_true(is_refused, "a recovery")


def test_idle_node_needs_only_one_copy(cluster):
    source, target = cluster.members
    cluster.move_slots(source, target, map(slot_of, copies(source)[:-1]))
    assert_grants(cluster)
    assert "recover" not in pawl(cluster, "doctor").out.replace("recovery_period", "")


@pytest.mark.slow
def test_idle_client_follows_a_resharding(cluster, actor):
    """The switchover proof needs the epoch in the marker."""
    node, other = cluster.members
    n_copies, n_reads = len(copies(node)), node.calls("hmget")
    actor(cluster.url)
    await_true(lambda: node.calls("hmget") > n_reads, "the first refresh")
    cluster.move_slots(node, other, map(slot_of, copies(node)[:-1]))
    await_true(lambda: len(copies(node)) == n_copies, "new copies", 60)
    epoch = node("CLUSTER", "BUMPEPOCH").split()[1]
    await_true(lambda: int(node("HGET", copies(node)[0], "epoch")) == int(epoch), "the epoch", 60)


@pytest.mark.slow
def test_renewal_on_the_target_does_not_block_the_migration_of_a_copy(cluster, actor):
    lock = copies(cluster.members[0])[0].removeprefix(MARKER_PREFIX)
    target = cluster.add_shard()
    actor(cluster.url).hold("held", key=lock)
    migration = cluster.begin_migration(lock, target)
    migration.move(lock)
    await_true(lambda: copies(target), "a renewal on the target", 60)
    migration.finish()


def test_node_finds_its_marker_behind_the_copies_of_another(cluster):
    node, other = cluster.members
    for _ in range(2):
        cluster.move_slots(node, other, map(slot_of, copies(node)[:-1]))
        assert_grants(cluster)
    assert_grants(cluster, "a")  # the other node overwrites what it has received
    foreign = [key for key in copies(other) if other("HGET", key, "replid") in other("INFO")]
    cluster.move_slots(other, node, map(slot_of, foreign))
    assert_grants(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("is_ascending", [True, False])
def test_node_grants_locks_until_its_last_slot_has_left(cluster, actor, is_ascending):
    """Moves only the slots that could hold a copy, apart from the last one."""
    source, target = cluster.members
    n_tags = int(embed.c_constants()["MARKER_TAGS"])
    slots = {slot for tag in range(n_tags) if (slot := slot_of(str(tag))) < 8192} | {0, 8191}
    client = actor(cluster.url)
    for slot in sorted(slots, reverse=not is_ascending)[:-1]:
        cluster.move_slots(source, target, [slot])
        assert client.acquire(f"h{slot}", key=LOCK, wait=10000) == "PAWL_OK"
        assert client.release(f"h{slot}") == "PAWL_OK"


@pytest.mark.parametrize("is_noticed", [False, True])
def test_copy_that_was_away_does_not_hide_a_flush(cluster, is_noticed):
    node, other = cluster.members
    first, second = map(slot_of, copies(node)[:2])
    cluster.move_slots(node, other, [first, second])
    node("FLUSHALL")
    if is_noticed:
        assert_recovers(cluster)
    cluster.move_slots(other, node, [second])
    assert_recovers(cluster)


def flush_uncounted(node):
    """Redis 7.4 and later do not count a flush whose caller disconnects before its end."""
    # One long script could block the node until the cluster marks it as failed.
    fill = "for i = 1, 10000 do redis.call('SET', '{b}' .. ARGV[1] .. ':' .. i, i) end"
    for batch in range(30):
        node("EVAL", fill, 1, LOCK, batch)
    with node.client() as connection:
        connection.send("FLUSHALL")
    await_true(lambda: node("DBSIZE") == 0, "the flush")


@pytest.mark.new_server
def test_copy_that_was_away_does_not_hide_an_uncounted_flush(cluster):
    node, other = cluster.members
    slot = slot_of(copies(node)[1])
    cluster.move_slots(node, other, [slot])
    flush_uncounted(node)
    cluster.move_slots(other, node, [slot])
    assert_recovers(cluster)


def test_keys_freed_in_the_background_do_not_make_an_import_a_data_loss(cluster):
    node, other = cluster.members
    slot = slot_of(copies(node)[1])
    cluster.move_slots(node, other, [slot])
    assert_grants(cluster)
    node("SADD", "{b}large", *(f"member{number}" for number in range(1000)))
    node("UNLINK", "{b}large")
    cluster.move_slots(other, node, [slot])
    assert_grants(cluster)


def test_outdated_copy_does_not_restore_a_recovery_that_has_ended(cluster):
    node, other = cluster.members
    node("FLUSHALL")
    assert_recovers(cluster)
    key = copies(node)[0]
    outdated = node("DUMP", key)
    cluster.skip_recovery()
    node("RESTORE", key, 0, outdated, "REPLACE")
    assert_grants(cluster)


def test_checks_of_the_marker_cause_no_server_errors(cluster, actor):
    node, client = cluster.members[0], actor(cluster.url)
    client.hold("first", key=LOCK)
    errors, key = node("INFO", "errorstats"), copies(node)[0]
    node("HDEL", key, "contact")
    client.hold("second", key=f"{{{LOCK}}}2")
    assert node("HGET", key, "contact") and node("INFO", "errorstats") == errors


@pytest.mark.slow
@pytest.mark.new_server
def test_new_shard_grants_the_locks_that_it_receives_atomically():
    with Cluster(shards=2, replicas=0, query="recovery_period=5s") as cluster:
        if not cluster.has_atomic_migration():
            pytest.skip("atomic slot migration needs Valkey 9 or Redis 8.4")
        added = cluster.add_shard()
        await_true(lambda: added.uptime_s() > 8, "the recovery period of a new node")
        cluster.migrate_atomically(cluster.members[0], added, 3000, 4000)
        try_lock(cluster, LOCK, code=0)
