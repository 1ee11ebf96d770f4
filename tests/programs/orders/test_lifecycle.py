"""Waiting, overload, shutdown, and outages of the lock store and the database."""

import contextlib
import resource
import sqlite3
import time

import pytest

from cases import await_true, preload
from orders_harness import read_reply
from redis_format import queue_keys


@pytest.fixture
def holder(start):
    """An instance that holds the lock of order "hot" for the whole test."""
    instance = start("--work-ms=170000")
    with instance.hold("hot"):
        yield instance
    instance.kill()


def test_busy_order_gets_409(holder, start):
    reply = start("--wait-ms=200").submit("hot")
    assert reply.outcome == "409 order_in_progress"
    assert reply.json["message"] == "当前订单正在处理中，请勿重复提交"
    assert reply.headers["Retry-After"] == "1"


def test_1000_waiters_block_nothing_and_leave_when_they_disconnect(holder, start, redis):
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if limit < 4096:
        pytest.skip("needs 4096 file descriptors")
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    service = start("--wait-ms=100000")
    with contextlib.ExitStack() as waiters:
        for _ in range(1000):
            waiters.enter_context(service.send("hot"))
        service.await_metric("pawl_orders_waiting", 1000)
        assert service.submit("other").outcome == "created"
        assert service.get("/healthz").status == service.get("/readyz").status == 200
    service.await_metric('pawl_orders_submits_total{outcome="client_gone"}', 1000)
    await_true(lambda: not queue_keys(redis), "the wait queue is empty")


def test_waiters_cannot_use_all_capacity(holder, start):
    service = start("--max-requests=2", "--wait-ms=100000")
    with service.send("hot"):
        service.await_metric("pawl_orders_waiting", 1)
        assert service.submit("hot").outcome == "503 overloaded"
        assert service.submit("other").outcome == "created"


def test_requests_beyond_the_limit_get_503(start):
    service = start("--max-requests=2", "--work-ms=100000")
    with service.hold(1), service.hold(2):
        assert service.submit(3).outcome == "503 overloaded"
        assert service.get("/readyz").status == 200
    service.kill()


def test_shutdown_finishes_holders_and_rejects_waiters(holder, start):
    service = start("--work-ms=1000", "--wait-ms=100000")
    waiting = service.send("hot")
    service.await_metric("pawl_orders_waiting", 1)
    service.hold("disconnected").close()
    working = service.hold("connected")
    with service.send_raw("GET /incomplete"):
        service.end()
    assert read_reply(waiting).outcome == "503 shutting_down"
    assert read_reply(working).outcome == "created"
    assert holder.stock() == 98


def test_renewal_stops_at_the_maximum_hold(start):
    service = start("--lease-ms=2000", "--max-hold-ms=2500", "--work-ms=100000")
    assert service.submit(1).outcome == "503 max_hold_reached"
    assert service.stock() == 100
    assert service.metric("pawl_orders_holds_past_expected_total") == 1


def test_lock_store_outage(start, redis):
    assert start().submit("old").outcome == "created"
    redis.kill()
    service = start("--wait-ms=100")
    assert service.submit("new").outcome == service.get("/readyz").outcome == "503 lock_unavailable"
    assert service.submit("old").outcome == "duplicate"
    redis.start()
    await_true(lambda: service.submit("new").status == 200, "the service recovers")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_replies_are_prompt_during_an_outage_with_the_defaults(start, redis, fault):
    def seconds_to_fail(request, *args):
        begun = time.monotonic()
        assert request(*args).outcome == "503 lock_unavailable"
        return time.monotonic() - begun

    service = start()
    assert service.submit("before").outcome == "created"
    getattr(redis, fault)()
    # A silent server gets 8.5 s, because it may only be slow.
    assert seconds_to_fail(service.submit, "first") < (6 if fault == "kill" else 9.5)
    assert 4.9 < seconds_to_fail(service.submit, "second") < 6
    assert seconds_to_fail(service.get, "/readyz") < 1
    (redis.start if fault == "kill" else redis.resume)()
    begun = time.monotonic()
    await_true(lambda: service.get("/readyz").status == 200, "the service recovers")
    # The probe takes a lock, and the first lock on a restarted Redis waits for 1.5 s.
    assert time.monotonic() - begun < (3.5 if fault == "kill" else 2)


def test_locked_database_still_reports_duplicates(start, tmp_path):
    service = start("--db-busy-ms=50")
    assert service.submit("old").outcome == "created"
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as other:
        other.execute("UPDATE pawl_fence SET token = 1 << 53")
        assert service.submit("new").outcome == "503 database_unavailable"
        assert service.get("/readyz").outcome == "503 database_unavailable"
        assert service.submit("old").outcome == "duplicate"
        other.commit()
    assert service.submit("old").outcome == "duplicate"  # although its token is now too low
    assert service.submit("new").outcome == "created"


def test_lock_lost_while_waiting_for_the_database_writes_nothing(start, redis, tmp_path):
    service = start("--db-busy-ms=60000", "--lease-ms=1000")
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as other:
        other.execute("BEGIN IMMEDIATE")
        pending = service.hold(1)
        assert redis("DEL", "order:1") == 1
        service.await_metric('pawl_client_losses_total{reason="taken"}', 1)
    assert read_reply(pending).outcome == "503 lock_lost"
    assert service.stock() == 100


def test_missing_database_is_an_outage(start, tmp_path):
    path = tmp_path / "disk/orders.db"
    service = start("--db", path)
    assert service.submit(1).outcome == "503 database_unavailable"
    path.parent.mkdir()
    assert service.submit(1).outcome == "created"
    moved = path.rename(tmp_path / "moved")
    assert service.submit(2).outcome == "503 database_unavailable"
    moved.rename(path)
    assert service.submit(1).outcome == "duplicate"


def test_failed_commit_has_an_unknown_outcome(start, tmp_path):
    broken = tmp_path / "broken"
    service = start(
        env={
            **preload("programs/orders/libsync_shim.so", tmp_path),
            "PAWL_SYNC_FAILS": str(broken),
        }
    )
    broken.touch()
    assert service.submit(1).outcome == "503 outcome_unknown"
    broken.unlink()
    assert service.submit(1).status == 200
    assert service.stock() == 99


def test_frozen_postgres_times_out(postgres, start):
    service = start("--db", postgres.url, "--db-busy-ms=500")
    await_true(lambda: service.submit(1).status == 200, "the order succeeds")
    postgres.members[0].pause()
    assert service.get("/readyz").outcome == "503 database_unavailable"
    postgres.members[0].resume()
    await_true(lambda: service.submit(1).outcome == "duplicate", "the service recovers")
