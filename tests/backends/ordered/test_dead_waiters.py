"""On PostgreSQL and files, a release skips the waiters whose process is gone.

The leases outlast the tests' time limits, so a test hangs if a dead waiter gets the lock.
"""

import time

import pytest

import stores
from cases import await_true
from pawl_cli import pawl
from proxy import Proxy
from stores.postgresql import PostgreSQL

HOUR_MS = 3600000
WRITER, READER, PERMIT = [], ["shared=1"], ["permits=2"]


@pytest.fixture
def server():
    with PostgreSQL() as running:
        running.url += "?recovery_period=1h"
        yield running


@pytest.fixture
def folder():
    with stores.create("file") as running:
        yield running


@pytest.fixture(params=["server", "folder"], ids=["postgresql", "file"])
def store(request):
    return request.getfixturevalue(request.param)


def enqueue(client, name, place):
    client.acq(name, lease=HOUR_MS, wait=HOUR_MS)
    client.await_waiters(place)
    return client


def count_marked_connections(server):
    return int(server.sql("SELECT count(*) FROM pg_locks WHERE classid = 1885435758"))


def kill(store, client):
    """Kill a client that has waited, and return once the store can see that."""
    if isinstance(store, PostgreSQL):
        before = count_marked_connections(store)
        client.kill()
        await_true(lambda: count_marked_connections(store) < before, "the end of its connection")
    else:
        client.kill()


@pytest.mark.parametrize(
    "holders, victims, last",
    [
        ([WRITER], [WRITER, WRITER], WRITER),
        ([READER], [WRITER], READER),
        ([WRITER], [READER, READER], WRITER),
        ([PERMIT, PERMIT], [PERMIT, PERMIT], PERMIT),
    ],
    ids=["writers", "writer-behind-a-reader", "readers", "semaphore"],
)
def test_release_skips_killed_waiters(store, actor, holders, victims, last):
    holding = [actor(store.url, *mode) for mode in holders]
    for client in holding:
        client.hold("a", lease=HOUR_MS)
    *doomed, survivor = (
        enqueue(actor(store.url, *mode), "a", place)
        for place, mode in enumerate([*victims, last], start=1)
    )
    for client in doomed:
        kill(store, client)
    holding[0].release("a")
    assert survivor.got("a").result == "PAWL_OK"


def test_release_keeps_the_order_of_live_waiters(store, actor):
    holder = actor(store.url)
    holder.hold("a", lease=HOUR_MS)
    victim, second, last = (enqueue(actor(store.url), "a", place) for place in (1, 2, 3))
    kill(store, victim)
    holder.release("a")
    assert second.got("a").result == "PAWL_OK" and not last.find("got")


def test_holder_that_has_waited_keeps_its_permit_when_it_dies(store, actor):
    """It looks like a dead waiter, but may have left work running, as after pawl acquire."""
    first = actor(store.url, *PERMIT)
    for name in "ab":
        first.hold(name, lease=HOUR_MS)
    second = enqueue(actor(store.url, *PERMIT), "c", 1)
    first.release("a")
    token = second.got("c").token
    kill(store, second)
    first.release("b")
    assert str(token) in pawl(store, "show", "k", code=0).out


# ---- PostgreSQL ----


def test_waiter_whose_connection_is_cut_at_the_handoff_queues_again(server, actor):
    holder = actor(server.url)
    holder.hold("a", lease=HOUR_MS)
    with Proxy(server.primary().port) as proxy:
        cut = enqueue(actor(server.url.replace(str(proxy.target), str(proxy.port))), "a", 1)
        later = enqueue(actor(server.url), "a", 2)
        proxy.silent = True
        proxy.cut()
        await_true(lambda: count_marked_connections(server) == 1, "the end of its connection")
        holder.release("a")
        token = later.got("a").token
        proxy.silent = False
        later.await_waiters(1)
        assert not cut.find("got")
        later.release("a")
        assert cut.got("a").token > token


@pytest.mark.slow
def test_waiter_behind_a_pooler_counts_as_alive(actor):
    with PostgreSQL(pooler=True) as server:
        holder = actor(server.primary().url)
        holder.hold("a")
        pooled = enqueue(actor(server.url), "a", 1)
        direct = enqueue(actor(server.primary().url), "a", 2)
        holder.release("a")
        assert pooled.got("a").result == "PAWL_OK" and not direct.find("got")


# ---- Files ----


def waiter_files(folder):
    return sorted(path.name for path in folder.path.glob("pawl-waiter-*"))


def delete_waiter_files(folder):
    for name in waiter_files(folder):
        (folder.path / name).unlink()


def test_crashes_leave_no_more_files_than_there_were_waiters_at_once(folder, actor):
    holder = actor(folder.url)
    for name in "abcdefghij":
        holder.hold(name, lease=HOUR_MS)
        for victim in [enqueue(actor(folder.url), "a", place) for place in (1, 2)]:
            victim.kill()
        holder.release(name)
    assert waiter_files(folder) == ["pawl-waiter-0", "pawl-waiter-1"]


def test_locks_that_are_free_need_no_waiter_file(folder, actor):
    actor(folder.url).hold_many(300, HOUR_MS)
    for _ in range(2):
        actor(folder.url, *PERMIT).hold("a")
    assert waiter_files(folder) == []


def test_dead_waiter_is_skipped_although_another_client_has_its_file(folder, actor):
    holder = actor(folder.url)
    holder.hold("a", lease=HOUR_MS)
    enqueue(actor(folder.url), "a", 1).kill()
    heir = enqueue(actor(folder.url), "a", 2)
    holder.release("a")
    assert heir.got("a").result == "PAWL_OK" and len(waiter_files(folder)) == 1


def test_waiter_whose_file_was_deleted_keeps_its_place(folder, actor):
    holder = actor(folder.url)
    holder.hold("a", lease=HOUR_MS)
    first, second = (enqueue(actor(folder.url), "a", place) for place in (1, 2))
    later_token = holder.hold("b", key="other").token  # tokens follow the clock
    delete_waiter_files(folder)
    holder.release("a")
    assert first.got("a").token < later_token and not second.find("got")


def test_waiter_whose_file_was_replaced_loses_its_place_only_once(folder, actor):
    holder = actor(folder.url)
    holder.hold("a", lease=HOUR_MS)
    unlucky = enqueue(actor(folder.url), "a", 1)
    delete_waiter_files(folder)
    heir = enqueue(actor(folder.url), "a", 2)
    holder.release("a")
    heir.got("a")
    heir.await_waiters(1)
    enqueue(holder, "b", 2)
    heir.release("a")
    assert unlucky.got("a").result == "PAWL_OK" and not holder.find("got", "b")


def test_owner_keeps_its_place_while_one_of_its_clients_lives(folder, actor):
    holder, victim, survivor = (actor(folder.url) for _ in range(3))
    holder.hold("a", lease=HOUR_MS)
    (owner,) = victim.query("owner", "test")
    victim.acq("a", lease=HOUR_MS, owner=owner)
    holder.await_waiters(1)
    later = enqueue(actor(folder.url), "a", 2)
    survivor.acq("a", lease=HOUR_MS, owner=owner)
    await_true(lambda: int(survivor.query("stats")[0]) > 5, "the write, and some polls")
    victim.kill()
    holder.release("a")
    assert survivor.got("a").result == "PAWL_OK" and not later.find("got")


def test_waiter_that_was_skipped_by_mistake_gets_no_permit_from_its_cached_queue(folder, actor):
    """The client frees a permit before its next poll, and still sees its waiter as the next."""
    for _ in range(5):
        first, client, heir = (actor(folder.url, *PERMIT) for _ in range(3))
        first.hold("a", lease=HOUR_MS)
        client.hold("a", lease=HOUR_MS)
        enqueue(client, "skipped", 1)
        delete_waiter_files(folder)
        enqueue(heir, "a", 2)
        heir.acq("b", lease=HOUR_MS)
        heir.await_waiters(3)
        time.sleep(0.2)  # until the client polls as rarely as it can
        first.release("a")
        client.release("a")
        assert [heir.got(name).result for name in "ab"] == ["PAWL_OK"] * 2
        heir.await_waiters(1)
        assert not client.find("got", "skipped")
        for name in "ab":
            heir.release(name)
        assert client.got("skipped").result == client.release("skipped") == "PAWL_OK"
        for done in first, client, heir:
            done.kill()  # frees the files for the next round
