"""An evicted lock is not granted to another while its holder may still work, on any topology."""

import itertools
import json
import os
import threading
import time

import pytest

import redis_format
from actor import NO_RENEW
from cases import await_true
from pawl_cli import BUSY as EXIT_BUSY
from pawl_cli import Job, pawl, try_lock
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


@pytest.fixture
def evicting(redis):
    """Like `cache`, for one server only."""
    redis("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    redis.primaries_in_use = [redis]
    return redis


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


def evict_everywhere(store, key="k"):
    for server in store.primaries_in_use:
        evict(server, key)


def evict_unlisted(server, actor):
    """Returns a holder whose lock was evicted before there was a ledger, and is then claimed."""
    holder = actor(server.url)
    holder.hold("a")
    time.sleep(0.3)  # until the last check is out of date
    evict(server)
    await_true(lambda: redis_format.listed_locks(server) == {"k"}, "the claim")
    return holder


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
    # Only a lock that was listed before its eviction can be restored.
    was_listed = has_warning or flags == NO_RENEW
    assert holder.release("a") == (OK if was_listed else "PAWL_ELOST_TAKEN")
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


def test_lock_stays_busy_if_it_is_evicted_during_repeated_tries(evicting, actor):
    holder, rival = actor(evicting.url), actor(evicting.url)
    start_ledger(evicting, rival)
    holder.hold("a")
    assert {rival.attempt().result for _ in range(40)} == {BUSY}
    evict(evicting)
    assert {rival.attempt().result for _ in range(40)} == {BUSY}
    assert holder.release("a") == rival.attempt().result == OK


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


def test_running_holder_keeps_a_lock_that_is_evicted_again_and_again(cache, actor):
    holder, rival = actor(cache.url), actor(cache.url)
    start_ledger(cache, rival)
    token = holder.hold("a", lease=3000).token
    for _ in range(3):
        evict_everywhere(cache)
        await_true(lambda: all(s("EXISTS", "k") for s in cache.primaries_in_use), "the renewal", 5)
    assert holder.check("a") == OK
    assert rival.attempt().result == BUSY
    evict_everywhere(cache)
    assert holder.release("a") == OK
    assert rival.attempt().token > token


@pytest.mark.parametrize("mode", ["shared=1", "permits=2"])
def test_evicted_group_is_restored_with_all_its_holders(evicting, actor, mode):
    first, second, third = (actor(evicting.url, mode) for _ in range(3))
    rival = third if mode == "permits=2" else actor(evicting.url)
    start_ledger(evicting, third)
    first.hold("a", lease=3000)
    second.hold("b")
    evict(evicting)
    await_true(lambda: len(redis_format.owners(evicting, "k")) == 2, "the renewal", 5)
    assert rival.attempt().result == BUSY
    evict(evicting)
    assert second.release("b") == OK
    assert first.check("a") == first.release("a") == OK
    assert rival.attempt().result == OK


def test_evicted_group_that_is_too_large_to_copy_stays_busy(evicting, actor):
    readers, writer = actor(evicting.url, "shared=1"), actor(evicting.url)
    start_ledger(evicting, writer)
    readers.send("line", "r", 130, "k", 30000, 20000, -1)
    assert {readers.got(f"r{number}").result for number in range(130)} == {OK}
    evict(evicting)
    readers.release("r0")
    assert writer.attempt().result == BUSY


def test_waiter_gets_an_evicted_lock_at_its_release(evicting, actor):
    holder, waiter = actor(evicting.url), actor(evicting.url)
    start_ledger(evicting, holder)
    holder.hold("a")
    waiter.acq("b")
    holder.await_waiters(1)
    evict(evicting)
    time.sleep(1.2)
    assert not waiter.find("got")
    assert holder.release("a") == OK
    assert waiter.got("b", limit=5).result == OK


@pytest.mark.parametrize("flags", [["--now"], []], ids=["freed", "revoked"])
def test_renewal_does_not_undo_a_break_of_an_evicted_lock(evicting, actor, flags):
    holder = actor(evicting.url)
    start_ledger(evicting, holder)
    holder.hold("a", lease=3000)
    holder.stop()
    evict(evicting)
    pawl(evicting, "break", *flags, "--yes", "k", code=0)
    evict(evicting)
    holder.resume()
    holder.await_check("a", "PAWL_ELOST_TAKEN" if flags else "PAWL_ELOST_REVOKED")


def test_lock_that_cannot_be_restored_is_free_once_its_holder_has_stopped(evicting, actor):
    holder = evict_unlisted(evicting, actor)
    rival = actor(evicting.url)
    holder.await_check("a", "PAWL_ELOST_TAKEN")
    time.sleep(0.3)  # a release that pawl had sent by itself would have arrived
    assert rival.attempt().result == BUSY
    holder.release("a")
    await_true(lambda: rival.attempt().result == OK, "a grant after the release", 3)


def test_lost_lock_stays_busy_for_its_holder_after_the_ledger_is_evicted_too(evicting, actor):
    holder = evict_unlisted(evicting, actor)
    rival = actor(evicting.url)
    evicting("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
    holder.await_check("a", "PAWL_ELOST_TAKEN")
    time.sleep(1.1)  # until the holder has learned that the server can evict its marker
    evict(evicting, redis_format.DEFAULT_MARKER)
    assert rival.attempt().result == BUSY
    holder.release("a")
    await_true(lambda: rival.attempt().result == OK, "a grant after the release", 3)


@pytest.mark.parametrize("mode", ["shared=1", "permits=2"])
def test_holder_that_has_joined_a_fixed_lease_outlasts_it_after_an_eviction(evicting, actor, mode):
    fixed, joiner = actor(evicting.url, mode), actor(evicting.url, mode)
    assert fixed.acquire("a", flags=NO_RENEW) == OK
    joiner.hold("b")
    time.sleep(0.3)  # until the last check is out of date
    evict(evicting)
    rival = actor(evicting.url, *([mode] if mode == "permits=2" else []))
    assert rival.attempt().result == BUSY
    if mode == "shared=1":
        fixed.release("a")
        assert rival.attempt().result == BUSY


GROUPS = {"shared=1": ["--shared"], "permits=2": ["--limit", "2"]}


@pytest.mark.parametrize("mode", GROUPS)
@pytest.mark.parametrize("kind", ["min-hold", "detached"])
def test_lasting_group_from_before_the_shortage_stays_busy(evicting, kind, mode):
    command, *words = LASTING[kind]
    for _ in range(2):
        pawl(evicting, command, *GROUPS[mode], *words, code=0)
    evict(evicting)
    time.sleep(0.3)  # until the last check is out of date
    rival = GROUPS[mode] if mode == "permits=2" else []
    pawl(evicting, "run", *rival, "--wait", "3s", "k", "--", "true", code=EXIT_BUSY)
    assert len(json.loads(pawl(evicting, "--json", "show", "k", code=0).out)["holders"]) == 2


@pytest.mark.parametrize("change", ["release", "renewal", "handoff", "successor"])
def test_copy_of_a_lasting_group_follows_its_ordinary_holders(evicting, actor, change):
    fixed, first, second = (actor(evicting.url, "permits=2") for _ in range(3))
    assert fixed.acquire("a", lease=8000 if change == "renewal" else 30000, flags=NO_RENEW) == OK
    first.hold("b", lease=7500 if change == "renewal" else 30000)
    if change == "renewal":
        time.sleep(5.5)  # without its renewals, neither lease would have 3 s left
        first.stop()
    elif change == "release":
        assert first.release("b") == OK
    else:
        waiter = second if change == "handoff" else first
        waiter.acq("c")
        first.await_waiters(1)
        assert first.release("b") == waiter.got("c").result == OK
    evict(evicting)
    time.sleep(0.3)  # until the last check is out of date
    shown = json.loads(pawl(evicting, "--json", "show", "k", code=0).out)
    assert len(shown["holders"]) == (1 if change == "release" else 2)
    if change == "renewal":
        assert max(holder["remaining_ms"] for holder in shown["holders"]) > 3000
    elif change != "release":
        assert waiter.release("c") == OK


def test_group_leaves_the_ledger_with_its_last_lasting_holder(evicting, actor):
    fixed, ordinary = actor(evicting.url, "shared=1"), actor(evicting.url, "shared=1")
    ordinary.hold("a")
    assert redis_format.listed_locks(evicting) == set()
    assert fixed.acquire("b", flags=NO_RENEW) == OK
    assert redis_format.listed_locks(evicting) == {"k"}
    assert fixed.release("b") == OK
    assert redis_format.listed_locks(evicting) == set()


def test_lasting_group_that_is_too_large_to_copy_stays_busy(evicting, actor):
    readers = actor(evicting.url, "shared=1")
    for number in range(130):
        readers.acq(f"r{number}", flags=NO_RENEW)
    assert {readers.got(f"r{number}").result for number in range(130)} == {OK}
    readers.kill()
    evict(evicting)
    try_lock(evicting, code=EXIT_BUSY)


@pytest.mark.parametrize("n_used", [20, 2500])
def test_evicted_semaphore_that_is_too_large_to_copy_has_its_free_permits(evicting, actor, n_used):
    mode = f"permits={n_used + 2}"
    used, rival = actor(evicting.url, mode), actor(evicting.url, mode)
    for number in range(n_used):
        used.acq(f"p{number}", flags=NO_RENEW)
    assert used.got(f"p{n_used - 1}").result == OK
    used.kill()
    evict(evicting)
    time.sleep(0.3)  # until the last check is out of date
    assert json.loads(pawl(evicting, "--json", "show", "k", code=0).out)["mode"] == "semaphore"
    assert [rival.acquire(f"r{number}", wait=0) for number in range(3)] == [OK, OK, BUSY]


def test_entry_of_a_large_lasting_group_stays_small(redis, actor):
    client = actor(redis.url, "permits=100")
    for number in range(100):
        assert client.acquire(f"p{number}", flags=NO_RENEW) == OK
    assert redis_format.listed_locks(redis) == {"k"}
    assert redis("MEMORY", "USAGE", redis_format.DEFAULT_MARKER, "SAMPLES", 0) < 2000


def test_deleted_lasting_locks_do_not_return_when_memory_runs_short(evicting, actor):
    client, names = actor(evicting.url), [f"k{number}" for number in range(500)]
    for name in names:
        client.acq(name, name, lease=600000, flags=NO_RENEW)
    client.got(names[-1])
    client.kill()
    evicting("DEL", *names[1:])
    nearly_fill(evicting)
    time.sleep(0.3)  # until the last check is out of date
    try_lock(evicting, code=0)
    assert redis_format.listed_locks(evicting) == {names[0]}


LASTING = {
    "min-hold": ["run", "--min-hold", "10m", "k", "--", "true"],
    "short-min-hold": ["run", "--min-hold", "20s", "k", "--", "true"],
    "detached": ["acquire", "--lease", "25s", "k"],
}


@pytest.mark.parametrize("kind", LASTING)
def test_lasting_lock_from_before_the_shortage_stays_busy(cache, kind):
    pawl(cache, *LASTING[kind], code=0)
    evict_everywhere(cache)
    time.sleep(0.3)  # until the last check is out of date
    pawl(cache, "show", "k", code=0)
    assert "k" in pawl(cache, "ls", "--all", code=0).out.split()
    pawl(cache, "run", "--wait", "3s", "k", "--", "true", code=EXIT_BUSY)


@pytest.mark.parametrize("min_hold", ["10m", "20s"], ids=["long", "within-lease"])
def test_minimum_hold_of_a_killed_job_outlasts_an_eviction(cache, min_hold):
    with Job(cache, "--min-hold", min_hold) as job:
        job.token()
    evict_everywhere(cache)
    time.sleep(0.3)  # until the last check is out of date
    try_lock(cache, code=EXIT_BUSY)


def test_renewed_lock_that_is_detached_outlasts_an_eviction(cache, actor):
    holder = actor(cache.url)
    holder.hold("a")
    holder.send("detach", "a")
    assert holder.wait("detach").result == OK
    holder.process.stdin.close()
    assert holder.process.wait() == 0
    evict_everywhere(cache)
    time.sleep(0.3)  # until the last check is out of date
    try_lock(cache, code=EXIT_BUSY)


@pytest.mark.parametrize("mode", ["shared=0", "permits=1"])
def test_fixed_lease_that_follows_a_holder_of_its_own_client_is_listed(evicting, actor, mode):
    client = actor(evicting.url, mode)
    client.hold("a")
    client.acq("b", flags=NO_RENEW)
    client.await_waiters(1)
    assert client.release("a") == client.got("b").result == OK
    assert redis_format.listed_locks(evicting) == {"k"}


def test_detached_lock_that_had_to_wait_is_listed(evicting, actor):
    holder, waiter = actor(evicting.url), actor(evicting.url)
    holder.hold("a")
    waiter.acq("b", flags=NO_RENEW)
    holder.await_waiters(1)
    holder.release("a")
    assert waiter.got("b").result == OK
    waiter.kill()
    evict(evicting)
    try_lock(evicting, code=EXIT_BUSY)


def test_extension_of_a_fixed_lease_is_listed(evicting, actor):
    holder = actor(evicting.url)
    assert holder.acquire("a", lease=4000, flags=NO_RENEW) == OK
    time.sleep(3)
    assert holder.query("extends", "a", 1)
    holder.kill()
    evict(evicting)
    try_lock(evicting, code=EXIT_BUSY)


def test_late_host_skips_a_job_whose_minimum_hold_was_evicted(evicting):
    job = ["run", "--on-busy", "skip", "--min-hold", "20s", "k", "--", "echo", "ran"]
    assert pawl(evicting, *job, code=0).out == "ran\n"
    evict(evicting)
    late = pawl(evicting, *job, code=0, seconds=10)
    assert late.out == "" and "minimum hold ends" in late.err


def test_evicted_detached_lock_is_released_by_its_handle(cache):
    handle = pawl(cache, *LASTING["detached"], code=0).out.strip()
    evict_everywhere(cache)
    if isinstance(cache, Redlock):
        time.sleep(0.3)  # until the last check is out of date
        try_lock(cache, code=EXIT_BUSY)  # its releases do not check the memory
        evict_everywhere(cache)
    pawl(cache, "release", "k", handle, code=0)
    pawl(cache, "run", "--wait", "3s", "k", "--", "true", code=0)


@pytest.mark.parametrize("end", ["release", "break", "del"])
def test_ended_lasting_lock_does_not_return_when_memory_runs_short(evicting, actor, end):
    handle = pawl(evicting, *LASTING["detached"], code=0).out.strip()
    if end == "del":
        evicting("DEL", "k")
        pawl(evicting, "show", "k", code=1)
        try_lock(evicting, "other", code=0)
    else:
        words = ["release", "k", handle] if end == "release" else ["break", "--now", "--yes", "k"]
        pawl(evicting, *words, code=0)
    nearly_fill(evicting)
    try_lock(evicting, code=0)


def test_lasting_lock_that_was_evicted_before_a_restart_stays_busy(evicting):
    pawl(evicting, *LASTING["min-hold"], code=0)
    evict(evicting)
    evicting("SAVE")
    evicting.restart()
    evicting("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    try_lock(evicting, code=EXIT_BUSY)


def test_ledger_ends_only_once_lasting_locks_have_their_keys_and_keeps_their_entries(evicting):
    def end_shortage():
        redis_format.forget_memory_pressure(evicting)
        try_lock(evicting, "other", code=0)

    pawl(evicting, *LASTING["min-hold"], code=0)
    evict(evicting)
    try_lock(evicting, "other", code=0)
    end_shortage()
    try_lock(evicting, code=EXIT_BUSY)
    end_shortage()
    assert not redis_format.is_ledger_active(evicting)
    evict(evicting)
    try_lock(evicting, code=EXIT_BUSY)


def test_entries_of_ended_lasting_locks_do_not_pile_up(redis, actor):
    client = actor(redis.url)
    for name, lease in ("ended", 1000), ("held", 60000):
        for number in range(2000):
            client.acq(f"{name}{number}", f"{name}{number}", lease=lease, flags=NO_RENEW)
        client.got(f"{name}1999")
        time.sleep(1.1)
    assert sum(name.startswith("ended") for name in redis_format.listed_locks(redis)) < 100


def test_commands_show_an_evicted_lock_with_its_holder_and_write_nothing(evicting):
    pawl(evicting, *LASTING["detached"], code=0)
    before = json.loads(pawl(evicting, "--json", "show", "k", code=0).out)
    evict(evicting)
    after = json.loads(pawl(evicting, "--json", "show", "k", code=0).out)
    assert after["evicted"] and not before["evicted"]
    for field in "owner", "token", "pid", "state", "since_ms":
        assert after[field] == before[field]
    assert json.loads(pawl(evicting, "--json", "ls", "k*", code=0).out)[0]["evicted"]
    assert json.loads(pawl(evicting, "--json", "ls", "other*", code=0).out) == []
    assert "evicted the key" in pawl(evicting, "show", "k", code=0).out
    assert not evicting("EXISTS", "k") and not redis_format.is_ledger_active(evicting)
    assert "evicted the key" in pawl(evicting, "doctor", "k").out
    evict(evicting)
    pawl(evicting, "break", "--now", "--yes", "k", code=0)
    try_lock(evicting, code=0)


def test_commands_show_an_evicted_lock_whose_holder_is_unknown(evicting, actor):
    evict_unlisted(evicting, actor)
    assert json.loads(pawl(evicting, "--json", "show", "k", code=0).out)["state"] == "evicted"
    assert "evicted" in pawl(evicting, "ls", code=0).out
    assert "break --now" in pawl(evicting, "doctor", "k").out
    skipped = pawl(evicting, "run", "--on-busy", "skip", "--min-hold", "1m", "k", "--", "false")
    assert skipped.code == 0 and "evicted" in skipped.err
    pawl(evicting, "break", "--yes", "k", code=0)
    try_lock(evicting, code=EXIT_BUSY)
    pawl(evicting, "break", "--now", "--yes", "k", code=0)
    try_lock(evicting, code=0)


@pytest.mark.new_server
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
