"""The alert rules in real incidents. Prometheus scrapes examples/aspnet and the dashboard."""

import contextlib
import json
import os
import re
import sqlite3
import subprocess
from pathlib import Path

import pytest

import dotnet_sdk
from dotnet_apps import curl, n_logged, reply, running_app, statuses
from monitoring import DEADLINE_S, Monitoring, until
from pawl_cli import pawl
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip(".NET cannot load an instrumented library", allow_module_level=True)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def submit(app, order="1001"):
    body = json.dumps({"orderId": order, "userId": "u001"})
    return curl(app.port, "/api/order/submit", "--json", body)


class Deployment(Monitoring):
    def start_app(self, store, *settings):
        dotnet_sdk.build("tests/bindings/dotnet/Tests.csproj")
        program = dotnet_sdk.assembly("OrderApi")
        command = [dotnet_sdk.find(), program, "--contentRoot", program.parent, *settings]
        log = self.folder / f"app{len(self.targets)}.log"
        app = self.enter_context(running_app(command, store, log, cwd=self.folder))
        self.targets.append(f"127.0.0.1:{app.port}")
        return app

    def sql(self, statement):
        with contextlib.closing(sqlite3.connect(self.folder / "orders.db", 60)) as database:
            database.execute(statement)


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path) as running:
        yield running


def test_healthy_system_fires_nothing(deployment, redis):
    apps = [deployment.start_app(redis, "--PaymentMs=10000") for _ in range(2)]
    deployment.start_dashboard(redis.unprotected_url)  # fails a check that must fire no alert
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
    # One incident shows that the default interval of one minute is enough.
    deployment.start_dashboard(store, *([] if incident is full_memory else ["--check-interval=2s"]))
    deployment.start_prometheus()
    with incident(store):
        deployment.await_firing(
            "PawlStoreErrors", traffic=lambda: statuses([submit(app, order) for order in "123"])
        )
        expected = {"PawlStoreCheckFailed"}
        if incident is read_only:  # a client disconnects once it notices that this is no primary
            expected.add("PawlStoreUnreachable")
        if incident is missing_standby:
            # A commit that waits for the standby keeps the advisory locks of its lock names. The
            # dashboard's scan then times out on those names, and a failed scan runs no checks.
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


def test_job_whose_name_another_application_uses_fails(deployment, redis, tmp_path):
    (tmp_path / "shift").write_text("10")  # the other application's clock is ahead, so it wins
    other = [*dotnet_sdk.host_command(), "--Job=lock:sales-report", "--Cron=* * * * *"]
    with running_app(other, redis, tmp_path / "other.log", cwd=tmp_path):
        app = deployment.start_app(redis)
        deployment.start_prometheus()
        deployment.await_firing("PawlJobFailed")
    assert n_logged("a different job with the same name has taken that run: TestHost/Job", app)


def test_job_without_an_instance_is_overdue(deployment, redis):
    app = deployment.start_app(redis)
    deployment.start_prometheus()
    app.terminate(DEADLINE_S)
    deployment.await_firing("PawlJobOverdue")
    app.start()
    deployment.await_clear()
