"""The routes under /demo/: who may use them, what the lock changes, and what they leave alone."""

import contextlib
import json
import re
import sqlite3
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cases import SOURCE
from orders_harness import Instance, Reply

Start = Callable[..., Instance]


def new_sale(service: Instance, stock: int) -> str:
    return service.request("POST", "/demo/sale", json.dumps({"stock": stock})).json["sku"]


def buy(service: Instance, sku: str, order: object, query: str) -> Reply:
    body = json.dumps({"orderId": str(order), "userId": "u001", "sku": sku})
    return service.request("POST", f"/demo/buy?{query}", body)


def test_deployed_service_refuses_every_demo_route(start: Start) -> None:
    demo, deployed = start("--demo"), start()
    sku = new_sale(demo, 5)
    assert (demo.get("/mode").json, deployed.get("/mode").json) == ({"demo": True}, {"demo": False})
    for reply in [
        deployed.request("POST", "/demo/sale", '{"stock":1}'),
        deployed.request("POST", "/DEMO/Sale/", '{"stock":1}'),
        deployed.get(f"/demo/sale/{sku}"),
        *(buy(deployed, sku, 1, f"lock={lock}") for lock in ("none", "order", "stock")),
    ]:
        assert reply.outcome == "403 demo_disabled"
    assert demo.get(f"/demo/sale/{sku}").json == {"sku": sku, "stock": 5, "sold": 0, "left": 5}


@pytest.mark.parametrize("name", ["Dockerfile", "compose.yaml", "examples/nginx/README.md"])
def test_shipped_deployments_leave_the_mode_off(name: str) -> None:
    assert not re.search("--demo|PAWL_ORDERS_DEMO", Path(SOURCE, name).read_text("utf-8"))


@pytest.mark.parametrize(
    ("lock", "orders", "expected"),
    [
        ("stock", range(12), {"created": 3, "409 out_of_stock": 9}),
        ("order", [1] * 12, {"created": 1, "duplicate": 11}),
    ],
    ids=["stock", "order"],
)
def test_lock_alone_keeps_a_sale_correct(
    start: Start, db: str, lock: str, orders: list[int], expected: dict[str, int]
) -> None:
    services = [start("--demo", db, "--wait-ms=15000", "--db-busy-ms=15000") for _ in range(2)]
    sku = new_sale(services[0], 3)

    def outcome(number: int) -> str:
        return buy(services[number % 2], sku, orders[number], f"lock={lock}&workMs=50").outcome

    with ThreadPoolExecutor(len(orders)) as pool:
        assert Counter(pool.map(outcome, range(len(orders)))) == expected
    totals = services[1].get(f"/demo/sale/{sku}").json
    assert (totals["sold"], totals["left"]) == (expected["created"], 3 - expected["created"])


def test_sale_leaves_real_orders_and_stock_alone(start: Start, tmp_path: Path) -> None:
    def dump() -> set[str]:
        with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as db:
            return {line for line in db.iterdump() if '"probes"' not in line}

    deployed = start()
    assert deployed.submit(1).outcome == "created"
    before = dump()
    assert not [line for line in before if "demo_" in line]

    demo = start("--demo")
    sku = new_sale(demo, 5)
    for order, lock in enumerate(["none", "order", "stock"], 1):
        assert buy(demo, sku, order, f"lock={lock}").outcome == "created"
        assert buy(demo, "default", order, f"lock={lock}").outcome == "409 sku_unknown"
    assert demo.submit(2, sku=sku).outcome == "409 sku_unknown"
    assert {line for line in dump() if "demo_" not in line} == before


def test_bad_demo_request_names_its_field(start: Start) -> None:
    service = start("--demo")
    for stock in [None, -1, 1000001, 1.5, "1", []]:
        reply = service.request("POST", "/demo/sale", json.dumps({"stock": stock}))
        assert (reply.outcome, reply.json["field"]) == ("400 bad_field", "stock"), stock
    assert service.request("POST", "/demo/sale", "{").outcome == "400 bad_json"
    assert service.request("POST", "/demo/sale", '{"stock":1}', {}).status == 415
    assert service.get("/demo/sale/none").outcome == "404 sku_not_found"
    sku = new_sale(service, 1)
    for query, field in [("", "lock"), ("lock=off", "lock"), ("lock=none&workMs=1001", "workMs")]:
        reply = buy(service, sku, 1, query)
        assert (reply.outcome, reply.json["field"]) == ("400 bad_field", field), query
    assert service.get(f"/demo/sale/{sku}").json["sold"] == 0
