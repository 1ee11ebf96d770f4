"""The order service's page in Chromium, in both languages, with real services and a real Redis."""

import contextlib
import os
import re
import sqlite3
from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path

import pytest
from order_page import (
    ALL_TEXT,
    BROKEN_WORDS,
    COUNT_REDRAWS,
    LAYOUT_PROBLEMS,
    LOW_CONTRAST,
    OrderPage,
)

from browser import chromium
from orders_harness import Instance
from stores.base import free_port
from stores.redis import RedisServer

pytestmark = pytest.mark.slow
Start = Callable[..., Instance]
NO_FIGURES = ["–"] * 4
PHONE_WIDTHS = (320, 360, 375, 390, 412)
# On a busy machine, a healthy run must not meet a timeout of the service.
PATIENT = ("--wait-ms=15000", "--db-busy-ms=15000")
# The options, the panel and the number of requests of each run that takes the lock.
LOCKED_RUNS = pytest.mark.parametrize(
    ("mode", "panel", "requests"),
    [("--demo=1", "sale", 30), ("--demo=1", "duplicate", 20), ("--demo=0", "duplicate", 20)],
    ids=["sale", "duplicate", "deployed"],
)


@pytest.fixture(scope="module", params=["en", "zh-CN"])
def shared_page(request: pytest.FixtureRequest) -> Iterator[OrderPage]:
    with chromium(request.param, (1200, 800)) as driver:
        yield OrderPage(driver, request.param)


@pytest.fixture
def page(shared_page: OrderPage) -> Iterator[OrderPage]:
    yield shared_page
    shared_page.driver.get("about:blank")
    shared_page.emulate("light", 1200)
    # Chromium also logs each error reply. Anything else is a script error or a blocked resource.
    assert not [
        line for line in shared_page.driver.get_log("browser") if line["source"] != "network"
    ]


def open_three(page: OrderPage, start: Start, *options: str) -> list[Instance]:
    port = free_port()
    instances = [start("--port", port, *PATIENT, *options) for _ in range(3)]
    page.open(port)
    return instances


def test_one_click_compares_the_flash_sale(page: OrderPage, start: Start) -> None:
    """Set PAWL_SCREENSHOTS=docs/images to update the images of the manual."""
    instances = open_three(page, start, "--demo")
    page.run("sale", "both")
    unlocked, locked = page.card("sale-unlocked"), page.card("sale-locked")
    sold, _, oversold, at_once = map(int, unlocked.figures)
    assert (unlocked.tone, sold - 10) == ("bad", oversold)
    assert oversold > 0 and at_once > 1
    assert page.say(f"Oversold by {oversold}", f"超卖 {oversold} 件") in unlocked.verdict
    assert unlocked.replies[page.say("Created in excess", "多创建")] == oversold
    assert (locked.tone, locked.figures) == ("good", ["10", "0", "0", "1"])
    assert page.red_figures("sale-unlocked") - {"left"} == {"oversold"}
    assert page.red_figures("sale-locked") == page.dimmed_cards() == set()
    assert locked.replies == {page.say("Created", "已创建"): 10, page.say("Sold out", "已售完"): 20}
    for instance in instances:
        bars = unlocked.bars.get(instance.name, 0) + locked.bars.get(instance.name, 0)
        assert bars == instance.output().count(" enter ")
    assert page.find("#sale-unlocked").rect["y"] == page.find("#sale-locked").rect["y"]
    if folder := os.environ.get("PAWL_SCREENSHOTS"):
        page.save_panel("sale", Path(folder, page.say("orders.png", "orders.zh-CN.png")))


def test_switch_runs_one_side_and_a_sale_can_be_repeated(
    page: OrderPage, start: Start, tmp_path: Path
) -> None:
    open_three(page, start, "--demo")
    page.fill(stock=3, buyers=8)
    page.run("sale")
    assert page.card("sale-locked").figures == ["3", "0", "0", "1"]
    assert page.card("sale-unlocked").figures == NO_FIGURES

    page.press("sale", "lock")
    page.run("sale")
    assert page.card("sale-locked").tone == "good"
    assert page.dimmed_cards() == {"sale-locked"}
    assert page.say("Earlier run", "之前的结果") in page.find("#sale-locked").text
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db")) as db:
        query = "SELECT COUNT(*), qty FROM demo_orders JOIN demo_sales USING (sku) GROUP BY sku"
        stored = [list(map(str, row)) for row in db.execute(query)]
    assert sorted(stored) == sorted([["3", "0"], page.card("sale-unlocked").figures[:2]])

    page.fill(stock=5, buyers=1)
    page.run("sale")
    assert page.card("sale-locked").figures == NO_FIGURES, "it ran with other numbers"
    alone = page.card("sale-unlocked")
    assert (alone.tone, alone.figures) == ("warning", ["1", "4", "0", "1"])


def test_wrong_stock_is_reported_even_if_nothing_is_oversold(page: OrderPage, start: Start) -> None:
    page.open(start("--demo", "--work-ms=1000", *PATIENT).port)
    page.fill(stock=50, buyers=6)
    page.press("sale", "lock")
    page.run("sale")
    card = page.card("sale-unlocked")
    assert (card.tone, card.figures[0], card.figures[2]) == ("bad", "6", "0")
    assert page.say("it should be 44", "应剩余 44 件") in card.verdict
    assert page.red_figures("sale-unlocked") == {"left"}


def test_duplicate_submission_with_and_without_the_lock(page: OrderPage, start: Start) -> None:
    instances = open_three(page, start, "--demo", "--work-ms=750")
    page.run("duplicate")
    locked = page.card("duplicate-locked")
    assert (locked.tone, locked.figures) == ("good", ["1", "19", "100 → 99", "1"])
    assert locked.replies[page.say("Repeat ignored", "已拦截重复")] == 19
    note = page.say("did not create another.", "请求没有再次创建。")
    assert note in page.find("#duplicate-locked .replies").text
    page.press("duplicate", "lock")
    page.run("duplicate")
    unlocked = page.card("duplicate-unlocked")
    orders, duplicates = map(int, unlocked.figures[:2])
    assert (unlocked.tone, orders + duplicates) == ("bad", 20)
    assert page.say(f"created {orders} times", f"被创建了 {orders} 次") in unlocked.verdict
    assert page.red_figures("duplicate-unlocked") - {"stockChange"} == {"orders"}
    is_explained = (
        page.say(f"should be {100 - orders}", f"应剩余 {100 - orders} 件") in unlocked.verdict
    )
    assert is_explained == ("stockChange" in page.red_figures("duplicate-unlocked"))
    assert instances[0].stock() == 100


def test_deployed_page_explains_the_missing_switch(page: OrderPage, start: Start) -> None:
    instances = open_three(page, start)
    notice = page.find("#notice").text
    assert (
        page.say("not in demonstration mode", "未开启演示模式") in notice and "./dev run" in notice
    )
    assert page.visible("input, [name=both], #sale, #duplicate-unlocked") == []
    page.run("duplicate")
    card = page.card("duplicate-locked")
    assert (card.tone, card.figures) == ("good", ["1", "19", "100 → 99", "1"])
    assert page.say("exactly once", "只创建了一次") in card.verdict
    entered = {one.name: one.output().count(" enter ") for one in instances}
    assert card.bars == {name: count for name, count in entered.items() if count}


@pytest.mark.parametrize(
    ("options", "english", "chinese", "red"),
    [
        (["--stock=default=0"], "PAWL_ORDERS_STOCK to default=100", "库存已售完", set()),
        (["--unsafe", "--work-ms=1000"], "times: each", "订单被创建了", {"orders", "concurrent"}),
        (["--no-lock", "--work-ms=500"], "sections overlapped", "临界区发生重叠", {"concurrent"}),
    ],
    ids=["sold-out", "unsafe", "no-lock"],
)
def test_deployed_page_claims_no_false_success(
    page: OrderPage, start: Start, options: list[str], english: str, chinese: str, red: set[str]
) -> None:
    page.open(start(*PATIENT, *options).port)
    page.run("duplicate")
    card = page.card("duplicate-locked")
    assert card.tone != "good" and page.say(english, chinese) in card.verdict
    assert page.red_figures("duplicate-locked") - {"stockChange"} == red


@LOCKED_RUNS
def test_new_run_clears_the_result_and_shows_progress(
    page: OrderPage, start: Start, mode: str, panel: str, requests: int
) -> None:
    service = start(mode, *PATIENT)
    page.open(service.port)
    page.run(panel)
    assert page.card(f"{panel}-locked").tone == "good"

    service.pause()
    page.press(panel, "one")
    progress = page.say(
        f"Running: 0 of {requests} requests finished.", f"运行中：已完成 0 / {requests} 个请求。"
    )
    assert page.card(f"{panel}-locked") == ("idle", progress, NO_FIGURES, {}, {}, True)

    service.kill()
    page.await_end()
    failure = page.say("The run could not start: No reply.", "无法开始运行：无响应。")
    assert page.card(f"{panel}-locked") == ("warning", failure, NO_FIGURES, {}, {}, False)


@LOCKED_RUNS
def test_outage_in_the_middle_of_a_run_is_named(
    page: OrderPage, start: Start, redis: RedisServer, mode: str, panel: str, requests: int
) -> None:
    page.open(start(mode, "--wait-ms=300", "--db-busy-ms=15000").port)
    page.hold_requests_after_the_first()
    page.press(panel, "one")
    created = page.say("Created", "已创建")
    page.await_replies(f"{panel}-locked", {created: 1})
    redis.kill()
    page.send_held_requests()
    page.await_end()
    card = page.card(f"{panel}-locked")
    unreachable = page.say("Lock server unreachable", "锁服务无法连接")
    assert card.replies == {created: 1, unreachable: requests - 1}
    assert (card.tone, card.figures[0]) == ("warning", "1")
    assert str(requests - 1) in card.verdict and unreachable in card.verdict
    assert page.say("no order", "没有创建订单") not in page.find(f"#{panel}-locked").text
    page.click(page.find(f"#{panel}-locked summary"))
    assert page.find(f"#{panel}-locked tbody").text.count(unreachable) == requests - 1


@LOCKED_RUNS
def test_busy_and_missing_replies_are_named(
    page: OrderPage, start: Start, mode: str, panel: str, requests: int
) -> None:
    service = start(mode, "--wait-ms=0", "--work-ms=600000")
    page.open(service.port)
    page.press(panel, "one")
    busy = {page.say("Lock busy", "锁被占用"): requests - 1}
    page.await_replies(f"{panel}-locked", busy)
    service.kill()
    page.await_end()
    card = page.card(f"{panel}-locked")
    assert card.replies == {**busy, page.say("No reply", "无响应"): 1}
    assert (card.tone, card.figures) == ("warning", NO_FIGURES)


def test_store_that_refuses_is_not_called_unreachable(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    redis("CONFIG", "SET", "requirepass", "unknown-to-the-service")
    page.open(start("--demo").port)
    page.run("sale")
    assert page.card("sale-locked").replies == {
        page.say("Lock server refused", "锁服务拒绝加锁"): 30
    }
    page.click(page.find("#sale-locked summary"))
    assert page.find("#sale-locked tbody").text.count("(PAWL_EAUTH)") == 30


def test_recovery_after_a_restart_is_explained(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    redis.restart()
    page.open(start("--demo", "--wait-ms=0", f"--url={redis.url}?recovery_period=10m").port)
    page.await_outage(page.say("The lock server is not ready", "锁服务尚未就绪"))
    page.fill(buyers=1)
    page.run("sale")
    assert page.card("sale-locked").replies == {
        page.say("Lock server not ready", "锁服务尚未就绪"): 1
    }
    assert page.say("After a restart", "重启") in page.find("#sale-locked .replies").text


def test_silent_service_times_out(page: OrderPage, start: Start) -> None:
    service = start("--demo")
    page.open(service.port)
    service.pause()
    page.press("sale", "one")
    page.expire_timeouts()
    page.await_end()
    assert page.say("No reply", "无响应") in page.card("sale-locked").verdict


def test_outage_between_runs_is_shown_until_it_ends(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    service = start("--demo")
    page.open(service.port)
    redis.kill()
    page.await_outage(page.say("The lock server is unavailable", "锁服务不可用"))
    redis.start()
    page.await_outage("")
    service.kill()
    page.await_outage(page.say("The order service is not available.", "订单服务不可用。"))


def test_outage_is_shown_while_all_orders_are_in_progress(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    service = start("--demo", "--work-ms=600000")
    page.open(service.port)
    page.press("sale", "both")
    service.await_metric("pawl_orders_requests", 5)
    redis.pause()
    page.await_outage(page.say("The lock server is unavailable", "锁服务不可用"))
    assert page.is_in_view("#outage")
    service.kill()


def test_stop_reports_what_the_service_recorded(
    page: OrderPage, start: Start, tmp_path: Path
) -> None:
    service = start("--demo", "--db-busy-ms=60000")
    page.open(service.port)
    page.fill(buyers=200)
    page.hold_requests_after_the_first()
    page.press("sale", "both")
    created = page.say("Created", "已创建")
    page.await_replies("sale-unlocked", {created: 1})
    with contextlib.closing(sqlite3.connect(tmp_path / "orders.db", timeout=60)) as db:
        db.execute("BEGIN IMMEDIATE")  # Five orders cannot commit until after the stop.
        page.send_held_requests()
        service.await_metric("pawl_orders_requests", 5)
        page.driver.execute_script(COUNT_REDRAWS, "sale-unlocked")
        page.press("sale", "stop")
        assert page.say("Stopping", "正在停止") in page.card("sale-unlocked").verdict
        db.rollback()
        page.await_end()
        query = "SELECT COUNT(*), qty FROM demo_orders JOIN demo_sales USING (sku)"
        sold, left = db.execute(query).fetchone()
    card = page.card("sale-unlocked")
    assert (sold, card.figures[:2]) == (6, ["6", str(left)])
    assert card.replies == {created: 6, page.say("Not sent", "未发送"): 194}
    assert page.driver.execute_script("return redraws") < 20, "the page froze while it redrew"
    assert page.say("after 6 of 200 requests", "200 个请求中发出了 6 个") in card.verdict
    assert page.say("before it sent an order", "未发出任何订单") in page.card("sale-locked").verdict
    assert page.driver.switch_to.active_element == page.find("#sale [name=one]")


def test_bad_input_is_explained_and_sends_nothing(page: OrderPage, start: Start) -> None:
    page.open(start("--demo").port)
    for field, english, chinese, maximum in [
        ("stock", "Stock", "库存", 100),
        ("buyers", "Buyers", "买家数", 200),
    ]:
        for value in ["", "0", "-1", "1.5", "1e9", "e", maximum + 1]:
            page.fill(**{field: value})
            page.press("sale", "both")
            assert page.find("#sale .error").text == page.say(
                f"{english}: enter a whole number from 1 to {maximum}.",
                f"{chinese}：请输入 1 到 {maximum} 之间的整数。",
            )
            assert page.driver.switch_to.active_element == page.find("[aria-invalid=true]")
        page.fill(**{field: 1})
        assert page.visible("#sale .error:not(:empty), [aria-invalid=true]") == []
    sent = "return performance.getEntriesByType('resource').filter(r => r.name.includes('/demo/'))"
    assert page.driver.execute_script(sent) == []


def test_keyboard_alone_runs_a_sale(page: OrderPage, start: Start) -> None:
    tab, enter = "\ue004", "\ue007"
    page.open(start("--demo", *PATIENT).port)
    # The three links and buttons of the navigation come first. A field that gets the focus
    # selects its value.
    page.type(tab * 4 + "2" + tab + "1" + tab * 2 + " ")
    for is_on in (True, False):
        page.type(enter)
        assert page.find("#sale [name=lock]").is_selected() == is_on
    page.type(tab + enter)
    page.await_end()
    assert page.card("sale-locked").figures == NO_FIGURES
    assert page.card("sale-unlocked").figures == ["1", "1", "0", "1"]
    assert page.driver.switch_to.active_element == page.find("#sale [name=one]")
    page.type(tab + enter)
    assert len(page.visible("#sale-unlocked tbody tr")) == 1


def fill_every_part(page: OrderPage, start: Start, redis: RedisServer) -> None:
    """Show a good, a bad and a failed run, a table of replies and an error in the form."""
    page.open(start("--demo", "--wait-ms=0", "--work-ms=200").port)
    page.fill(stock=1, buyers=1)
    page.run("sale")
    page.press("duplicate", "lock")
    page.run("duplicate")
    redis.kill()
    page.press("duplicate", "lock")
    page.run("duplicate")
    page.fill(stock=0)
    page.press("sale", "both")
    for summary in page.visible("summary"):
        page.click(summary)


def test_all_text_follows_the_language_switch(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    fill_every_part(page, start, redis)
    texts = {}
    for _ in range(2):
        labels = page.driver.execute_script(ALL_TEXT)
        texts[page.find("html").get_attribute("lang")] = labels
        page.click(page.find("#language"))
    assert re.findall("[\u4e00-\u9fff]+", texts["en"]) == ["中文"]
    words = set(re.findall("[A-Za-z]+", re.sub(r"demo-\w+|orders-1", "", texts["zh-CN"])))
    assert words == {"pawl", "OpenAPI", "English", "Redis", "ms"}


def test_language_survives_a_reload(page: OrderPage, start: Start) -> None:
    page.open(start().port)
    for expected in page.say("zh-CN en", "en zh-CN").split():
        page.click(page.find("#language"))
        page.driver.refresh()
        page.await_ready()
        assert page.find("html").get_attribute("lang") == expected


def test_both_results_and_stop_are_in_view_on_a_phone(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    stop = "#sale [name=stop]"
    page.emulate("light", 320, 568)
    page.open(start("--demo", *PATIENT).port)
    page.fill(stock=1, buyers=2)
    page.hold_requests_after_the_first()
    page.press("sale", "both")
    assert page.is_in_view("#sale-unlocked .verdict") and page.is_in_view(stop)
    page.send_held_requests()
    page.await_end()
    assert page.is_in_view("#sale-unlocked .headline")
    link = page.find("#sale-unlocked .headline a")
    assert page.card("sale-locked").verdict in link.text
    link.click()
    assert page.is_in_view("#sale-locked .headline")

    page.hold_requests_after_the_first()
    page.press("sale", "both")
    redis.kill()
    page.await_outage(page.say("The lock server is unavailable", "锁服务不可用"))
    page.driver.execute_script("scrollTo(0, 0)")
    assert page.is_in_view(stop)
    assert not page.overlap(stop, "nav") and not page.overlap(stop, "#outage")


def test_page_is_legible_in_both_color_schemes_and_on_a_phone(
    page: OrderPage, start: Start, redis: RedisServer
) -> None:
    fill_every_part(page, start, redis)
    for scheme, width in [*product(["dark"], PHONE_WIDTHS), ("dark", 920), ("light", 1200)]:
        page.emulate(scheme, width)
        assert page.driver.execute_script(LOW_CONTRAST) == []
        assert page.driver.execute_script(LAYOUT_PROBLEMS) == []
        assert page.driver.execute_script(BROKEN_WORDS) == []
