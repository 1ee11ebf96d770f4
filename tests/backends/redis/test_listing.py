"""A listing reads most locks without a script, and shows the same as an inspection of each."""

import json
from collections.abc import Callable
from typing import Any

import pytest

import redis_format
from actor import NO_RENEW, Actor
from cases import await_true
from pawl_cli import pawl
from stores.cluster import Cluster
from stores.redis import RedisServer

StartActor = Callable[..., Actor]
CHANGING_TIMES = ("held_ms", "remaining_ms", "waiting_ms")


def listed(store: RedisServer | Cluster, *words: str) -> dict[str, Any]:
    rows = json.loads(pawl(store.url, "--json", "ls", *words, code=0).out)
    return {row["name"]: row for row in rows}


def without_times(value: Any) -> Any:
    if isinstance(value, list):
        return [without_times(item) for item in value]
    if isinstance(value, dict):
        return {key: without_times(value[key]) for key in value if key not in CHANGING_TIMES}
    return value


def test_list_equals_the_inspections(redis: RedisServer, actor: StartActor) -> None:
    client, reader = actor(redis.url), actor(redis.url, "shared=1")
    shop = actor(redis.url, "prefix=shop:")
    client.hold("a", "plain", lease=120000)
    assert client.acquire("b", key="fixed", lease=120000, flags=NO_RENEW) == "PAWL_OK"
    for name in "cd":
        reader.hold(name, "read", lease=120000)
    for each in client, shop:
        each.hold("e", "hot", lease=120000)
        each.acq("f", "hot")
        each.await_waiters(1, "hot")
    redis_format.write_lock(redis, "odd-owner", 10**15, "a:b\x1b" * 20)
    redis_format.write_lock(redis, "long-owner", 10**15, "x" * 300)
    redis("HSET", "redisson", "0123abcd-4567:1", 2)

    def show(name: str) -> Any:
        return json.loads(pawl(redis.url, "--json", "show", name, code=0).out)

    names = ["fixed", "hot", "long-owner", "odd-owner", "plain", "read", "redisson", "shop:hot"]
    before = [show(name) for name in names]
    rows = [row for _, row in sorted(listed(redis).items())]
    assert [row["name"] for row in rows] == names
    for row, shown in zip(rows, before, strict=True):
        assert without_times(row) == without_times({key: shown[key] for key in row})
        assert row["n_waiters"] == row["name"].endswith("hot")
    row, after = rows[0], show("fixed")
    assert before[0]["held_ms"] <= row["held_ms"] <= after["held_ms"]
    assert before[0]["remaining_ms"] >= row["remaining_ms"] >= after["remaining_ms"]


def test_plain_locks_need_no_script(redis: RedisServer) -> None:
    for i in range(600):
        redis_format.write_lock(redis, f"k{i}", 10**15 + i)
    tokens = {name: int(row["token"]) for name, row in listed(redis).items()}
    assert tokens == {f"k{i}": 10**15 + i for i in range(600)}
    assert redis.calls("evalsha") == 0


def test_lock_of_a_newer_format_is_not_listed(redis: RedisServer) -> None:
    redis_format.write_lock(redis, "k", 10**15)
    for field, value in redis_format.record(redis, "k").items():
        redis("HSET", "k", field, value.replace(" v2 ", " v3 "))
    assert listed(redis) == {}


def test_large_database_with_few_locks_is_scanned_once(redis: RedisServer) -> None:
    redis("EVAL", "for i = 1, 20000 do redis.call('SET', 'cache:' .. i, i) end", 0)
    redis_format.write_lock(redis, "k", 10**15)
    assert list(listed(redis)) == ["k"]
    assert redis.calls("scan") < 25


@pytest.mark.slow
def test_waiters_are_listed_or_the_list_fails_while_their_slot_migrates(actor: StartActor) -> None:
    with Cluster(shards=2, replicas=0) as cluster:
        client = actor(cluster.url)
        client.hold("a", "other")
        assert list(listed(cluster)) == ["other"]
        client.hold("b")
        client.acq("c")
        client.await_waiters(1)
        migration = cluster.begin_migration()
        migration.move(*redis_format.queue_keys(migration.source))
        done = pawl(cluster.url, "--json", "ls", "k*")
        assert done.code != 0 or json.loads(done.out)[0]["n_waiters"] == 1
        migration.finish()
        await_true(lambda: listed(cluster)["k"]["n_waiters"] == 1, "the waiter")
