"""A daily job is due while its application restarts, on real stores that keep or lose their data."""

import contextlib
import json
import shutil
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path

import pytest

import dotnet_sdk
import stores
from cases import await_true
from dotnet_apps import n_logged, running_app
from pawl_cli import Job, pawl
from stores.base import Store
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

pytestmark = pytest.mark.slow

DUE = "2030-01-04T01:00:00"  # 02:00 in Berlin
NEXT_DUE = "2030-01-05T01:00:00"
DEADLINE_S = 120


class Application(contextlib.ExitStack):
    """Instances of dotnet_host that follow each other."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder, self.command = folder, [*dotnet_sdk.host_command(), "--Cron=0 2 * * *"]
        self.instances: list = []

    def set_clock(self, after_due_s: float) -> None:
        due = datetime.fromisoformat(f"{DUE}+00:00").timestamp()
        (self.folder / "new").write_text(str(due + after_due_s - time.time()))
        (self.folder / "new").replace(self.folder / "shift")

    def launch(self, store: Store | RedisServer, after_due_s: float) -> None:
        self.set_clock(after_due_s)
        log = self.folder / f"{len(self.instances)}.log"
        command = [*self.command, "--HasLeader=false"]
        self.instances.append(self.enter_context(running_app(command, store, log, cwd=self.folder)))

    def start(self, store: Store | RedisServer, after_due_s: float) -> None:
        """Start an instance, and wait until it has dealt with all earlier runs."""
        self.launch(store, after_due_s)
        await_checkpoint(store, DUE if after_due_s < 0 else NEXT_DUE)

    def run_and_stop(self, store: Store | RedisServer) -> None:
        self.set_clock(0)
        await_checkpoint(store, NEXT_DUE)
        self.stop()

    def stop(self) -> None:
        self.instances[-1].terminate(DEADLINE_S)

    def outcome(self) -> dict[str, int]:
        self.stop()
        texts = {"runs": "job begin", "missed": "job missed its", "unknown": "may have missed"}
        counts = {key: n_logged(text, *self.instances) for key, text in texts.items()}
        return {key: count for key, count in counts.items() if count}


def await_checkpoint(store: Store | RedisServer, due: str) -> None:
    def is_written() -> bool:
        locks = pawl(store, "ls", "--json", "job:next-*").out
        return f":{due}Z/" in locks and '"min-hold"' in locks

    await_true(is_written, f"the checkpoint {due}", DEADLINE_S)


@pytest.fixture
def application(tmp_path: Path) -> Iterator[Application]:
    with Application(tmp_path) as running:
        yield running
    for instance in running.instances:
        print(instance.log.read_text())


@pytest.mark.parametrize(
    "name", ["redis", "sentinel", "cluster", "redlock", "postgresql", "file", "etcd"]
)
def test_run_starts_late_if_the_store_can_prove_its_data(
    application: Application, name: str
) -> None:
    with stores.create(name) as store:
        application.start(store, -7200)
        application.stop()
        application.start(store, 2)
        assert application.outcome() == ({"missed": 1} if name == "etcd" else {"runs": 1})


def test_run_starts_late_after_a_crash(application: Application, redis: RedisServer) -> None:
    application.start(redis, -7200)
    application.instances[0].kill()
    application.start(redis, 2)
    assert application.outcome() == {"runs": 1}


def test_checkpoint_is_written_after_an_equal_write_was_abandoned(
    application: Application, redis: RedisServer
) -> None:
    def checkpoint() -> dict:
        return json.loads(pawl(redis, "ls", "--json", "job:next-*").out)[0]

    application.start(redis, -7200)
    application.stop()
    name, owner = checkpoint()["name"], checkpoint()["owner"]
    pawl(redis, "break", "--now", "--yes", name, code=0)
    with Job(redis, "--label", owner.partition(":")[2], name=name) as abandoned:
        abandoned.token()
        application.launch(redis, -7200)
        await_true(lambda: checkpoint()["waiters"], "the instance's write", DEADLINE_S)
        abandoned.finish()
    await_checkpoint(redis, DUE)


def test_earlier_restart_of_the_store_does_not_matter(
    application: Application, redis: RedisServer
) -> None:
    application.start(redis, -7200)
    redis("SAVE")
    redis.restart()
    pawl(redis, "run", "--wait", "1m", "ready", "--", "true", code=0)
    application.stop()
    application.start(redis, 2)
    assert application.outcome() == {"runs": 1}


@pytest.mark.parametrize(
    "lose_data, report",
    [
        pytest.param(lambda redis: redis.restart(), "missed", id="snapshot"),
        pytest.param(lambda redis: redis("DEBUG", "RELOAD", "NOSAVE"), "missed", id="reload"),
        pytest.param(lambda redis: redis("FLUSHDB"), "unknown", id="flush"),
    ],
)
def test_redis_that_loses_the_record_causes_no_repeat(
    application: Application, lose_data: Callable[[RedisServer], object], report: str
) -> None:
    with RedisServer("--enable-debug-command", "yes") as redis:
        application.start(redis, -7200)
        application.stop()
        redis("SAVE")
        application.start(redis, 2)
        application.stop()
        lose_data(redis)
        application.start(redis, 10)
        assert application.outcome() == {"runs": 1, report: 1}


def test_failover_to_a_lagging_replica_causes_no_repeat(application: Application) -> None:
    with (
        RedisServer("--repl-diskless-sync-delay", "0", tcp=True) as primary,
        RedisServer() as replica,
    ):
        replica("REPLICAOF", "127.0.0.1", primary.port)
        await_true(lambda: b"link_status:up" in replica("INFO", "replication"), "the replica")
        application.start(primary, -7200)
        await_true(lambda: replica("KEYS", "job:next-*"), "the replicated checkpoint")
        replica("REPLICAOF", "NO", "ONE")
        application.run_and_stop(primary)
        application.start(replica, 10)
        assert application.outcome() == {"runs": 1, "missed": 1}


def test_restored_postgresql_table_causes_no_repeat(application: Application) -> None:
    with PostgreSQL() as store:
        application.start(store, -7200)
        application.stop()
        store.sql("CREATE TABLE backup AS TABLE pawl.entry")
        application.start(store, 2)
        application.stop()
        store.sql("TRUNCATE pawl.entry; INSERT INTO pawl.entry TABLE backup")
        application.start(store, 10)
        assert application.outcome() == {"runs": 1, "missed": 1}


def test_restored_folder_causes_no_repeat(application: Application, tmp_path: Path) -> None:
    with stores.create("file") as store:
        folder = store.path
        application.start(store, -7200)
        shutil.copytree(folder, tmp_path / "backup")
        application.run_and_stop(store)
        for file in folder.glob("pawl-??"):
            file.unlink()
        shutil.copytree(tmp_path / "backup", folder, dirs_exist_ok=True)
        application.start(store, 10)
        assert application.outcome() == {"runs": 1, "missed": 1}
