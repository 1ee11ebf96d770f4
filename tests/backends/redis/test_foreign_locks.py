"""Mutual exclusion between pawl and common hand-written Redis locks on the same key."""

import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from cases import await_true
from recipe import ArticleLock, StringLock
from redis_format import keys_left, n_waiters

SECTIONS = 25


@pytest.fixture
def client(redis):
    with redis.client() as connection:
        yield connection


@pytest.mark.parametrize("kind", [ArticleLock, StringLock])
def test_recipe_and_pawl_never_overlap(redis, actor, kind):
    log = []

    def critical_section():
        log.append("enter")
        time.sleep(0.001)
        log.append("leave")

    def with_recipe():
        with redis.client() as connection:
            for _ in range(SECTIONS):
                lock = kind(connection, "k", f"{uuid.uuid4()}:1")
                assert lock.acquire(120)
                critical_section()
                assert lock.release() == 1
                time.sleep(0.002)

    def with_pawl(process):
        for i in range(SECTIONS):
            assert process.acquire(f"h{i}") == "PAWL_OK"
            critical_section()
            assert process.release(f"h{i}") == "PAWL_OK"

    with ThreadPoolExecutor(5) as pool:
        workers = [pool.submit(with_pawl, process) for process in map(actor, [redis.url] * 2)]
        workers += [pool.submit(with_recipe) for _ in range(3)]
    for worker in workers:
        worker.result()
    assert log == ["enter", "leave"] * 5 * SECTIONS
    assert keys_left(redis) == []


def test_each_respects_the_other_while_it_holds(redis, client, actor):
    holder = actor(redis.url)
    for kind in (ArticleLock, StringLock):
        lock = kind(client, "k", "stranger:1", lease_ms=20000)
        assert lock.try_acquire()
        assert holder.acquire(kind.__name__, wait=0) == "PAWL_EBUSY"
        assert lock.release() == 1
    holder.hold("h")
    stranger = ArticleLock(client, "k", "stranger:1")
    assert not stranger.try_acquire() and not stranger.renew()
    assert stranger.release() is None
    assert not StringLock(client, "k", "stranger:1").try_acquire()
    assert holder.release("h") == "PAWL_OK"
    assert redis("EXISTS", "k") == 0


def test_renewed_recipe_keeps_pawl_out(redis, client, actor):
    waiter = actor(redis.url)
    lock = ArticleLock(client, "k", "stranger:1", lease_ms=600)
    assert lock.try_acquire()

    def renew():
        assert lock.renew(), "the recipe lost its lock"

    waiter.acq("first", wait=1500)
    await_true(lambda: renew() or waiter.find("got"), "the wait timeout")
    assert waiter.got("first").result == "PAWL_EBUSY"
    waiter.acq("second")
    await_true(lambda: renew() or n_waiters(redis), "a waiter")
    assert lock.release() == 1
    assert waiter.got("second").result == "PAWL_OK"
