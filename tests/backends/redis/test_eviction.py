"""An evicted lock is not granted to another while its holder may still work, on any topology."""

import itertools
import os
import threading
import time

import pytest

import redis_format
from actor import NO_RENEW
from cases import await_true
from pawl_cli import pawl
from stores.cluster import Cluster, slot_of
from stores.redis import Redis, RedisServer
from stores.redlock import Redlock
from stores.sentinel import Sentinel

OK, BUSY = "PAWL_OK", "PAWL_EBUSY"
STORES = {
    "redis": Redis,
    "sentinel": Sentinel,
    "cluster": lambda: Cluster(shards=1, replicas=0),
    "redlock": lambda: Redlock(size=3),
}

# Holders must call in within 1.5 s, which a starved machine cannot promise.
pytestmark = pytest.mark.slow


@pytest.fixture(params=STORES)
def cache(request):
    """A store whose `primaries_in_use` evict the keys with the shortest TTL, such as locks."""
    with STORES[request.param]() as store:
        has_primary = hasattr(store, "primary")
        store.primaries_in_use = [store.primary()] if has_primary else store.members
        for server in store.primaries_in_use:
            server("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
        yield store


def used_memory(server):
    return int(server("INFO", "memory").split(b"used_memory:")[1].split()[0])


def nearly_fill(server):
    server("SETRANGE", "{k}ballast", 20_000_000, "x")
    server("CONFIG", "SET", "maxmemory", used_memory(server) * 11 // 10)


def evict(server, key="k"):
    """Lower the limit until Redis has evicted the key, and then restore it."""
    limit = server("CONFIG", "GET", "maxmemory")[1]
    server("CONFIG", "SET", "maxmemory", 1)
    await_true(lambda: not server("EXISTS", key), "the eviction")
    server("CONFIG", "SET", "maxmemory", limit)


def start_ledger(store, client):
    """Make memory short, and wait until the ledger of each primary is complete."""
    for server in store.primaries_in_use:
        nearly_fill(server)
    time.sleep(0.3)  # until the last check is out of date
    assert client.attempt("{k}earlier", hold=0).result == OK
    time.sleep(1.6)


@pytest.mark.parametrize("flags", [0, NO_RENEW], ids=["renewed", "fixed"])
@pytest.mark.parametrize("has_warning", [True, False], ids=["gradual", "sudden"])
def test_evicted_lock_stays_busy_until_its_release(cache, actor, has_warning, flags):
    holder, rival = actor(cache.url), actor(cache.url)
    if has_warning:
        start_ledger(cache, rival)
    assert holder.acquire("a", flags=flags) == OK
    if not has_warning:
        time.sleep(0.3)  # until the last check is out of date
    for server in cache.primaries_in_use:
        evict(server)
    assert rival.attempt().result == BUSY
    assert rival.attempt("{k}free").result == OK
    assert holder.release("a") == "PAWL_ELOST_TAKEN"
    await_true(lambda: rival.attempt().result == OK, "a grant after the release", 5)


@pytest.mark.parametrize("has_warning", [True, False], ids=["gradual", "sudden"])
def test_evicted_read_lock_is_free_after_its_last_release(redis, actor, has_warning):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    first, second = actor(redis.url, "shared=1"), actor(redis.url, "shared=1")
    writer = actor(redis.url)
    if has_warning:
        start_ledger(redis, writer)
    assert first.acquire("a") == second.acquire("b") == OK
    time.sleep(0.3)  # until the last check is out of date
    evict(redis)
    assert writer.attempt().result == BUSY
    first.release("a")
    assert writer.attempt().result == BUSY
    second.release("b")
    assert writer.attempt().result == OK


def test_evicted_lock_does_not_make_a_clean_restart_a_data_loss(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    holder = actor(redis.url)
    start_ledger(redis, holder)
    holder.hold("a")
    evict(redis)
    redis("SAVE")
    redis.restart()
    rival = actor(redis.url)
    assert rival.attempt("{k}free").result == OK
    assert rival.attempt().result == BUSY


def test_lock_from_before_the_shortage_is_listed_without_stopping_grants(cache, actor):
    holder, rival = actor(cache.url), actor(cache.url)
    assert holder.acquire("a", flags=NO_RENEW) == OK
    start_ledger(cache, rival)
    for server in cache.primaries_in_use:
        evict(server)
    assert rival.attempt("{k}free").took < 1
    assert rival.attempt().result == BUSY


def test_released_and_expired_locks_are_free_while_memory_is_short(cache, actor):
    clients = [actor(cache.url), actor(cache.url)]
    start_ledger(cache, clients[0])
    for number, client in zip(range(6), itertools.cycle(clients)):
        assert client.acquire(f"r{number}", wait=2000) == OK
        assert client.release(f"r{number}") == OK
    for number, client in enumerate(clients):
        client.send("line", f"w{number}-", 10, "k", 30000, 20000, 1)
    for number, place in itertools.product(range(2), range(10)):
        assert clients[number].got(f"w{number}-{place}").result == OK
    assert clients[0].acquire("last", lease=500, wait=5000, flags=NO_RENEW) == OK
    assert clients[1].acquire("after", wait=5000) == OK


def test_handed_off_lock_is_listed_even_with_a_short_lease(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    first, second = actor(redis.url), actor(redis.url)
    start_ledger(redis, first)
    first.hold("a")
    second.acq("b", lease=1400)
    first.await_waiters(1)
    first.release("a")
    assert second.got("b").result == OK
    assert redis_format.listed_locks(redis) == {"k"}


def test_evicted_marker_costs_only_the_short_wait(cache, actor):
    if isinstance(cache, Redlock):
        pytest.skip("a Redlock node without its marker starts a recovery period")
    holder, rival = actor(cache.url), actor(cache.url)
    # Sentinel and Cluster take a missing marker for a data loss until the server has run for a
    # whole recovery period.
    if not isinstance(cache, Redis):
        await_true(lambda: cache.primary().uptime_s() > 36, "a recovery period of uptime", 60)
    holder.hold("a")
    [server] = cache.primaries_in_use
    server("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
    server("CONFIG", "SET", "maxmemory", 1)
    await_true(lambda: not server("EXISTS", "k"), "the eviction")
    server("CONFIG", "SET", "maxmemory", 0)
    assert rival.attempt().result == BUSY
    assert rival.attempt("{k}free").result == OK


def test_polling_rival_does_not_get_a_suddenly_evicted_lock(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    holder, rival = actor(redis.url), actor(redis.url)
    holder.hold("a")
    assert rival.attempt().result == BUSY
    evict(redis)
    time.sleep(0.01)
    assert rival.attempt().result == BUSY


def test_full_cache_serves_free_locks(actor):
    with RedisServer("--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru") as server:
        client, done = actor(server.url), threading.Event()

        def write():
            with server.client() as connection:
                while not done.wait(0.001):
                    connection.command("SET", os.urandom(8).hex(), "x" * 20000, "EX", 3600)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            await_true(lambda: b"evicted_keys:0" not in server("INFO", "stats"), "evictions")
            for number in range(100):
                assert client.acquire(f"a{number}", key=f"k{number % 5}", wait=0) == OK
                client.release(f"a{number}")
        finally:
            done.set()
            writer.join()
        assert redis_format.listed_locks(server) == set()


def test_entries_of_crashed_holders_and_then_the_ledger_go_away(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    crashed, client = actor(redis.url), actor(redis.url)
    start_ledger(redis, client)
    crashed.hold("a", lease=500)
    crashed.kill()
    client.hold("b", key="kept")
    await_true(lambda: redis_format.listed_locks(redis) == {"kept"}, "the pruning")
    redis("CONFIG", "SET", "maxmemory", 0)
    time.sleep(0.6)
    assert redis_format.listed_locks(redis) == {"kept"}
    redis_format.forget_memory_pressure(redis)
    await_true(lambda: redis_format.listed_locks(redis) == set(), "the end of the ledger")


def test_busy_message_names_the_eviction_and_a_force_release_ends_it(redis, actor):
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    holder = actor(redis.url)
    start_ledger(redis, holder)
    holder.hold("a")
    evict(redis)
    assert "evicted" in pawl(redis, "run", "-n", "k", "--", "true").err
    assert actor(redis.url).query("force", "k") == [OK]
    pawl(redis, "run", "-n", "k", "--", "true", code=0)


def test_flushslot_starts_a_recovery(actor):
    with Cluster(shards=1, replicas=0) as cluster:
        node = cluster.primary()
        if node("COMMAND", "INFO", "cluster|flushslot") == [None]:
            pytest.skip("only Valkey 9 has CLUSTER FLUSHSLOT")
        holder, rival = actor(cluster.url), actor(cluster.url)
        holder.hold("a")
        assert rival.attempt().result == BUSY
        node("CLUSTER", "FLUSHSLOT", slot_of("k"))
        assert rival.attempt().result == "PAWL_ENOTREADY"
