"""The alert rules in real incidents. Prometheus scrapes examples/aspnet and the dashboard."""

import contextlib
import json
import os
import re
import sqlite3
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

import dotnet_sdk
from cases import BUILD, SOURCE
from dotnet_apps import curl, n_logged, reply, running_app, statuses
from pawl_cli import pawl
from stores.base import Member, find_program, free_port, is_listening
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip(".NET cannot load an instrumented library", allow_module_level=True)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

RULES = Path(SOURCE, "examples/prometheus/alerts.yml").read_text("utf-8")
MINUTE_S = 4  # how long a minute of the rules lasts here
DEADLINE_S = 200  # the example's job and the dashboard's checks run once per real minute
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(condition, describe):
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(1)


def submit(app, order="1001"):
    body = json.dumps({"orderId": order, "userId": "u001"})
    return curl(app.port, "/api/order/submit", "--json", body)


class Deployment(contextlib.ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.targets, self.prometheus = folder, [], find_program("prometheus")

    def start_app(self, store, *settings):
        dotnet_sdk.build("tests/bindings/dotnet/Tests.csproj")
        program = dotnet_sdk.assembly("OrderApi")
        command = [dotnet_sdk.find(), program, "--contentRoot", program.parent, *settings]
        log = self.folder / f"app{len(self.targets)}.log"
        app = self.enter_context(running_app(command, store, log, cwd=self.folder))
        self.targets.append(f"127.0.0.1:{app.port}")
        return app

    def start_dashboard(self, store):
        port = free_port()
        self.targets.append(f"127.0.0.1:{port}")
        command = [f"{BUILD}/bin/pawl-dashboard", "--url", store.url, "--port", port]
        log = self.folder / "dashboard.log"
        return self.enter_context(Member(command, log, lambda: is_listening(port)))

    def start_prometheus(self):
        rules = re.sub(r"\b(\d+)m\b", lambda match: f"{int(match[1]) * MINUTE_S}s", RULES)
        (self.folder / "alerts.yml").write_text(rules)
        config = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "shop", "static_configs": [{"targets": self.targets}]}],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(config))
        self.address = f"127.0.0.1:{free_port()}"
        command = [
            self.prometheus,
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address={self.address}",
        ]
        log = self.folder / "prometheus.log"
        self.enter_context(Member(command, log, lambda: self.query("1"), cwd=self.folder))
        self.await_scrapes()

    def query(self, expression):
        url = f"http://{self.address}/api/v1/query?query={urllib.parse.quote(expression)}"
        with HTTP.open(url) as response:
            return json.load(response)["data"]["result"]

    def await_result(self, expression):
        until(lambda: self.query(expression), lambda: expression)

    def await_scrapes(self):
        self.await_result(f"sum(up and timestamp(up) > {time.time()}) == {len(self.targets)}")

    def alerts(self, expression='ALERTS{alertstate="firing"}'):
        return {series["metric"]["alertname"] for series in self.query(expression)}

    def ever_fired(self):
        return self.alerts('ALERTS{alertstate="firing"}[1h]')

    def await_firing(self, *names, traffic=lambda: None):
        def are_firing():
            traffic()
            return self.alerts() >= set(names)

        until(are_firing, self.alerts)

    def await_clear(self):
        """Wait until no alert is firing or pending."""
        until(lambda: not self.alerts("ALERTS"), lambda: self.alerts("ALERTS"))

    def sql(self, statement):
        with contextlib.closing(sqlite3.connect(self.folder / "orders.db", 60)) as database:
            database.execute(statement)


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path) as running:
        yield running


def test_healthy_system_fires_nothing(deployment, redis):
    apps = [deployment.start_app(redis, "--PaymentMs=10000") for _ in range(2)]
    deployment.start_dashboard(redis)
    deployment.start_prometheus()
    deployment.await_result('pawl_store_check_failed{check="aof"}')
    assert set(statuses([submit(apps[0]) for _ in range(20)])) == {200, 409}
    deployment.await_result('ALERTS{alertname="PawlManyTimeouts"}[1h]')  # pending

    # One instance runs the job, and the due time of both must advance.
    deployment.await_result("count(changes(pawl_job_due_timestamp_seconds[1h]) > 0) == 2")
    assert n_logged("starts its run", *apps)
    for app in apps:
        app.terminate(DEADLINE_S)
        app.start()
    deployment.await_scrapes()
    deployment.await_scrapes()
    deployment.await_clear()
    assert deployment.ever_fired() == set()


@contextlib.contextmanager
def full_memory(redis):
    redis("CONFIG", "SET", "maxmemory", "1")
    yield
    redis("CONFIG", "SET", "maxmemory", "0")


@contextlib.contextmanager
def failed_disk(redis):
    obstacle = Path(redis.path("dump.rdb"))
    obstacle.mkdir()
    redis("CONFIG", "SET", "save", "3600 1")
    redis("BGSAVE")
    yield
    obstacle.rmdir()
    redis("SAVE")


@contextlib.contextmanager
def postgresql_setting(server, name, value):
    server.sql(f"ALTER SYSTEM SET {name} = {value}")
    server.sql("SELECT pg_reload_conf()")
    yield
    server.sql(f"ALTER SYSTEM RESET {name}")
    server.sql("SELECT pg_reload_conf()")


def read_only(server):
    return postgresql_setting(server, "default_transaction_read_only", "on")


def missing_standby(server):
    return postgresql_setting(server, "synchronous_standby_names", "absent")


def small_etcd():
    return Etcd(options=["--quota-backend-bytes=1000000"])


@contextlib.contextmanager
def exceeded_quota(etcd):
    put = etcd.etcdctl_command("put", "large")
    done = subprocess.run(put, input=b"x" * 1100000, capture_output=True, check=False)
    assert b"space exceeded" in done.stderr
    yield
    etcd.etcdctl("alarm", "disarm")


@pytest.mark.parametrize(
    "create_store, incident",
    [
        (RedisServer, full_memory),
        (RedisServer, failed_disk),
        (PostgreSQL, read_only),
        (PostgreSQL, missing_standby),
        (small_etcd, exceeded_quota),
    ],
)
def test_store_that_refuses_writes(deployment, create_store, incident):
    store = deployment.enter_context(create_store())
    app = deployment.start_app(store)
    deployment.start_dashboard(store)
    deployment.start_prometheus()
    with incident(store):
        deployment.await_firing(
            "PawlStoreErrors", traffic=lambda: statuses([submit(app, order) for order in "123"])
        )
        expected = {"PawlStoreCheckFailed"}
        if incident is read_only:  # a client disconnects once it notices that this is no primary
            expected.add("PawlStoreUnreachable")
        until(lambda: deployment.alerts() & expected, deployment.alerts)
    deployment.await_clear()


def test_store_that_is_down_or_hangs(deployment, redis):
    deployment.start_dashboard(redis)
    deployment.start_prometheus()
    for begin, end in ((redis.kill, redis.start), (redis.pause, redis.resume)):
        begin()
        deployment.await_firing("PawlStoreUnreachable")
        end()
        deployment.await_clear()


def test_first_loss_of_each_process(deployment, redis):
    def lose_leadership():
        until(lambda: redis("DEL", "lock:stock-monitor"), app.log.read_text)

    app = deployment.start_app(redis)
    lose_leadership()
    until(
        lambda: re.search(r'"taken"\} 1', reply(curl(app.port, "/metrics"))[1]), app.log.read_text
    )
    deployment.start_prometheus()  # its first sample is already 1
    deployment.await_firing("PawlLockLost")
    deployment.await_clear()

    app.terminate(DEADLINE_S)
    app.start()
    deployment.await_scrapes()
    lose_leadership()  # the same series is 1 again
    deployment.await_firing("PawlLockLost")
    deployment.await_clear()
    assert deployment.ever_fired() == {"PawlLockLost"}


def test_hung_work_and_stuck_lock(deployment, redis):
    app = deployment.start_app(redis, "--MaxHold=00:00:30", "--PaymentMs=35000")
    deployment.start_prometheus()
    pawl(redis, "run", "--min-hold", "1h", "lock:order:stuck", "--", "true", code=0)
    deployment.await_firing("PawlManyTimeouts", traffic=lambda: reply(submit(app, "stuck")))
    with submit(app) as hung:
        deployment.await_firing("PawlMaxHoldReached")
        reply(hung)
    deployment.await_clear()
    assert deployment.ever_fired() == {"PawlManyTimeouts", "PawlMaxHoldReached"}


def test_job_that_is_overdue_and_then_fails(deployment, redis):
    pawl(redis, "run", "--min-hold", "1h", "lock:sales-report", "--", "true", code=0)
    deployment.start_app(redis)
    deployment.start_prometheus()
    deployment.await_firing("PawlJobOverdue")
    assert "PawlJobFailed" not in deployment.ever_fired()
    deployment.sql("ALTER TABLE Orders RENAME TO Missing")
    redis("DEL", "lock:sales-report")
    deployment.await_firing("PawlJobFailed")
    deployment.sql("ALTER TABLE Missing RENAME TO Orders")
    deployment.await_clear()


def test_job_without_an_instance_is_overdue(deployment, redis):
    app = deployment.start_app(redis)
    deployment.start_prometheus()
    app.terminate(DEADLINE_S)
    deployment.await_firing("PawlJobOverdue")
    app.start()
    deployment.await_clear()
