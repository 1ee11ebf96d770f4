"""Builds one application from the pages in docs/jobs, and checks each claim on two instances."""

import contextlib
import json
import re
import sqlite3
import subprocess
import uuid

import pytest

import dotnet_sdk
from cases import await_true
from dotnet_apps import (
    code_blocks,
    curl,
    documented,
    n_logged,
    replace_once,
    reply,
    running_app,
    statuses,
)
from pawl_cli import Job, pawl
from redis_format import n_waiters

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("nuget")]

DEADLINE_S = 120
BUILD_LINE = "var app = builder.Build();"
LONG_WAIT = "builder.Services.Configure<Pawl.PawlOptions>(o => o.WaitTimeout *= 30);\n"
CHANGES = {
    "FromHours(1)": "FromSeconds(0.2)",
    "FromSeconds(5)": "FromSeconds(0.5)",
    # As in SQL Server and MySQL.
    "public required string Sku": """
        [System.ComponentModel.DataAnnotations.Schema.Column(TypeName = "TEXT COLLATE NOCASE")]
        public required string Sku""",
    "await Task.Delay(Timeout.Infinite, ct);": """
        while (!File.Exists("fail"))
            await Task.Delay(50, ct);
        throw new IOException("The work failed");""",
}
PROJECT = """<Project>
  <PropertyGroup><Nullable>enable</Nullable></PropertyGroup>
  <ItemGroup>
    <PackageReference Include="MassTransit" Version="8.5.12" />
    <PackageReference Include="Microsoft.EntityFrameworkCore.Sqlite" Version="10.0.12" />
  </ItemGroup>
</Project>"""


def changed(code):
    for old, new in CHANGES.items():
        code = code.replace(old, new)
    return code


@pytest.fixture(scope="module")
def command(feed, tmp_path_factory):
    """Uses every example. Only LONG_WAIT and CHANGES differ from the pages."""
    folder = tmp_path_factory.mktemp("jobs")
    (folder / "Directory.Build.props").write_text(PROJECT)
    main = documented("class ShopDb")
    program = "using MassTransit;\n" + main
    for code in [LONG_WAIT, *code_blocks("csharp", "docs/jobs/*.md")]:
        if code.startswith("builder."):
            lines = code if BUILD_LINE in code else code + BUILD_LINE
            program = replace_once(program, BUILD_LINE, lines)
        elif code != main:
            name = re.search(r"class (\w+)", code)[1]
            (folder / f"{name}.cs").write_text(changed(code))
    app = dotnet_sdk.Application(folder, feed, changed(program), ["Pawl.AspNetCore"])
    return [dotnet_sdk.find(), app.publish() / "app.dll", "--Logging:LogLevel:MassTransit=Debug"]


@pytest.fixture
def apps(command, redis, tmp_path):
    with (
        running_app(command, redis, tmp_path / "first.log", cwd=tmp_path) as first,
        running_app(command, redis, tmp_path / "second.log", cwd=tmp_path) as second,
    ):
        yield [first, second]


@pytest.fixture
def race(apps, redis):
    """A function that posts the bodies, and holds a lock until some of them compete for it."""

    def post(name, path, bodies):
        with Job(redis, name=name) as holder:
            holder.token()
            requests = [
                curl(apps[n % 2].port, path, "--json", json.dumps(body))
                for n, body in enumerate(bodies)
            ]
            await_true(lambda: n_waiters(redis, name) >= 2, "waiters", DEADLINE_S)
            holder.finish()
        return requests

    return post


def execute(folder, statement):
    with contextlib.closing(sqlite3.connect(folder / "shop.db", DEADLINE_S)) as database, database:
        return database.execute(statement).fetchall()


def counts(folder):
    """The stock of each product, and the number of orders."""
    query = "SELECT Sku, Stock FROM Products UNION SELECT 'orders', count(*) FROM Orders"
    return dict(execute(folder, query))


def await_logged(text, times, *apps):
    await_true(lambda: n_logged(text, *apps) >= times, f"{times} times {text}", DEADLINE_S)


def test_every_repeat_gets_the_one_order(race, tmp_path):
    order = uuid.uuid4()
    clicks = race(f"lock:order:{order}", f"/checkout/{order}", [{}] * 20)
    assert set(map(reply, clicks)) == {(200, f'{{"id":"{order}","rejected":false}}')}
    assert counts(tmp_path)["orders"] == 1


def test_buyers_get_exactly_the_stock(race, tmp_path):
    assert statuses(race("lock:stock:tea", "/sell/tea", [{}] * 20)) == [200] * 5 + [422] * 15
    assert counts(tmp_path)["tea"] == 0


def test_documented_requests_create_one_order_and_sell_the_tea(apps, tmp_path):
    for code in code_blocks("sh", "docs/jobs/*.md"):
        script = replace_once(code, "localhost:5000", f"127.0.0.1:{apps[0].port}")
        subprocess.run(["env", "no_proxy=*", "sh", "-ec", script], check=True)
    assert counts(tmp_path) == {"tea": 0, "cup": 20, "orders": 1}


def test_another_spelling_does_not_bypass_the_lock(apps, tmp_path):
    assert execute(tmp_path, "SELECT Sku FROM Products WHERE Sku = 'TEA'") == [("tea",)]
    for path in ("/sell/TEA", "/carts"):
        assert reply(curl(apps[0].port, path, "--json", '{"skus": ["TEA"]}'))[0] == 422


def test_overlapping_carts_get_exactly_the_stock(race, tmp_path):
    carts = [{"skus": ["tea", "cup", "cup"]}, {"skus": ["cup", "cup", "tea"]}] * 10
    invalid = [{}, {"skus": []}, {"skus": [None]}, {"skus": [str(n) for n in range(257)]}]
    assert statuses(race("lock:stock:cup", "/carts", carts + invalid)) == [200] * 5 + [422] * 19
    assert counts(tmp_path) == {"tea": 0, "cup": 10, "orders": 0}


def test_repeated_message_is_handled_once(apps, race, tmp_path):
    repeated, *others = ({"id": str(uuid.uuid4()), "cart": {"skus": ["cup"]}} for _ in range(11))
    deliveries = race(f"lock:order:{repeated['id']}", "/publish", [repeated] * 10 + others)
    assert statuses(deliveries) == [200] * 20
    await_logged("RECEIVE loopback", 20, *apps)
    assert counts(tmp_path) == {"tea": 5, "cup": 9, "orders": 11}
    assert n_logged("R-RETRY", *apps) == 0


def test_rejected_order_stays_rejected_after_a_restock(apps, tmp_path):
    message = json.dumps({"id": str(uuid.uuid4()), "cart": {"skus": ["tea"]}})
    for stock, app in enumerate(apps):
        execute(tmp_path, f"UPDATE Products SET Stock = {stock}")
        assert reply(curl(app.port, "/publish", "--json", message))[0] == 200
        await_logged("RECEIVE loopback", 1, app)
        assert execute(tmp_path, "SELECT Rejected FROM Orders") == [(1,)]
        assert counts(tmp_path)["tea"] == stock


def test_report_and_leader_start_after_an_outage(command, redis, tmp_path):
    redis.kill()
    with running_app(command, redis, tmp_path / "app.log", cwd=tmp_path) as app:
        await_logged("The report is delayed", 1, app)
        redis.start()
        await_logged("Built the report", 1, app)
        await_logged("Leading in term", 1, app)
        assert n_logged("The report failed", app) == 0


def test_report_runs_once_until_its_minimum_hold_ends(apps, redis):
    for runs in (1, 2):
        await_logged("Built the report", runs, *apps)
        for app in apps:
            await_logged("Skipped the report", n_logged("Skipped the report", app) + 2, app)
        assert n_logged("Built the report", *apps) == runs
        assert "min-hold" in pawl(redis, "ls", code=0).out
        pawl(redis, "break", "--yes", "lock:report", code=0)


def test_failing_leader_does_not_stop_its_host(apps, tmp_path):
    (tmp_path / "fail").touch()
    for app in apps:
        await_logged("is not the leader", 2, app)
        assert n_logged("The work failed", app) > 0


def test_one_instance_leads_and_the_other_takes_over(apps, redis):
    def await_leader(term):
        await_logged("Leading in term", term, *apps)
        await_true(lambda: n_waiters(redis, "lock:scheduler") == 1, "a standby", DEADLINE_S)
        [leader] = (
            app
            for app in apps
            if n_logged("Leading in term", app) > n_logged("is not the leader", app)
        )
        return leader

    leader = await_leader(1)
    pawl(redis, "break", "--yes", "lock:scheduler", code=0)
    await_logged("is not the leader", 1, leader)
    await_leader(2).terminate()
    await_logged("Leading in term", 3, *apps)
