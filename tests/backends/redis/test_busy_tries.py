"""Repeated tries of a busy lock skip the script, and still get the script's results."""

from collections.abc import Callable

import redis_format
from actor import Actor
from cases import await_true
from stores.redis import RedisServer

OK, BUSY = "PAWL_OK", "PAWL_EBUSY"
StartActor = Callable[..., Actor]


def try_until_scripts_are_skipped(redis: RedisServer, client: Actor) -> None:
    def skips_a_script() -> bool:
        before = redis.calls("evalsha")
        assert [client.attempt().result for _ in range(20)] == [BUSY] * 20
        return redis.calls("evalsha") - before < 20

    await_true(skips_a_script, "a try without a script")


def test_first_try_after_the_release_gets_the_lock(redis: RedisServer, actor: StartActor) -> None:
    holder, rival = actor(redis.url), actor(redis.url)
    holder.hold("a")
    try_until_scripts_are_skipped(redis, rival)
    assert holder.release("a") == OK
    assert rival.attempt().result == OK
    assert holder.attempt().result == BUSY


def test_tries_skip_the_script_while_others_wait(redis: RedisServer, actor: StartActor) -> None:
    holder, rival = actor(redis.url), actor(redis.url)
    holder.hold("a")
    holder.acq("b")
    holder.await_waiters(1)
    try_until_scripts_are_skipped(redis, rival)
    assert holder.release("a") == OK
    assert rival.attempt().result == BUSY
    assert holder.got("b").result == OK


def test_waiter_still_joins_the_queue(redis: RedisServer, actor: StartActor) -> None:
    redis_format.write_lock(redis, "k", 10**15)
    client = actor(redis.url)
    try_until_scripts_are_skipped(redis, client)
    client.acq("waiter")
    client.await_waiters(1)


def test_owner_from_another_process_reenters(redis: RedisServer, actor: StartActor) -> None:
    client = actor(redis.url)
    [owner] = client.query("owner", "job")
    redis_format.write_lock(redis, "k", 10**15, owner)
    try_until_scripts_are_skipped(redis, client)
    assert client.attempt(owner=owner).token == 10**15


def test_reader_joins_once_the_lock_is_shared(redis: RedisServer, actor: StartActor) -> None:
    writer, readers = actor(redis.url), [actor(redis.url, "shared=1") for _ in range(2)]
    writer.hold("a")
    try_until_scripts_are_skipped(redis, readers[0])
    assert writer.release("a") == OK
    readers[1].hold("b")
    assert readers[0].attempt().result == OK


def test_missing_ttl_of_a_dead_holder_is_repaired(redis: RedisServer, actor: StartActor) -> None:
    redis_format.write_lock(redis, "k", 10**15)
    client = actor(redis.url)
    try_until_scripts_are_skipped(redis, client)
    redis("PERSIST", "k")
    await_true(lambda: client.attempt().result == BUSY and redis("PTTL", "k") > 0, "a TTL")


def test_occasional_try_of_a_busy_lock_takes_one_request(
    redis: RedisServer, actor: StartActor
) -> None:
    client = actor(redis.url)
    before = redis.calls("hkeys")
    for number in range(5):
        redis_format.write_lock(redis, "k", 10**15)
        assert [client.attempt().result for _ in range(10)] == [BUSY] * 10
        redis("DEL", "k")
        assert client.acquire(f"a{number}", wait=0) == client.release(f"a{number}") == OK
    assert redis.calls("hkeys") == before
