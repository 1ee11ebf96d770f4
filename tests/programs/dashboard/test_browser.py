"""The page shows only what is true: in Chromium, in both languages and on both servers."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from dashboard_servers import Dashboard, EmbeddedDashboard, SlowScans, job, paste, until

from browser import chromium
from pawl_cli import pawl
from proxy import Proxy
from redis_format import make_long_hold, shift_grant_time
from stores.redis import RedisServer

pytestmark = pytest.mark.slow
on_each_server = pytest.mark.parametrize("server", [Dashboard, EmbeddedDashboard])
in_each_language_and_on_each_server = pytest.mark.parametrize(
    "page, server",
    [
        ("en", EmbeddedDashboard),
        ("zh", Dashboard),
        pytest.param("en", Dashboard, marks=pytest.mark.exhaustive),
        pytest.param("zh", EmbeddedDashboard, marks=pytest.mark.exhaustive),
    ],
    indirect=["page"],
)

# Each name, and how the page shows it. A careless command for one would break one of the others.
NAMES = {
    "a b": "a b",
    "a  b": "a  b",
    "a\u00a0b": r"a\xc2\xa0b",
    "a\u200b b": r"a\xe2\x80\x8b b",
    "a b ": "a b ",
    "a\nb": r"a\nb",
    "a\\nb": r"a\nb",
    "-a": "-a",
    'it\'s "$HOME" `id` !': 'it\'s "$HOME" `id` !',
    "DOMAIN\\Ärger\\Σ": "DOMAIN\\Ärger\\Σ",
    "订单：一\u3000二": "订单：一\u3000二",
}
UNTRANSLATED_TERMS = ("Fencing token", "Redis ", "Valkey ", "maxmemory-policy ")
# Headless Chromium never hides a page. Returns whether the page then reports a lack of replies.
SET_HIDDEN = """
Object.defineProperty(document, "hidden", { value: arguments[0], configurable: true });
document.dispatchEvent(new Event("visibilitychange"));
return document.getElementById("stale").checkVisibility();
"""
# After a reply with a list that is over 5 s old, no request for the list gets a reply.
HOLD_AFTER_OLD_LIST = """
const send = fetch;
let isOld = false;
window.fetch = async (path, options) => {
  if (!path.includes("locks")) return send(path, options);
  if (isOld) return new Promise(() => window.isHolding = true);
  const reply = await send(path, options);
  isOld = (await reply.clone().json()).age_ms > 5000;
  return reply;
};
"""
# The requests of the API wait until the test calls releaseApi().
HOLD_API = """{
const send = fetch, released = new Promise(resolve => window.releaseApi = resolve);
window.fetch = async (path, options) => {
  if (path.startsWith("api/")) await released;
  return send(path, options);
};
}"""
# Returns the texts whose contrast is below the 4.5 of WCAG AA, and how many were measured.
CONTRAST = """
const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
function luminance(colors) {
  for (const color of colors) {
    canvas.fillStyle = color;
    canvas.fillRect(0, 0, 1, 1);
  }
  const [r, g, b] = [...canvas.getImageData(0, 0, 1, 1).data]
    .map(v => v / 255).map(v => v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4);
  return 0.2126 * r + 0.7152 * g + 0.0722 * b;
}
const texts = [...document.body.querySelectorAll("*")].filter(node => node.checkVisibility() &&
  (node.placeholder || [...node.childNodes].some(child => child.data?.trim())));
return [texts.filter(node => {
  const layers = [];
  for (let at = node; at; at = at.parentElement) layers.unshift(getComputedStyle(at));
  const behind = ["white", ...layers.map(style => style.backgroundColor)];
  const { color } = getComputedStyle(node, node.placeholder ? "::placeholder" : null);
  const pair = [luminance(behind), luminance([...behind, color])];
  return (Math.max(...pair) + 0.05) / (Math.min(...pair) + 0.05) < 4.5 ||
    layers.some(style => style.opacity < 1);
}).map(node => node.outerHTML), texts.length];
"""


class Page:
    """The dashboard in a browser. Its texts are read as rendered, so collapsed spaces show."""

    def __init__(self, driver: Any, language: str) -> None:
        self.driver, self.language = driver, language

    def open(self, board: Dashboard, port: int | None = None) -> None:
        self.driver.get(f"http://127.0.0.1:{port or board.port}{board.base}/")

    def run(self, script: str, *arguments: object) -> Any:
        return self.driver.execute_script(script, *arguments)

    def find(self, selector: str) -> list[Any]:
        return self.driver.find_elements("css selector", selector)

    def texts(self, selector: str) -> list[str]:
        return self.run(
            "return [...document.querySelectorAll(arguments[0])]"
            ".filter(node => node.checkVisibility()).map(node => node.innerText)",
            selector,
        )

    def shows(self, selector: str, english: str, chinese: str | None = None) -> str:
        wanted = chinese if chinese and self.language == "zh" else english
        return until(lambda: wanted in (text := "\n".join(self.texts(selector))) and text)

    def is_green(self) -> bool:
        return bool(self.texts("#status .ok"))

    def age_s(self) -> float:
        minutes, seconds = [0, *re.findall(r"[\d.]+", self.texts("#status")[0])][-2:]
        return 60 * float(minutes) + float(seconds)

    def focus(self) -> str:
        return self.run("const node = document.activeElement; return node.id || node.innerText")

    def search(self, text: str) -> None:
        self.run("document.getElementById('search').select()")
        self.driver.execute_cdp_cmd("Input.insertText", {"text": text})

    def copy(self, element: Any) -> str:
        element.click()
        return self.run("return getSelection().toString()")

    def assert_is_readable(self) -> None:
        """Check the contrast in both color schemes, and that a Chinese page has no English text."""
        for scheme in ("dark", "light"):
            features = [{"name": "prefers-color-scheme", "value": scheme}]
            self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
            too_faint, n_measured = self.run(CONTRAST)
            assert not too_faint and n_measured > 5, scheme
        if self.language == "zh":
            own = self.texts("th, dt, button, label, h2, summary, .badge, p, .finding > div")
            english = [text for text in own if not re.search("[一-鿿]|^[+\\d]*$|lock:", text)]
            assert all(text.startswith(UNTRANSLATED_TERMS) for text in english), english
            assert not re.search(r"\d[smh]\b", " ".join(self.texts("dd, .lease, #status")))


@pytest.fixture
def page(request: pytest.FixtureRequest) -> Iterator[Page]:
    with chromium(request.param, size=(1200, 600)) as driver:
        yield Page(driver, request.param)


def acquire(url: str, name: str, *options: str) -> None:
    pawl(url, "acquire", "--lease", "10m", *options, "--", name, code=0)


def revoked(url: str) -> set[int]:
    locks = json.loads(pawl(url, "ls", "--json", code=0).out)
    return {holder["token"] for lock in locks for holder in lock["holders"] if holder["revoked"]}


@in_each_language_and_on_each_server
def test_missing_folder_is_an_error(server: type, page: Page, tmp_path: Path) -> None:
    url = (folder := tmp_path / "订单（锁）").as_uri()
    with server(tmp_path, url) as board:
        page.open(board)
        assert str(folder) in page.shows("#problem", "folder does not exist", "锁目录不存在")
        assert not page.is_green() and not folder.exists()
        page.assert_is_readable()
        folder.mkdir()
        page.shows("#locks", "pawl has left nothing", "没有 pawl 留下的任何数据")
        assert not page.is_green() and not any(folder.iterdir())
        pawl(url, "run", "k", "--", "true", code=0)
        page.shows("#locks", "No locks are held", "当前没有被持有的锁")
        until(page.is_green)
        assert page.texts("#store") == page.texts("#locks code")[:1] == [f"file://{folder}"]


@in_each_language_and_on_each_server
def test_wrong_prefix_or_pattern_does_not_look_healthy(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    acquire(redis.url, "order:1", "--prefix", "shop:")
    with server(tmp_path, redis.url, prefix="shpo:") as board:
        page.open(board)
        page.shows("#locks", "pawl has left nothing", "没有 pawl 留下的任何数据")
        assert page.texts("#locks code") == [redis.url, "shpo:", "*"] and not page.is_green()
        page.assert_is_readable()
    with server(tmp_path, redis.url, prefix="shop:", pattern="orders:*") as board:
        page.open(board)
        page.shows("#locks", "has used this store", "曾以该前缀使用过")
        assert page.texts("#locks code") == [redis.url, "shop:", "orders:*"] and not page.is_green()
        page.assert_is_readable()


@in_each_language_and_on_each_server
def test_old_list_says_its_age(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    acquire(redis.url, "lock:1")
    with server(tmp_path, redis.url) as board, Proxy(board.port) as network:
        page.open(board, network.port)
        page.shows("#locks", "lock:1")
        # A tab in the background sends no requests. Its list gets old, but nothing has failed.
        page.run(SET_HIDDEN, True)
        page.shows("#status", "Stale", "已过时")
        assert not page.run(SET_HIDDEN, False)
        until(page.is_green)
        network.partitioned = True
        page.shows("#status", "Stale", "已过时")
        page.shows("#stale", "out of date", "已过时")
        assert not page.is_green() and page.texts("#locks a") == ["lock:1"]
        first = page.age_s()
        until(lambda: page.age_s() >= first + 1)
        page.assert_is_readable()
        # The requests that were lost never get a reply, so only their timeout lets the page go on.
        network.partitioned = False
        until(lambda: page.is_green() and not page.texts("#stale"))


@in_each_language_and_on_each_server
def test_names_are_shown_and_found_exactly(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    for name in NAMES:
        acquire(redis.url, name)
    with server(tmp_path, redis.url) as board:
        page.open(board)
        until(lambda: page.texts("#locks a"))
        assert sorted(page.texts("#locks a")) == sorted(NAMES.values())
        assert page.texts("#locks mark").count(r"\n") == 1  # the line break, not the backslash
        for query, found in {
            "a  b": ["a  b"],
            "domain\\äRGER\\σ": ["DOMAIN\\Ärger\\Σ"],
            "a b ": ["a b "],
            "a\u200b": [r"a\xe2\x80\x8b b"],
            r"\xc2\xa0": [r"a\xc2\xa0b"],
            "单：": ["订单：一\u3000二"],
        }.items():
            page.search(query)
            until(lambda found=found: page.texts("#locks a") == found)


@in_each_language_and_on_each_server
def test_pasted_command_breaks_exactly_that_holder(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    redis("CONFIG", "SET", "requirepass", "hunter2")
    url = redis.url.replace("://", "://:hunter2@")
    shop = f"{url}?prefix=shop:"
    for name in NAMES:
        acquire(shop, name)
    for _ in range(3):
        acquire(shop, "readers", "--shared")
    broken: set[int] = set()
    with server(tmp_path, url, prefix="shop:") as board:
        page.open(board)
        until(lambda: page.find("#locks a"))
        for link in page.run("return [...document.querySelectorAll('#locks a')].map(a => a.href)"):
            before = page.texts("#detail .token")
            page.driver.get(link)
            tokens = until(lambda old=before: (now := page.texts("#detail .token")) != old and now)
            page.shows("#detail .setup", "First export PAWL_URL", "请先导出环境变量 PAWL_URL")
            commands = page.find("#detail .break_command li:not(.now) code")
            assert len(commands) == len(tokens) and "hunter2" not in page.driver.page_source
            for token, command in zip(tokens, [page.copy(each) for each in commands]):
                done = paste(command, tmp_path, PAWL_URL=url)
                broken.add(int(token))
                assert revoked(shop) == broken, done
    assert len(broken) == len(NAMES) + 3


@in_each_language_and_on_each_server
def test_focus_follows_the_details_and_survives_refreshes(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    def await_details() -> None:
        until(lambda: page.focus() == "detail")
        top = page.run("return document.getElementById('title').getBoundingClientRect().top")
        assert 0 <= top < 600 and page.texts("#title") == ["lock:01"]

    for number in range(27):
        acquire(redis.url, f"lock:{number:02}")
    with server(tmp_path, redis.url) as board:
        page.open(board)
        page.run("arguments[0].focus()", until(lambda: page.find("#totals a"))[0])
        shift_grant_time(redis, "lock:25", -600000)  # the oldest lock comes first
        until(lambda: page.texts("#locks a")[0] == "lock:25")
        assert page.focus() == "totals"  # its link now leads to another lock
        page.run("arguments[0].focus()", page.driver.find_element("link text", "lock:01"))
        shift_grant_time(redis, "lock:26", -1200000)
        until(lambda: page.texts("#locks a")[0] == "lock:26")
        assert page.focus() == "lock:01"
        page.driver.switch_to.active_element.send_keys("\n")
        await_details()
        page.driver.find_element("link text", "lock:01").click()  # they are open already
        await_details()
        page.find("#detail header a")[0].send_keys("\n")
        until(lambda: page.focus() == "lock:01" and not page.texts("#detail"))
        page.find("#next")[0].send_keys("\n")
        page.shows("#range", "26–27")
        assert page.focus() == "next"
        page.driver.back()
        await_details()
        page.find("#language")[0].click()
        page.language = "en" if page.language == "zh" else "zh"
        page.shows("#detail", "Nobody is waiting", "没有等待者")
        await_details()


@on_each_server
@pytest.mark.parametrize("page", ["en", "zh"], indirect=True)
def test_all_text_is_translated_and_has_contrast(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    acquire(redis.url, "lock:permits", "--limit=3")
    acquire(redis.url, "lock:  revoked")
    pawl(redis, "break", "--yes", "lock:  revoked", code=0)
    acquire(redis.url, "lock:forever")
    redis("PERSIST", "lock:forever")
    pawl(redis, "run", "--min-hold=10m", "lock:done", "--", "true", code=0)
    with server(tmp_path, redis.unprotected_url) as board, contextlib.ExitStack() as jobs:
        for _ in range(2):
            jobs.enter_context(job(redis.url, "lock:doc", "reader", "--shared")).stdout.readline()
        jobs.enter_context(job(redis.url, "lock:doc", "writer"))
        page.open(board)
        until(lambda: page.find("#doctor summary"))[0].send_keys("\n")
        # A selected row has a darker background.
        for name in ("lock:  revoked", "lock:forever", "lock:doc"):
            page.run("location.hash = new URLSearchParams({ lock: arguments[0] })", name)
            page.shows("#title", name)
            page.assert_is_readable()
        page.shows("#detail", "writer")
        page.shows("#status .fail", "A store check fails", "存储检查未通过")  # AOF is off
        page.assert_is_readable()
        redis.kill()
        page.shows("#problem", "Cannot read the store", "无法读取存储")
        page.assert_is_readable()


@on_each_server
@pytest.mark.parametrize("page", ["zh"], indirect=True)
def test_list_between_rare_scans_is_stale_by_its_own_age(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    with SlowScans(redis.socket) as proxy, server(tmp_path, proxy.url) as board:
        proxy.delay_s = 0.5
        page.open(board)
        page.run(HOLD_AFTER_OLD_LIST)
        page.shows("#doctor .age", "前检查")
        page.run("const now = Date.now; Date.now = () => now() + shift; window.shift = -3600000")
        page.shows("#status", "后再次扫描")
        until(lambda: page.run("return window.isHolding"))
        assert page.texts("#locks h2") == ["最近一次扫描时没有被持有的锁。"]
        assert page.texts("#prefix") == ["前缀 （无）"]
        page.assert_is_readable()
        # The next scan of a large store can delay a reply for longer than the list stays fresh.
        page.run("shift += 10000")
        page.run(SET_HIDDEN, False)  # redraws the status
        assert page.texts("#status .warn") and not page.texts("#stale")


@on_each_server
@pytest.mark.parametrize("page", ["en"], indirect=True)
def test_lease_that_nobody_renews_says_how_long_it_blocks_and_offers_now(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    def commands() -> list[Any]:
        return page.find("#detail .break_command code")

    pawl(redis, "acquire", "--lease=1h", "lock:1", code=0)
    with server(tmp_path, redis.url) as board, job(redis.url, "lock:1", "next") as waiter:
        page.open(board)
        until(lambda: page.find("#locks a"))[0].click()
        page.shows("#detail .effect", "blocked for another 5")
        now, revoke = map(page.copy, commands())
        assert "--now" in now and paste(revoke, tmp_path).returncode == 0
        advice = page.shows("#detail .break_command", "already revoked")
        assert re.search(r"5\dm", advice) and "fencing" in advice
        assert [page.copy(command) for command in commands()] == [now]
        if server is EmbeddedDashboard:
            assert ", Immediately = true" in page.texts("#detail .break_code code")[0]
        page.assert_is_readable()
        assert paste(now, tmp_path).returncode == 0
        assert waiter.stdout.readline() == b"\n"
        page.shows("#detail .effect", "This revokes the holder")  # the waiter renews its lease
        assert not page.find("#detail .now")


@in_each_language_and_on_each_server
def test_long_hold_comes_first_with_advice(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    acquire(redis.url, "lock:older")
    shift_grant_time(redis, "lock:older", -400000)
    with server(tmp_path, redis.url) as board, job(redis.url, "lock:hung", "export") as holder:
        holder.stdout.readline()
        make_long_hold(redis, "lock:hung")
        page.open(board)
        page.shows("#locks .warn", "long hold", "长时间持有")
        assert page.texts("#locks a") == ["lock:hung", "lock:older"]
        page.find("#locks a")[0].click()
        page.shows("#detail .long-hold", "Set a maximum hold time", "设置最长持有时间")
        page.assert_is_readable()


@in_each_language_and_on_each_server
def test_refusal_and_outage_stay_in_view_and_move_nothing(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    def top_of(selector: str) -> float:
        return float(
            page.run("return arguments[0].getBoundingClientRect().top", *page.find(selector))
        )

    def assert_shows_in_place(banner: str, english: str, chinese: str) -> None:
        page.shows(banner, english, chinese)
        assert 0 <= top_of(banner) < 100 and not page.is_green()
        assert page.focus() == "lock:15" and abs(top_of(":focus") - position) < 2

    for number in range(25):
        acquire(redis.url, f"lock:{number:02}")
    with server(tmp_path, redis.url) as board, Proxy(board.port) as network:
        page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": HOLD_API})
        page.open(board, network.port)
        page.shows("#loading", "Loading", "正在加载")
        page.run("releaseApi()")
        until(lambda: page.is_green() and page.find("#doctor .finding"))
        assert not page.texts("#loading")
        page.run("arguments[0].focus()", page.driver.find_element("link text", "lock:15"))
        position = top_of(":focus")
        assert page.run("return scrollY") > 300

        redis("CONFIG", "SET", "maxmemory", 1)
        assert_shows_in_place("#refusal", "refuses to write: OOM", "存储拒绝新的加锁请求")
        page.shows("#status", "New locks are refused", "无法加锁")
        page.assert_is_readable()
        redis("CONFIG", "SET", "maxmemory", 0)
        until(lambda: page.is_green() and not page.texts("#refusal"))

        redis("SAVE")
        redis.kill()
        assert_shows_in_place("#problem", "out of date", "已过时")
        network.close()
        assert_shows_in_place("#stale", "out of date", "已过时")


@on_each_server
@pytest.mark.parametrize("page", ["zh"], indirect=True)
def test_filters_survive_a_reload_and_a_long_name_squeezes_nothing(
    server: type, page: Page, redis: RedisServer, tmp_path: Path
) -> None:
    shop, long_name = f"{redis.url}?prefix=shop:", "x" * 500
    acquire(shop, "lock:订单&1", "--label", "nightly export")
    acquire(shop, long_name)
    with server(tmp_path, redis.url, prefix="shop:") as board:
        page.open(board)
        page.shows("#locks", long_name)
        assert page.texts("#prefix code") == ["shop:"]
        assert page.find("#locks th")[0].size["width"] < 400
        [table] = page.find("#locks")
        assert table.get_property("scrollWidth") == table.get_property("clientWidth")
        page.search("shop:lock:订单&1 ")
        until(lambda: page.texts("#locks a") == ["lock:订单&1"])
        page.driver.refresh()
        assert until(lambda: page.texts("#locks a")) == ["lock:订单&1"]
        page.find("#contended")[0].click()
        page.driver.get(page.find("#language")[0].get_attribute("href"))
        until(lambda: page.texts("#locks .empty"))
        assert page.find("#search")[0].get_attribute("value") == "shop:lock:订单&1 "
        assert page.find("#contended")[0].is_selected()
        redis.kill()
        until(lambda: page.texts("#problem"))
        assert page.texts("#prefix code") == ["shop:"]
