"""Both servers follow a store that stalls, hangs or restarts, and spare one that is large."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest
from dashboard_servers import Dashboard, EmbeddedDashboard, SlowScans, job, until

from pawl_cli import pawl
from stores.base import Store
from stores.redis import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("server", [Dashboard, EmbeddedDashboard])]

# Longer than the store's timeouts on a busy machine, and far shorter than the caches' lifetimes.
SOON_S = 20


def await_status(board: Dashboard, status: int) -> str:
    body = until(lambda: (r := board.get("/api/locks"))[0] == status and r[1], SOON_S)
    if type(board) is Dashboard:
        up = f"\npawl_store_up {int(status == 200)}\n"
        until(lambda: up in board.get("/metrics")[1], SOON_S)
    return str(body)


def await_short_pause(board: Dashboard) -> None:
    """A slow first scan causes a long pause, and each later pause may be twice as long."""
    until(lambda: (page := board.api("locks"))["age_ms"] + page["next_scan_ms"] <= 1500)


def failed_checks(board: Dashboard) -> set[str]:
    return {each["id"] for each in board.api("doctor")["findings"] if each["severity"] == "fail"}


def test_stalls_between_scans_do_not_lengthen_the_pause(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    with server(tmp_path, redis.url) as board:
        await_short_pause(board)
        for _ in range(2):
            redis("CLIENT", "PAUSE", 2000, "ALL")
            started = time.monotonic()
            until(lambda at=started: board.api("locks") and time.monotonic() > at + 2)
        with job(redis.url, "hot", "job"):
            until(lambda: board.api("locks")["locks"], SOON_S)


def test_stalls_during_scans_do_not_freeze_the_list(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    pawl(redis, "acquire", "--lease=10m", "first", code=0)  # an empty list takes a second scan
    with SlowScans(redis.socket) as proxy, server(tmp_path, proxy.url) as board:
        await_short_pause(board)
        proxy.delay_s, before = 1.5, proxy.n_scans
        until(lambda: board.api("locks") and proxy.n_scans >= before + 2)
        proxy.delay_s = 0
        with job(redis.url, "hot", "job"):
            until(lambda: board.api("locks")["matched"] == 2, SOON_S)


def test_large_store_is_scanned_rarely_but_its_outage_shows(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    pawl(redis, "acquire", "--lease=10m", "k", code=0)
    with SlowScans(redis.socket) as proxy, server(tmp_path, proxy.url) as board:
        proxy.delay_s = 1
        page, n_scans = board.api("locks"), proxy.n_scans
        assert page["age_ms"] >= 1000 and page["next_scan_ms"] > 10000
        until(lambda: board.api("locks")["age_ms"] > page["age_ms"] + 2500)
        assert proxy.n_scans == n_scans
        redis.kill()
        await_status(board, 503)
        assert proxy.n_scans == n_scans
        proxy.delay_s = 0
        redis.start()
        assert json.loads(await_status(board, 200))["locks"] == []


@pytest.mark.parametrize("store", ["redis", "postgresql"], indirect=True)
def test_hung_store_is_an_outage_and_only_that_reruns_the_checks(
    server: type, store: Store, tmp_path: Path
) -> None:
    url = f"{store.url}{'&' if '?' in store.url else '?'}command_timeout=1s"
    pawl(store.url, "acquire", "--prefix=shop:", "--lease=20s", "k", code=0)
    with server(tmp_path, url, prefix="shop:") as board:
        until(lambda: board.api("locks") and board.api("doctor")["age_ms"] > 2500, SOON_S)
        store.members[0].pause()
        paused_at = time.monotonic()
        problem = json.loads(await_status(board, 503))
        assert (problem["code"], problem["prefix"]) == ("PAWL_ECONNECT", "shop:")
        assert "executed" not in str(problem)
        if store.url.startswith("redis"):  # wait for the failure of a new connection
            detail = until(
                lambda: "connected, but" in (text := board.get("/api/locks")[1]) and text
            )
            assert "TLS" not in detail
        store.members[0].resume()
        await_status(board, 200)
        until(lambda: board.api("doctor")["age_ms"] < (time.monotonic() - paused_at) * 1000, SOON_S)


def test_restart_that_no_request_has_seen_reruns_the_checks(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    with server(tmp_path, redis.unprotected_url) as board:
        before = failed_checks(board)
        redis.argv += ["--min-replicas-to-write", "1"]
        redis.restart()
        until(lambda: board.api("locks") and failed_checks(board) - before, SOON_S)
