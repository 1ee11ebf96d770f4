"""Each order is created once and stock is never oversold, despite races, pauses and crashes."""

import concurrent.futures
import contextlib
import http.client
import itertools
import os
import re
import subprocess
import threading
from collections import Counter

import pytest

from cases import HANG_TIMEOUT_S, SOURCE, await_true, run_captured
from orders_harness import PROGRAM, read_reply


def submit_at_once(instances, orders, **fields):
    sent = [one.send(order, **fields) for order, one in zip(orders, itertools.cycle(instances))]
    return [read_reply(connection) for connection in sent]


def check_duplicates(instances, count):
    replies = submit_at_once(instances, ["订单/1"] * count)
    assert Counter(reply.outcome for reply in replies) == {"created": 1, "duplicate": count - 1}
    assert len({reply.json["token"] for reply in replies}) == 1
    assert instances[0].stock() == 99
    sections = sorted((reply.json["section"] for reply in replies), key=lambda s: s["enterUs"])
    for first, second in itertools.pairwise(sections):
        assert first["leaveUs"] <= second["enterUs"] and first["token"] < second["token"]
    assert sum(one.metric("pawl_client_reentries_total") for one in instances) >= count


def test_duplicates_create_one_order(db, start):
    check_duplicates([start(db, "--wait-ms=20000") for _ in range(3)], 200)


@pytest.mark.slow
def test_only_the_url_depends_on_the_store(store, start):
    instances = [start("--url", store.url, "--wait-ms=20000", "--work-ms=2") for _ in range(2)]
    await_true(lambda: instances[0].get("/readyz").status == 200, "the instance is ready")
    check_duplicates(instances, 20)


def test_flash_sale_does_not_oversell(db, start):
    settings = db, "--stock=hot=5", "--db-busy-ms=20000", "--wait-ms=20000"
    for options in ([], ["--no-lock"]):
        instances = [start(*settings, *options) for _ in range(2)]
        replies = submit_at_once(instances, [f"{options}{i // 2}" for i in range(200)], sku="hot")
        assert Counter(reply.outcome for reply in replies) == {
            "created": 5,
            "duplicate": 5,
            "409 out_of_stock": 190,
        }
        assert instances[0].stock("hot") == 0


def test_paused_writer_is_rejected(db, start):
    successor = start(db, "--wait-ms=20000")
    for order, expected in enumerate(["503 lock_lost", "503 stale_token"]):
        paused = start(db, "--lease-ms=1000", "--work-ms=2000", f"--ignore-loss={order}")
        pending = paused.hold(order)
        paused.pause()
        assert successor.submit(order).outcome == "created"
        paused.resume()
        assert read_reply(pending).outcome == expected
    assert successor.stock() == 98


@pytest.mark.slow
def test_database_that_stores_the_locks_checks_them_itself(postgres, start):
    settings = f"--db={postgres.url}", f"--url={postgres.url}?command_timeout=2s"
    successor = start(*settings, "--wait-ms=20000")
    paused = start(*settings, "--lease-ms=1000", "--work-ms=2000", "--ignore-loss=1")
    pending = paused.hold(1)
    paused.pause()
    assert successor.submit(1).outcome == "created"
    paused.resume()
    assert read_reply(pending).outcome == "503 stale_token"
    assert (successor.stock(), postgres.sql("SELECT count(*) FROM pawl_fence")) == (99, "0")


@pytest.mark.slow
def test_database_user_that_may_not_check_locks_uses_the_fencing_table(postgres, start):
    postgres.sql(f"CREATE USER shop PASSWORD '{postgres.password}'")
    postgres.sql("GRANT CREATE ON SCHEMA public TO shop")
    location = postgres.url.rpartition("@")[2]
    settings = f"--db=postgresql://shop@{location}", f"--url=postgresql://pawl@{location}"
    service = start(*settings, env={"PGPASSWORD": postgres.password})
    assert service.submit(1).outcome == "created"
    assert postgres.sql("SELECT count(*) FROM pawl_fence") == "1"


def check_orders_survive(instances, faults):
    """Inject the faults while customers retry their orders. Two customers send each order."""
    acknowledged, stop = [], threading.Event()
    before = instances[0].stock()

    def try_submit(instance, order):
        with contextlib.suppress(OSError, http.client.HTTPException):
            reply = instance.submit(order)
            assert reply.status == 200 or reply.headers["Retry-After"]
            return reply.status == 200 and reply.json
        return None

    def customer(number):
        for order in itertools.count(number // 2, 3):
            if stop.is_set():
                return
            acknowledged.append(
                await_true(lambda: try_submit(instances[number % 2], order), "the order succeeds")
            )

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        customers = pool.map(customer, range(6))
        try:
            for fault in faults:
                target = len(acknowledged) + 20
                await_true(lambda: len(acknowledged) >= target, "orders are accepted")
                fault()
        finally:
            stop.set()
        list(customers)
    created = [reply["orderId"] for reply in acknowledged if not reply["duplicate"]]
    assert len(created) == len(set(created))
    orders = {(reply["orderId"], reply["token"]) for reply in acknowledged}
    for order, token in orders:
        assert instances[0].get(f"/api/order/{order}").json["token"] == token
    assert before - instances[0].stock() == len(orders)


def test_instances_killed_at_any_moment(db, start):
    start(db, "--stock=default=1000000").end()
    instances = [start(db, "--lease-ms=500") for _ in range(2)]
    check_orders_survive(instances, [one.restart for one in instances] * 3)


@pytest.mark.slow
def test_database_crashes_and_restarts(postgres, start):
    instances = [start("--db", postgres.url, "--stock=default=1000000") for _ in range(2)]

    def crash_and_recover():
        postgres.crash()
        assert instances[0].get("/readyz").outcome == "503 database_unavailable"
        postgres.members[0].start()

    check_orders_survive(instances, [crash_and_recover] * 3)


@pytest.mark.parametrize(
    "options, verdict", [([], "VERIFIED"), (["--unsafe", "--work-ms", "1000"], "OVERSOLD")]
)
def test_verify_script(options, verdict):
    assert verdict in subprocess.check_output(
        [f"{SOURCE}/examples/orders/verify.sh", *options],
        text=True,
        env={**os.environ, "PAWL_ORDERS": PROGRAM},
    )


def test_verify_script_says_how_to_restock(start, tmp_path):
    def verify(instance):
        options = ["--port", str(instance.port), "--logs", tmp_path, "--requests", "2"]
        return run_captured([f"{SOURCE}/examples/orders/verify.sh", *options], HANG_TIMEOUT_S)

    sold_out = verify(start("--stock=default=0"))
    assert sold_out.returncode == 2, sold_out
    name, value = re.search(r"(\w+)=(\S+) ./dev run", sold_out.stderr).groups()
    assert "VERIFIED" in verify(start(env={name: value})).stdout
