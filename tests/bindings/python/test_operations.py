"""Monitoring, administration and fencing."""

import asyncio
import contextlib
import logging
import os
import shutil
import sqlite3
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from python_binding import ENVIRONMENT, PROGRAMS, is_free, pawl

import pawl_cli
import sharding_proxy
import stores
from cases import BUILD, await_true
from proxy import Proxy
from redis_format import (
    DEFAULT_MARKER,
    MARKER_PREFIX,
    write_evicted_lock,
    write_lock_of_newer_format,
)
from stores.redis import RedisServer


def test_inspect_and_list_show_holders_and_waiters(client):
    assert client.inspect("order:1") is None
    with ThreadPoolExecutor() as pool, client.lock("permits", limit=3):
        with client.lock("order:1", owner=pawl.Owner("job")) as handle:
            pool.submit(lambda: client.lock("order:1", wait=60).acquire().release())
            await_true(lambda: client.inspect("order:1").waiters, "the waiter")
            [info] = client.list_locks("order:*")
        permits = asyncio.run(client.inspect_async("permits"))
    [holder], [waiter] = info.holders, info.waiters
    assert (info.name, info.mode, info.foreign) == ("order:1", "exclusive", False)
    assert (holder.owner, holder.token, holder.count) == (str(handle.owner), handle.token, 1)
    assert 0 < holder.remaining <= 30 and holder.pid == waiter.pid == os.getpid()
    assert (permits.mode, permits.limit) == ("semaphore", 3)


def test_list_warns_of_locks_that_it_cannot_read(client, redis, caplog):
    write_lock_of_newer_format(redis, "newer")
    assert client.list_locks() == []
    assert "1 locks have an unknown format" in caplog.text


def test_list_warns_if_a_proxy_may_hide_shards(caplog):
    with sharding_proxy.Redis() as store, pawl.Client(store.proxy.url) as client:
        client.list_locks()
        assert "incomplete" not in caplog.text
        for shard in store.proxy.shards:
            shard("ACL", "SETUSER", "default", "-info")
        client.list_locks()
    assert "cannot scan each shard" in caplog.text


def test_diagnose_returns_the_report_of_the_doctor(client, redis):
    redis("CONFIG", "SET", "maxmemory", "100mb")
    redis("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    report = asyncio.run(client.diagnose_async(production=True))
    found = {finding.id: finding for finding in report.findings}
    assert (report.worst, found["eviction"].severity, found["auth"].severity) == ("warn",) * 3
    assert "noeviction" in found["eviction"].fix and str(report).startswith("warn: ")
    assert "auth" not in {finding.id for finding in client.diagnose().findings}
    redis.kill()
    with pytest.raises(pawl.StoreError):
        client.diagnose()


@pytest.mark.parametrize(
    "query, denied, wanted",
    [
        ("", (), {"evict"}),
        ("?recovery_period=0", (), {"failover", "evict"}),
        ("?recovery_period=100ms", (), {"evict"}),
        ("?safety_warnings=false", (), set()),
        ("?recovery_period=0", ("-role",), {"failover", "evict"}),
        ("?recovery_period=0", ("-info",), {"failover"}),
        ("", ("-role", "-info"), set()),
    ],
)
def test_an_unsafe_server_is_logged_once(caplog, query, denied, wanted):
    with (
        RedisServer(
            "--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0", tcp=True
        ) as primary,
        RedisServer("--replicaof", "127.0.0.1", primary.port),
    ):
        await_true(lambda: b"state=online" in primary("INFO"), "a replica")
        primary("ACL", "SETUSER", "default", *denied)
        with pawl.Client(primary.url + query) as locks:
            for _ in range(2):
                locks.lock("k", wait=30).acquire().release()
                primary("CLIENT", "KILL", "TYPE", "normal")
    lines = [line for line in caplog.messages if "safety_warnings=false" in line]
    assert sorted(
        word for line in lines for word in ("failover", "evict") if word in line
    ) == sorted(wanted)


def test_evicted_lock_is_listed_as_held(client, redis):
    write_evicted_lock(redis, "k")
    [info] = client.list_locks()
    assert info.evicted and not info.foreign and info.holders[0].state == "evicted"
    with pytest.raises(pawl.LockBusy, match="evicted"):
        client.lock("k", wait=0).acquire()


def test_busy_error_names_a_key_that_is_not_a_pawl_lock(client, redis):
    redis("SETNX", "k", "1")
    assert client.inspect("k").holders[0].state == "no-expiry"
    for wait in (0, 0.3):
        with pytest.raises(pawl.LockBusy, match="not a pawl lock and has no expiry"):
            client.lock("k", wait=wait).acquire()


def test_revoked_lock_stays_taken_until_its_holder_stops(client, redis):
    with pawl.Client(redis.url) as operator:
        assert not operator.force_release("k")
        with pytest.raises(pawl.LockLost, match="revoked"), client.lock("k") as handle:
            assert not operator.force_release("k", token=handle.token + 1)
            assert operator.force_release("k", token=handle.token)
            assert operator.inspect("k").holders[0].revoked and not is_free(operator, "k")
            handle.extend(60)
        await_true(lambda: is_free(operator, "k"), "the release")


def test_force_release_that_frees_nothing_raises_and_notifies_no_holder(redis):
    url = redis.url + "?recovery_period=1h"
    pawl_cli.pawl(url, "init", "--force", code=0)
    with pawl.Client(url) as client, client.lock("k", lease=600) as handle:
        redis("DEL", MARKER_PREFIX + "{0}")  # starts a recovery period
        with pytest.raises(pawl.StoreError, match=r"was not freed.*Try again in \d+ s"):
            client.force_release("k", now=True)
        handle.check()


class RepeatsHeldBack(Proxy):
    """Holds back each immediate force-release that follows a refused one, until `go` is set."""

    def __init__(self, redis):
        self.redis, self.is_holding, self.go = redis, threading.Event(), threading.Event()
        super().__init__(redis.socket)

    def change(self, _number, to_server, data):
        is_force = to_server and data.endswith(b"$1\r\n1\r\n$1\r\n0\r\n")
        if is_force and self.redis("EXISTS", DEFAULT_MARKER):
            self.is_holding.set()
            self.go.wait()
        return data


def test_force_release_that_waits_spares_the_next_holder(redis, client):
    first = client.lock("k").acquire()
    redis("DEL", DEFAULT_MARKER)  # the next request starts a short wait
    with (
        RepeatsHeldBack(redis) as proxy,
        pawl.Client(proxy.url + "?command_timeout=60s") as operator,
        ThreadPoolExecutor(1) as pool,
    ):
        forcing = pool.submit(operator.force_release, "k", now=True)
        assert proxy.is_holding.wait(60)
        first.release()
        with client.lock("k", wait=60):
            proxy.go.set()
            assert not forcing.result()
            assert not is_free(client, "k")


def test_force_release_notifies_only_the_chosen_holder_of_the_same_client():
    with pawl.Client("memory://chosen") as client:
        first, second = (client.lock("s", limit=2).acquire() for _ in range(2))
        assert client.force_release("s", token=first.token, now=True)
        assert (first.held, first.remaining, second.held) == (False, 0, True)


def test_foreign_lock_is_deleted_only_on_request(client, redis):
    redis("SET", "k", "token", "PX", 60000)
    assert client.inspect("k").foreign
    with pytest.raises(pawl.UsageError, match='"now" and "foreign"'):
        client.force_release("k", now=True)
    assert client.force_release("k", now=True, foreign=True) and is_free(client, "k")


def test_detached_hold_outlives_its_client_and_is_released_by_another(client, redis):
    with pawl.Client(redis.url) as web:
        hold = web.lock("job", lease=600).acquire_detached()
    [holder] = client.inspect("job").holders
    assert holder.token == hold.token and holder.remaining > 500
    with pytest.raises(pawl.UsageError, match="detached hold"):
        client.release_detached("junk")
    assert client.release_detached(hold.text)
    with client.lock("job", wait=0):
        assert not client.release_detached(hold.text)


def test_stats_count_each_acquire_once(client):
    with ThreadPoolExecutor() as pool, client.lock("k"):
        waiting = pool.submit(client.lock("k", wait=60).acquire)
        await_true(lambda: client.stats().waiting == 1, "the waiter")
        assert not is_free(client, "k")
    waiting.result()
    stats = client.stats()
    assert (stats.acquires, stats.busy, stats.failed, stats.held) == (2, 1, 0, 1)


def test_observer_and_log_get_every_outcome_with_the_name(redis, caplog):
    async def canceled_wait():
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(client.lock("k", wait=None).acquire_async(), 0.05)

    events = []
    caplog.set_level(logging.DEBUG, "pawl")
    with pawl.Client(redis.url, observer=events.append) as client:
        with client.lock("k"):
            is_free(client, "k")
            asyncio.run(canceled_wait())
        with pytest.raises(pawl.LockLost), client.lock("k"):
            redis("DEL", "k")
        redis.kill()
        with pytest.raises(pawl.StoreError):
            client.lock("k", wait=0.3).acquire()
    kinds = ["acquired", "busy", "canceled", "released", "acquired", "lost", "released", "error"]
    assert [event.kind for event in events] == kinds
    assert {event.names for event in events} == {("k",)}
    assert events[3].seconds >= events[2].seconds > 0 and events[3].error is None
    assert events[5].error.reason == events[6].error.reason == "taken"
    assert [
        (record.lock_event, record.lock_names)
        for record in caplog.records
        if hasattr(record, "lock_event")
    ] == [(kind, ("k",)) for kind in kinds if kind != "lost"]


def test_failing_observer_is_logged_and_does_not_affect_the_lock(redis, caplog):
    with pawl.Client(redis.url, observer=lambda _: 1 / 0) as client:
        with client.lock("k") as handle:
            assert handle.held
        assert is_free(client, "k")
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.slow
def test_opentelemetry_records_metrics_and_spans():
    if not shutil.which("micromamba"):
        pytest.skip("Debian 12 has no OpenTelemetry, and micromamba is not installed")
    prefix = f"{BUILD}/opentelemetry"
    if not os.path.exists(f"{prefix}/bin/python"):
        subprocess.run(
            [
                "micromamba",
                "create",
                "-q",
                "-y",
                "-p",
                prefix,
                "-c",
                "conda-forge",
                "python=3.13",
                "opentelemetry-sdk",
            ],
            check=True,
        )
    subprocess.run(
        [f"{prefix}/bin/python", "-P", PROGRAMS / "telemetry.py"], env=ENVIRONMENT, check=True
    )


# ---- Fencing ----


@pytest.fixture(params=["sqlite", "postgres"])
def database(request):
    if request.param == "sqlite":
        yield sqlite3.connect(":memory:")
        return
    import psycopg2

    with stores.create("postgres") as server:
        with contextlib.closing(psycopg2.connect(server.url)) as connection:
            yield connection


def test_fence_rolls_back_the_write_of_a_stale_holder(client, redis, database):
    cursor = database.cursor()

    def write(fence, count):
        with database:
            cursor.execute(f"UPDATE stock SET count = {count}")
            fence.check(cursor)

    with database:
        pawl.Fence.create_table(cursor)
        cursor.execute("CREATE TABLE stock AS SELECT 10 AS count")
        stale = pawl.Fence(client.lock("k").acquire())
        stale.claim(cursor)
    redis("DEL", "k")
    with client.lock("k") as handle:
        current = pawl.Fence(handle)
        with database:
            current.claim(cursor)
        write(current, 9)
        for step in (lambda: write(stale, 0), lambda: stale.claim(cursor)):
            with pytest.raises(pawl.LockLost) as rejected:
                step()
            assert rejected.value.reason == "fenced"
    cursor.execute("SELECT count FROM stock")
    assert cursor.fetchone() == (9,)


def test_fence_refuses_a_check_outside_a_transaction(client, database):
    cursor = database.cursor()
    with client.lock("k") as handle:
        with database:
            pawl.Fence.create_table(cursor)
            pawl.Fence(handle).claim(cursor)
        if isinstance(database, sqlite3.Connection):
            database.isolation_level = None
        else:
            database.autocommit = True
        with pytest.raises(pawl.UsageError, match="autocommit"):
            pawl.Fence(handle).check(cursor)


def test_deleting_its_row_does_not_revive_a_stale_holder(client):
    cursor = sqlite3.connect(":memory:").cursor()
    pawl.Fence.create_table(cursor)
    stale = pawl.Fence(client.lock("k").acquire())
    stale.claim(cursor)
    client.force_release("k", now=True)
    with client.lock("k") as handle:
        pawl.Fence(handle).claim(cursor)
    cursor.execute("DELETE FROM pawl_fence")
    for step in (stale.check, stale.claim):
        with pytest.raises(pawl.LockLost):
            step(cursor)


def reject(handle, method="check"):
    """Call a method of a fence on a database in which a later holder has claimed the resource."""
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        pawl.Fence.create_table(database.cursor())
        database.execute("INSERT INTO pawl_fence VALUES ('stock', ?, 'later')", [2**53])
        getattr(pawl.Fence(handle, "stock"), method)(database.cursor())


def reason_of(function, *arguments):
    with pytest.raises(pawl.LockLost) as error:
        function(*arguments)
    return error.value.reason


@pytest.mark.parametrize("method, rejected", [("claim", 0), ("check", 1), ("check", 2)])
def test_rejection_fails_every_handle_of_the_grant_but_releases_nothing(client, method, rejected):
    notified = []
    with pawl.owner(), client.lock("unrelated"):
        handles = [
            client.lock(*names, on_lost=notified.append).acquire() for names in ("a", "ab", "b")
        ]
        assert reason_of(reject, handles[rejected], method) == "fenced"
        assert reason_of(client.lock("a").acquire) == "fenced"
        for handle in reversed(handles):
            assert not is_free(client, "a")
            assert (reason_of(handle.check), reason_of(handle.release)) == ("fenced", "fenced")
        await_true(lambda: is_free(client, "a"), "the release")
        client.lock("a").acquire().release()
    await_true(lambda: len(notified) == 3, "on_lost")


def test_release_notifies_of_a_rejection_whose_event_is_still_under_way(redis):
    notified, released = [], threading.Event()

    def stall_other_threads(_):
        if threading.get_ident() != caller:
            released.wait(20)

    caller = threading.get_ident()
    with pawl.Client(redis.url, observer=stall_other_threads) as client, pawl.owner():
        handles = [
            client.lock(*names, on_lost=notified.append).acquire() for names in ("a", "ab", "b")
        ]
        assert reason_of(reject, handles[0]) == "fenced"
        assert [reason_of(handle.release) for handle in handles] == ["fenced"] * 3
        released.set()
        await_true(lambda: len(notified) == 3, "on_lost", 5)


def test_rejection_also_fails_a_fence_check_that_the_database_accepts(client):
    handle = client.lock("k").acquire()
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        pawl.Fence.create_table(database.cursor())
        pawl.Fence(handle).claim(database.cursor())
        assert reason_of(reject, handle) == "fenced"
        assert reason_of(pawl.Fence(handle).check, database.cursor()) == "fenced"
    assert reason_of(handle.release) == "fenced"


def test_rejection_replaces_an_earlier_reason_and_spares_the_next_grant(client, redis):
    with pytest.raises(pawl.LockLost, match="latest claim"), client.lock("k") as outer:
        inner = client.lock("k").acquire()
        redis("DEL", "k")
        assert (reason_of(inner.extend, 60), reason_of(inner.release)) == ("taken", "taken")
        with ThreadPoolExecutor() as pool:
            successor = pool.submit(client.lock("k", owner=outer.owner).acquire).result()
        assert reason_of(reject, inner) == "fenced"
    successor.release()


@pytest.mark.parametrize("finder", ["extend", "acquire", "fence"])
def test_loss_that_a_reentry_finds_fails_the_enclosing_holders(client, redis, finder):
    lock = client.lock("k")
    with contextlib.suppress(pawl.LockLost), lock as outer, lock as middle, lock as inner:
        redis("DEL", "k")
        find = {
            "extend": lambda: inner.extend(60),
            "acquire": client.lock("k", lease=60).acquire,
            "fence": lambda: reject(inner),
        }[finder]
        reasons = {reason_of(call) for call in (find, inner.check, middle.check, outer.check)}
    assert len(reasons) == 1


def test_rejection_lets_an_async_block_roll_back_until_the_store_reports_the_loss(client):
    steps = []

    async def main():
        async with client.lock("k") as handle:
            reason_of(reject, handle)
            await asyncio.sleep(0.01)
            steps.append("rolled back")
            client.force_release("k")
            await asyncio.sleep(10)
            steps.append("not canceled")

    assert (reason_of(asyncio.run, main()), steps) == ("fenced", ["rolled back"])


def test_fence_refuses_handles_and_cursors_that_it_cannot_use(client):
    class Wrapper:
        cursor = sqlite3.connect(":memory:").cursor()

        def __getattr__(self, name):
            return getattr(self.cursor, name)

    class AsyncCursor(Wrapper):
        async def execute(self, *_):
            pass

    for options in ({"shared": True}, {"limit": 2}):
        with (
            client.lock("k", **options) as handle,
            pytest.raises(pawl.UsageError, match="exclusive"),
        ):
            pawl.Fence(handle)
    with client.lock("k") as handle:
        with pytest.raises(pawl.UsageError, match="'Wrapper': dialect must be"):
            pawl.Fence(handle).claim(Wrapper())
        pawl.Fence.create_table(Wrapper(), dialect="sqlite")
        pawl.Fence(handle, dialect="sqlite").claim(Wrapper())
        with pytest.raises(pawl.UsageError, match="asynchronous"):
            pawl.Fence(handle, dialect="sqlite").check(AsyncCursor())
