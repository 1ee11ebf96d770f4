"""Test of examples/nginx: one address in front of two order services, of which one is killed."""

import concurrent.futures
import contextlib
import json
import os
import sqlite3
from pathlib import Path

import pytest

from commands import SOURCE, fetch, write
from orders_harness import Instance
from stores.base import Member, find_program, free_port, is_listening


@pytest.fixture
def services(redis, tmp_path):
    with Instance(tmp_path, redis.url, "a") as first, Instance(tmp_path, redis.url, "b") as second:
        yield first, second


@pytest.fixture
def port(services, tmp_path):
    """The port of nginx."""
    front = free_port()
    text = Path(SOURCE, "examples/nginx/nginx.conf").read_text("utf-8")
    for sample, here in ((5001, services[0].port), (5002, services[1].port), (8080, front)):
        assert f"127.0.0.1:{sample}" in text, sample
        text = text.replace(f"127.0.0.1:{sample}", f"127.0.0.1:{here}")
    # A single process that keeps its user needs no privileges.
    directives = "daemon off; master_process off;" + ("user root;" if os.getuid() == 0 else "")
    with Member(
        [
            find_program("nginx"),
            "-p",
            tmp_path,
            "-c",
            write(tmp_path, "nginx.conf", text),
            "-g",
            directives,
        ],
        tmp_path / "nginx.log",
        lambda: is_listening(front),
    ):
        yield front


def test_duplicates_create_one_order_and_nginx_fails_over(port, services):
    order = {"orderId": "1001", "userId": "u001"}
    with concurrent.futures.ThreadPoolExecutor(10) as pool:
        answers = list(pool.map(lambda _: fetch(port, "/api/order/submit", order), range(10)))
    assert [status for status, _ in answers] == [200] * 10, answers
    first = [text for _, text in answers if not json.loads(text).get("duplicate")]
    assert len(first) == 1, answers
    for path in ("/metrics", "/readyz", "/healthz", "/", "/api/../readyz"):
        assert fetch(port, path)[0] == 404, path
    services[0].kill()
    for number in range(6):
        body = {"orderId": f"later-{number}", "userId": "u001"}
        status, text = fetch(port, "/api/order/submit", body)
        assert status == 200, (status, text)


def test_rejected_order_does_not_mark_the_service_down(port, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as db, db:
        db.execute("INSERT INTO pawl_fence VALUES ('order:stale', 1 << 52, 'somebody')")
    for number in range(4):
        for name, expected in (("stale", 503), (f"good-{number}", 200)):
            body = {"orderId": name, "userId": "u001"}
            status, text = fetch(port, "/api/order/submit", body)
            assert status == expected, (name, status, text)


def test_oversized_body_is_rejected_by_the_service(port):
    status, text = fetch(port, "/api/order/submit", {"orderId": "1" * 70000})
    assert status == 413 and "body_too_large" in text, (status, text)
