"""pawl-dashboard and MapPawlDashboard on real stores: the API, access control, and the page in Chromium."""

import contextlib
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

import pytest
from dashboard_servers import PROGRAM, Dashboard, EmbeddedDashboard, job, on_both_servers, until

import sharding_proxy
import stores
from browser import chromium
from cases import await_true
from pawl_cli import environment, pawl
from redis_format import shift_grant_time, write_lock_of_newer_format
from stores.base import free_port
from stores.redis import acl_words

TOKEN = "0123456789abcdef"
HOSTILE = "<img src=x onerror=alert(1)>\"'&#%s+订单"


def add_foreign_locks(redis, count):
    redis(
        "EVAL",
        """for i = 1, ARGV[1] do
        local name = string.format('bulk:%05d', i)
        redis.call('HSET', name, '8743c9c0-0795-4907-87fd-6c719a6b4586:1', 1)
        redis.call('EXPIRE', name, 600) end""",
        0,
        count,
    )


@pytest.mark.slow
def test_lists_and_diagnoses_every_store(store, tmp_path):
    with Dashboard(tmp_path, store.url) as board, job(store.url, "job", "first"):
        [lock] = until(lambda: board.api("locks")["locks"])
        [holder] = lock["holders"]
        assert (lock["name"], holder["count"], holder["state"]) == ("job", 1, "healthy")
        assert holder["owner"].endswith(":first") and holder["remaining_ms"] > 0
        assert board.api("doctor")["findings"]


def test_json_names_are_those_of_the_command(redis, tmp_path):
    with Dashboard(tmp_path, redis.url) as board, job(redis.url, "job", "first"):
        [lock] = until(lambda: board.api("locks")["locks"])
        shown = json.loads(pawl(redis, "show", "--json", "job").out)
        assert lock.keys() <= shown.keys()
        assert lock["holders"][0].keys() - {*shown["holders"][0], "long_hold"} == {
            "break_command",
            "break_now_command",
        }
        findings = json.loads(pawl(redis, "doctor", "--json").out)["findings"]
        assert board.api("doctor")["findings"][0].keys() - set().union(*findings) == {
            "format",
            "args",
        }


def test_modes_queue_and_metrics(redis, tmp_path):
    with job(redis.url, b"cron\xff\n", "done", "--min-hold=2m") as process:
        process.communicate()
    with Dashboard(tmp_path, redis.url) as board, contextlib.ExitStack() as jobs:
        for arguments in (
            ("doc", "r1", "--shared"),
            ("doc", "r2", "--shared"),
            ("pool", "permit", "--limit=3"),
        ):
            jobs.enter_context(job(redis.url, *arguments)).stdout.readline()
        jobs.enter_context(job(redis.url, "doc", "writer"))
        until(lambda: board.api("locks?contended=1")["matched"] == 1)
        doc, pool, cron = board.api("locks")["locks"]
        assert (cron["name"], cron["holders"][0]["state"]) == (r"cron\xff\n", "min-hold")
        assert (doc["mode"], len(doc["holders"])) == ("shared", 2)
        assert [(w["owner"][33:], w["mode"]) for w in doc["waiters"]] == [("writer", "exclusive")]
        assert (pool["mode"], pool["limit"]) == ("semaphore", 3)
        assert board.api("locks?q=PERMIT")["matched"] == 1
        assert {
            "pawl_store_up 1",
            "pawl_store_locks 3",
            "pawl_store_holders 3",
            "pawl_store_waiters 1",
        } <= set(board.get("/metrics")[1].splitlines())


@on_both_servers
def test_waiters_come_first_and_leaders_and_minimum_holds_last(redis, tmp_path, server):
    with job(redis.url, "finished", "job", "--min-hold=10m") as process:
        process.communicate()
    with server(tmp_path, redis.url) as board, contextlib.ExitStack() as jobs:
        leader = ("relay", "leader", "--max-hold=none")
        for arguments in (leader, ("quiet", "order"), ("contended", "order")):
            jobs.enter_context(job(redis.url, *arguments)).stdout.readline()
        jobs.enter_context(job(redis.url, *leader))
        jobs.enter_context(job(redis.url, "contended", "order"))
        until(lambda: board.api("locks")["totals"]["waiters"] == 2)
        page = board.api("locks")
        names = [lock["name"] for lock in page["locks"]]
        assert names[:3] == ["contended", "quiet", "relay"]
        assert names[3:] == ["finished"]
        assert (page["totals"]["holders"], page["totals"]["longest_hold_name"]) == (3, "quiet")
        assert "relay" not in str(board.api("doctor"))
        assert "no maximum hold time" not in pawl(redis, "doctor", "relay").out


def test_stuck_holders_come_first_with_the_verdicts_of_ls(redis, tmp_path):
    def states(locks):
        return [(lock["name"], lock["state"]) for lock in locks]

    with Dashboard(tmp_path, redis.url) as board, contextlib.ExitStack() as jobs:
        for name in ("old", "new", "frozen", "killed's"):
            jobs.enter_context(job(redis.url, name, "job")).stdout.readline()
        holders = {lock["name"]: lock for lock in json.loads(pawl(redis, "ls", "--json").out)}
        os.kill(holders["killed's"]["pid"], signal.SIGKILL)
        os.kill(holders["frozen"]["pid"], signal.SIGSTOP)
        jobs.callback(os.kill, holders["frozen"]["pid"], signal.SIGKILL)
        shift_grant_time(redis, "frozen", -15000)
        redis("PEXPIRE", "frozen", 15000)
        wanted = [("killed's", "dead"), ("frozen", "late"), ("old", "healthy"), ("new", "healthy")]
        until(lambda: states(board.api("locks")["locks"]) == wanted)
        listed = json.loads(pawl(redis, "ls", "--json").out)
        assert {lock["name"]: lock["state"] for lock in listed} == dict(wanted)
        page = board.api("locks")
        assert page["totals"]["longest_hold_name"] == "frozen"
        offers_now = [bool(lock["holders"][0]["break_now_command"]) for lock in page["locks"]]
        assert offers_now == [True, True, False, False]
        command = shlex.split(page["locks"][0]["holders"][0]["break_command"])
        pawl(None, *command[1:], "--yes", code=0)
        until(lambda: ("killed's", "revoked") in states(board.api("locks")["locks"]))


def test_uses_the_config_file_of_the_command(redis, tmp_path):
    config = tmp_path / "pawl.conf"
    config.write_text(f"url = {redis.url}\nprefix = shop:\naudit = /dev/null\njson = no\n")
    pawl(None, "acquire", "--lease", "30s", "--config", config, "k", code=0)
    with Dashboard(tmp_path, None, config=config) as board:
        assert [lock["name"] for lock in board.api("locks")["locks"]] == ["k"]


def test_has_no_default_store():
    done = subprocess.run([PROGRAM], env=environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 2 and "no store is configured" in done.stderr


def test_idle_connections_keep_nobody_out(redis, tmp_path):
    with Dashboard(tmp_path, redis.url) as board, contextlib.ExitStack() as idle:
        for i in range(600):
            connection = idle.enter_context(socket.create_connection(("127.0.0.1", board.port)))
            connection.sendall(b"GET / HTTP/1.1\r\n"[: i % 17])
        assert board.get("/api/locks")[0] == 200


def test_viewers_share_one_scan_of_10000_locks(redis, tmp_path):
    add_foreign_locks(redis, 10000)
    with Dashboard(tmp_path, redis.url, interval="1h") as board:
        page = board.api("locks?offset=9997&limit=2")
        assert page["matched"] == 10000
        assert [lock["name"] for lock in page["locks"]] == ["bulk:09998", "bulk:09999"]
        board.api("doctor")
        redis("CONFIG", "RESETSTAT")
        paths = ["/metrics", "/api/doctor", "/api/locks?q=7", "/api/locks?name=bulk:00001"] * 20
        with ThreadPoolExecutor(20) as pool:
            assert {status for status, _ in pool.map(board.get, paths)} == {200}
        assert not re.search("cmdstat_(scan|eval|info)", str(redis("INFO", "all")))


def test_check_that_fails_on_several_servers_is_one_series(tmp_path):
    with sharding_proxy.Redis() as store, Dashboard(tmp_path, store.proxy.url) as board:
        for shard in store.proxy.shards:
            shard("CONFIG", "SET", "appendonly", "no")
        failed = [f["id"] for f in board.api("doctor")["findings"] if f["severity"] == "fail"]
        assert failed.count("aof") > 1
        exported = re.findall(r'check_failed\{check="(.*)"\} 1', board.get("/metrics")[1])
        assert sorted(exported) == sorted(set(failed))


@pytest.mark.slow
def test_scrape_does_not_wait_for_slow_checks(tmp_path):
    with stores.create("redlock") as store:
        store.members[-1].pause()
        with Dashboard(tmp_path, store.url) as board:
            first = board.get("/metrics")[1]
            assert "pawl_store_up 1" in first and "check_failed" not in first
            await_true(lambda: "check_failed" in board.get("/metrics")[1], "the checks", 120)


def test_locks_of_an_unknown_format_are_counted(redis, tmp_path):
    write_lock_of_newer_format(redis, "newer")
    with Dashboard(tmp_path, redis.url) as board:
        assert board.api("locks")["n_unreadable"] == 1
        assert "\npawl_store_unreadable_locks 1\n" in board.get("/metrics")[1]


@on_both_servers
def test_list_says_that_a_proxy_may_hide_shards(tmp_path, server):
    with sharding_proxy.Redis() as store:
        for shard in store.proxy.shards:
            shard("ACL", "SETUSER", "default", "-info")
        with server(tmp_path, store.proxy.url) as board:
            page = board.api("locks")
    assert page["truncated"] and page["may_miss_shards"]


def test_outage_is_an_error_without_the_password(tmp_path):
    with Dashboard(tmp_path, f"redis://:hunter2@127.0.0.1:{free_port()}") as board:
        status, body = board.get("/api/locks")
        assert (status, json.loads(body)["code"]) == (503, "PAWL_ECONNECT")
        metrics = board.get("/metrics")[1]
        assert "\npawl_store_up 0\n" in metrics and "pawl_store_locks" not in metrics
        arguments = Path(f"/proc/{board.pid}/cmdline").read_text()
        assert "hunter2" not in body + arguments + board.log.read_text()


def test_rejects_other_hosts_methods_and_bad_parameters(redis, tmp_path):
    with Dashboard(tmp_path, redis.url) as board:
        for host in ("evil.example", "localhost.evil.example", "127.0.0.1.evil.example:80"):
            assert board.get("/api/locks", Host=host)[0] == 403
        for host in ("localhost:9", "[::1]:9"):
            assert board.get("/api/locks", Host=host)[0] == 200
        assert board.get("/api/locks", "DELETE")[0] == 405
        for query in ("limit=-1", "limit=10001", "offset=%ff"):
            assert board.get(f"/api/locks?{query}")[0] == 400


def test_token_protects_all_data(redis, tmp_path):
    (tmp_path / "token").write_text(TOKEN + "\n")
    (tmp_path / "config").write_text(f"token-file = {tmp_path}/token\n")
    with Dashboard(tmp_path, redis.url, "--config", tmp_path / "config") as board:
        for path in ("/api/locks", "/api/doctor", "/metrics"):
            assert board.get(path)[0] == 401
            for wrong in (TOKEN[:-1], TOKEN + "0", TOKEN[:-1] + "0"):
                assert board.get(path, Authorization=f"Bearer {wrong}")[0] == 401
            assert board.get(path, Authorization=f"Bearer {TOKEN}", Host="a.example")[0] == 200


@pytest.mark.parametrize(
    "option, message",
    [
        ("--bind=0.0.0.0", "requires --token-file"),
        ("--bind=::", "requires --token-file"),
        ("--token-file=/dev/null", "16 to 256"),
        ("--port=65536", "0 to 65535"),
        ("--interval=1", "100ms"),
        ("--url", "needs a value"),
        ("--token=x", "--token-file"),
    ],
)
def test_invalid_setting(option, message):
    done = subprocess.run(
        [PROGRAM, option],
        env=environment("redis://127.0.0.1:1"),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 2 and message in done.stderr


def stable(value, key=""):
    """A reply without what differs between two scans, or between the two servers by design."""
    if isinstance(value, dict):
        return {
            name: stable(item, name) for name, item in value.items() if not name.endswith("_code")
        }
    if isinstance(value, list):
        return list(map(stable, value))
    if key.endswith("_command"):
        return re.sub(r"^\S*/bin/pawl ", "pawl ", value)
    return type(value) if key.endswith("_ms") and key != "lease_ms" else value


@pytest.mark.slow
def test_both_servers_send_the_same_data(redis, tmp_path):
    def checks(board):
        return {(f["id"], *sorted(f)) for f in board.api("doctor")["findings"]}

    with job(redis.url, "cron", "done", "--min-hold=5m") as process:
        process.communicate()
    add_foreign_locks(redis, 2)
    write_lock_of_newer_format(redis, "newer")
    with contextlib.ExitStack() as running:
        native = running.enter_context(Dashboard(tmp_path, redis.url))
        embedded = running.enter_context(EmbeddedDashboard(tmp_path, redis.url))
        for arguments in (("doc", "reader", "--shared"), ("pool", "permit", "--limit=3")):
            running.enter_context(job(redis.url, *arguments)).stdout.readline()
        running.enter_context(job(redis.url, "doc", "writer"))
        until(lambda: native.api("locks?contended=1")["matched"] == 1)
        for query in ("", "contended=1", "q=PERMIT", "name=doc", "offset=1&limit=2"):
            assert stable(embedded.api(f"locks?{query}")) == stable(native.api(f"locks?{query}"))
        invalid = ("limit=-1", "limit=%2B1", "limit=%201", "offset=1000000001", "contended=2")
        for path in ("/zh_CN.json", *(f"/api/locks?{query}" for query in invalid)):
            assert json.loads(embedded.get(path)[1]) == json.loads(native.get(path)[1])
        assert checks(embedded) == checks(native)


@pytest.mark.slow
def test_both_servers_escape_sort_and_find_names_alike(redis, tmp_path):
    ranges = (1, 0xD800), (0xE000, 0x10000), (0x1B000, 0x1E000), (0xDFF00, 0xE1100)
    characters = "".join(chr(point) for span in ranges for point in range(*span))
    names = [characters[at : at + 100].encode() for at in range(0, len(characters), 100)]
    shown = {
        b"DOMAIN\\user": r"DOMAIN\\user",
        b"cut\xe8\xae": r"cut\xe8\xae",
        b"cut\xff\xed\xa0\x80": r"cut\xff\xed\xa0\x80",
        b"nul\0l": r"nul\x00l",
        b"=-'\t\n": r"=-'\t\n",
        b"=a": "=a",
        "soft\u00ad\u2060".encode(): r"soft\xc2\xad\xe2\x81\xa0",
        "tag\U000e0041".encode(): r"tag\xf3\xa0\x81\x81",
        "Ärger ❤\ufe0f".encode(): "Ärger ❤\ufe0f",
    }
    with redis.client() as client:
        for name in (
            *names,
            *shown,
        ):  # another library's locks have no age, so only names sort them
            client.command("HSET", name, "8743c9c0-0795-4907-87fd-6c719a6b4586:1", 1)
            client.command("EXPIRE", name, 600)
    with (
        Dashboard(tmp_path, redis.url) as native,
        EmbeddedDashboard(tmp_path, redis.url) as embedded,
    ):

        def locks(**query):
            path = f"locks?limit=10000&{urlencode(query)}"
            reply = stable(native.api(path))
            assert stable(embedded.api(path)) == reply
            return reply["locks"]

        assert len(locks()) == len(names) + len(shown)
        for name, text in shown.items():
            [lock] = locks(name=text)
            assert bool(lock["holders"][0]["break_command"]) == (b"\0" not in name)
        for search in ("n\\u", "n\\\\u", "äRGER", "soft\u00ad", r"\XFF\xed", "'\t"):
            assert len(locks(q=search)) == 1, search


@pytest.mark.slow
@pytest.mark.parametrize(
    "address", ["file://{folder}/missing", "{redis}?password=wrong", "{closed}"]
)
def test_both_servers_report_the_same_error(redis, tmp_path, address):
    redis("CONFIG", "SET", "requirepass", "right")
    url = address.format(
        folder=tmp_path, redis=redis.url, closed=f"redis://127.0.0.1:{free_port()}"
    )
    with Dashboard(tmp_path, url) as native, EmbeddedDashboard(tmp_path, url) as embedded:
        first, second = (json.loads(board.get("/api/locks")[1]) for board in (native, embedded))
        assert first.keys() == second.keys() and first["status"] == 503
        assert all(first[key] == second[key] for key in first.keys() - {"detail"})


def test_missing_folder_raises_no_alert(tmp_path):
    with Dashboard(tmp_path, f"file://{tmp_path}/missing") as board:
        assert board.get("/api/locks")[0] == 503
        assert "\npawl_store_up 1\n" in board.get("/metrics")[1]


@pytest.mark.slow
def test_empty_list_says_whether_pawl_has_used_the_store(store, tmp_path):
    def traces(prefix, pattern="*"):
        with Dashboard(tmp_path, store.url, prefix=prefix, pattern=pattern) as board:
            return board.api("locks")["traces"]

    if store.url.startswith("postgresql"):
        assert traces("") == "none"
    pawl(store, "run", "--prefix", "shop:", "k", "--", "true", code=0)
    if store.url.startswith("red"):
        expected = ["found", "found", "found", "none"]
    elif store.url.startswith(("file", "postgresql")):
        expected = ["found", "unknown", "unknown", "unknown"]
    else:
        expected = ["unknown"] * 4
    assert [traces(""), traces("shop:"), traces("shop:", "k"), traces("s*:")] == expected


def test_search_for_traces_that_stops_early_proves_nothing(redis, tmp_path):
    redis("EVAL", "for i = 1, 5000 do redis.call('SET', i, i) end", 0)
    with Dashboard(tmp_path, redis.url, "--max-keys=1000", prefix="shop:") as board:
        assert board.api("locks")["traces"] == "unknown"


def test_one_lock_can_be_watched_without_permission_to_scan(redis, tmp_path):
    redis("ACL", "SETUSER", "default", "-scan")
    with Dashboard(tmp_path, redis.url, pattern="k") as board:
        status, body = board.get("/api/locks")
        assert (status, json.loads(body)["traces"]) == (200, "unknown")


@pytest.mark.slow
def test_embedded_dashboard_shares_its_scans_writes_nothing_and_hides_the_password(redis, tmp_path):
    redis("ACL", "SETUSER", "viewer", "on", ">hunter2", *acl_words("~*", "&*"), "+@all")
    url = redis.url.replace("://", "://viewer:hunter2@")
    add_foreign_locks(redis, 1)  # an empty list takes a second scan
    redis("SAVE")  # sets the count of changes to 0
    with EmbeddedDashboard(tmp_path, url) as board, ThreadPoolExecutor(20) as pool:
        started = time.monotonic()
        replies = list(pool.map(board.api, ["locks", "doctor"] * 100))
        info = str(redis("INFO", "all"))
        assert (
            int(re.search(r"cmdstat_scan:calls=(\d+)", info)[1]) <= 3 + time.monotonic() - started
        )
        assert "rdb_changes_since_last_save:0" in info
        redis.kill()
        failure = until(lambda: (reply := board.get("/api/locks"))[0] == 503 and reply)
        assert "hunter2" not in f"{replies}{failure}{board.log.read_text()}"


@pytest.mark.slow
@pytest.mark.parametrize("server", [Dashboard, EmbeddedDashboard])
def test_page(redis, tmp_path, server):
    (tmp_path / "token").write_text(TOKEN)
    token_options = ["--token-file", tmp_path / "token"] if server is Dashboard else []
    with server(tmp_path, redis.unprotected_url, *token_options) as board, chromium() as driver:

        def find(selector):
            return driver.find_element("css selector", selector)

        def shows(selector, text):
            until(lambda: text in find(selector).text)

        driver.get(f"http://127.0.0.1:{board.port}{board.base}")
        if token_options:
            shows("#login", "Access token")
            find("#token").send_keys(TOKEN + "\n")
        shows("#locks", "No locks")
        with job(redis.url, HOSTILE, "<img src=holder>"):
            shows("#locks", HOSTILE)
            with job(redis.url, HOSTILE, "<img src=waiter>"):
                find("#locks a").click()
                for text in (
                    HOSTILE,
                    "<img src=holder>",
                    "<img src=waiter>",
                    "healthy",
                    "pawl break --token",
                ):
                    shows("#detail", text)
                assert ("ForceReleaseAsync(" in find("#detail").text) == (not token_options)
                assert not driver.find_elements("tag name", "img")
        write_lock_of_newer_format(redis, "newer")
        shows("#unreadable", "not listed")
        add_foreign_locks(redis, 60)
        shows("#locks", "bulk:00020")
        find("#next").click()
        shows("#locks", "bulk:00040")
        find("#search").send_keys("k:00007")
        shows("#range", "1–1 of 1")
        shows("#doctor", "AOF is disabled")
        driver.get(find("#language").get_attribute("href"))
        shows("#locks", "剩余租约")
        shows("#doctor", "AOF")
        assert "AOF is disabled" not in find("#doctor").text
        redis.kill()
        shows("#problem", "无法读取存储")
        assert "stale" in find("#main").get_attribute("class")
        redis.start()
        shows("#locks", "未发现锁")


@pytest.mark.slow
@pytest.mark.parametrize("server", [Dashboard, EmbeddedDashboard])
def test_health_panel_follows_the_store(redis, tmp_path, server):
    # A busy machine must not cause a warning about the slow log.
    for setting in ("appendonly yes", "appendfsync always", "slowlog-log-slower-than -1"):
        redis("CONFIG", "SET", *setting.split())
    (tmp_path / "token").write_text(TOKEN)
    options = ["--token-file", tmp_path / "token", "--check-interval=1s"]
    options = options if server is Dashboard else []
    with server(tmp_path, redis.unprotected_url, *options) as board, chromium() as driver:

        def text(selector):
            script = "return document.querySelector(arguments[0])?.textContent ?? ''"
            return driver.execute_script(script, selector)

        def set_aof(value):
            redis("CONFIG", "SET", "appendonly", value)
            if server is EmbeddedDashboard:  # it would keep its report for a minute
                board.terminate()
                board.start()

        def await_health():
            until(lambda: text("#doctor header .badge") in ("ok", "info"))
            assert not text("#health") and "AOF is disabled" not in text("#doctor")
            assert text("#doctor .finding .skipped") == "skipped"

        driver.get(f"http://127.0.0.1:{board.port}{board.base}")
        if options:
            field = driver.find_element("css selector", "#token")
            until(lambda: "token is missing" in text("#doctor") and field.is_displayed())
            field.send_keys(TOKEN + "\n")
        await_health()
        set_aof("no")
        until(lambda: "AOF is disabled" in text("#doctor"))
        assert text("#health") == f"Store health: {text('#doctor header .badge')}"
        set_aof("yes")
        await_health()


@pytest.mark.slow
@pytest.mark.parametrize("server", [Dashboard, EmbeddedDashboard])
def test_page_and_log_name_a_missing_permission(redis, tmp_path, server):
    redis(*shlex.split(pawl(None, "acl", code=0).out))
    url = redis.url.replace("://", "://pawl:PASSWORD@")
    with server(tmp_path, url) as board, chromium() as driver:
        driver.get(f"http://127.0.0.1:{board.port}{board.base}")
        problem = until(lambda: driver.find_element("css selector", "#problem").text)
        assert driver.find_element("css selector", "#status").text == "No permission"
        log = until(lambda: "permission" in (text := board.log.read_text()) and text)
        for text in (problem, log):
            assert "'scan'" in text and "pawl acl --operator" in text
