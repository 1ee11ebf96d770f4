"""Both servers notice within seconds that a store refuses grants, and that it grants again."""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from dashboard_servers import Dashboard, EmbeddedDashboard, until

import stores
from cases import skip_unless_permitted
from pawl_cli import pawl
from restricted_scripts import RestrictedScripts
from stores.cluster import Cluster
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer
from stores.redlock import Redlock
from stores.zookeeper import ZooKeeper

pytestmark = pytest.mark.slow

# Long enough for a busy machine, and shorter than the minute between two runs of the store checks.
SOON_S = 40


class Both(contextlib.ExitStack):
    """The two servers, on one store."""

    def __init__(self, folder: Path, url: str) -> None:
        super().__init__()
        self.folder, self.url = folder, url

    def __enter__(self) -> Any:
        with contextlib.ExitStack() as starting:
            self.boards = [
                starting.enter_context(server(self.folder, self.url))
                for server in (EmbeddedDashboard, Dashboard)
            ]
            self.await_refusal(None)
            self.enter_context(starting.pop_all())
        return self

    def await_all(self, route: str, condition: Callable[[Any], object]) -> None:
        for board in self.boards:
            until(lambda b=board: condition(json.loads(b.get(f"/api/{route}")[1])), SOON_S)

    def await_refusal(self, cause: str | None, is_fault: bool = True) -> None:
        """Wait until the list has this cause, or until it has none."""
        if cause is None:
            self.await_all("locks", lambda reply: "locks" in reply and not reply["refusals"])
        else:
            self.await_all("locks", lambda reply: cause in str(reply["refusals"]))
        up = f"\npawl_store_up {int(cause is None or not is_fault)}\n"
        until(lambda: up in self.boards[1].get("/metrics")[1], SOON_S)

    def assert_counts_down(self) -> None:
        def seconds(reply: Any) -> int:
            return next(int(f["args"][0]) for f in reply["refusals"] if f["id"] == "recovering")

        self.await_refusal("grants no locks for", is_fault=False)
        assert "\npawl_store_recovering 1\n" in self.boards[1].get("/metrics")[1]
        first = seconds(self.boards[1].api("locks"))
        self.await_all("locks", lambda reply: reply["refusals"] and seconds(reply) < first)


def test_redis(redis: RedisServer, tmp_path: Path) -> None:
    absent = socket.socket()  # reserves a port on which nothing listens
    absent.bind(("127.0.0.1", 0))
    faults = [
        ("NOREPLICAS", "CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"),
        ("OOM", "CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
        ("READONLY", f"REPLICAOF 127.0.0.1 {absent.getsockname()[1]}", "REPLICAOF NO ONE"),
    ]
    redis("SAVE")  # sets the count of changes to 0
    with absent, Both(tmp_path, redis.url) as both:
        for cause, fault, repair in faults:
            both.await_all("doctor", lambda reply: reply.get("worst") not in (None, "fail"))
            redis(*fault.split())
            both.await_refusal(cause)
            both.await_all("doctor", lambda reply: reply.get("worst") == "fail")
            redis(*repair.split())
            both.await_refusal(None)
        both.await_all("doctor", lambda reply: reply.get("worst") not in (None, "fail"))
    assert b"rdb_changes_since_last_save:0" in redis("INFO")


def test_failed_check_is_repeated_soon_and_is_no_refusal(
    redis: RedisServer, tmp_path: Path
) -> None:
    with Both(tmp_path, redis.unprotected_url) as both:
        both.await_all("doctor", lambda reply: "AOF is disabled" in str(reply))
        both.await_refusal(None)
        redis("CONFIG", "SET", "appendonly", "yes")
        both.await_all("doctor", lambda reply: "AOF is enabled" in str(reply))


def test_cluster_that_hides_info_from_scripts(tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        node = cluster.primary()
        with RestrictedScripts(node.port, "name == 'INFO'", "ERR not allowed") as service:
            node("CONFIG", "SET", "cluster-announce-port", service.port)
            until(lambda: node("CLUSTER", "SLOTS")[0][2][1] == service.port, SOON_S)
            with Dashboard(tmp_path, service.url) as board:
                assert "scripts cannot read INFO" in str(board.api("locks")["refusals"])


def test_recovery_period_of_redis_counts_down(redis: RedisServer, tmp_path: Path) -> None:
    url = f"{redis.url}?recovery_period=10m"
    pawl(url, "init", "--force", code=0)
    with Both(tmp_path, url) as both:
        redis("FLUSHALL")
        assert pawl(url, "run", "-n", "k", "--", "true").code != 0
        both.assert_counts_down()
        pawl(url, "init", "--force", code=0)
        both.await_refusal(None)


def test_redlock_refuses_only_without_a_majority(tmp_path: Path) -> None:
    with Redlock(size=3) as store, Both(tmp_path, store.url) as both:
        for node in store.members[:2]:
            node("CONFIG", "SET", "maxmemory", 1)
        both.await_refusal("OOM")
        store.members[1]("CONFIG", "SET", "maxmemory", 0)
        both.await_refusal(None)


@pytest.mark.parametrize("name", ["sentinel", "cluster"])
def test_one_full_primary(name: str, tmp_path: Path) -> None:
    with stores.create(name) as store, Both(tmp_path, store.url) as both:
        primary = [server for server in store.members if server("ROLE")[0] == b"master"][-1]
        primary("CONFIG", "SET", "maxmemory", 1)
        both.await_refusal("OOM")
        primary("CONFIG", "SET", "maxmemory", 0)
        both.await_refusal(None)


def test_postgresql(tmp_path: Path) -> None:
    def require_standby(name: str) -> None:
        store.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        store.sql("SELECT pg_reload_conf()")

    with PostgreSQL() as store:
        url = f"{store.url}?recovery_period=10m"
        pawl(url, "run", "k", "--", "true", code=0)
        with Both(tmp_path, url) as both:
            require_standby("absent")
            both.await_refusal("too few are connected")
            require_standby("")
            both.await_refusal(None)
            store.sql("UPDATE pawl.state SET promoted_at = now()")
            assert pawl(url, "run", "-n", "k", "--", "true").code != 0
            both.assert_counts_down()


def test_etcd(tmp_path: Path) -> None:
    with Etcd(options=["--quota-backend-bytes=1000000"]) as etcd, Both(tmp_path, etcd.url) as both:
        put = etcd.etcdctl_command("put", "large")
        subprocess.run(put, input=b"x" * 1100000, capture_output=True, check=False)
        both.await_refusal("NOSPACE")
        etcd.etcdctl("alarm", "disarm")
        both.await_refusal(None)


def test_zookeeper(tmp_path: Path) -> None:
    client = pytest.importorskip("kazoo.client")
    security = pytest.importorskip("kazoo.security")
    with ZooKeeper(size=1) as store, Both(tmp_path, store.url) as both:
        kazoo = client.KazooClient(f"127.0.0.1:{store.members[0].port}", timeout=30)
        kazoo.start(SOON_S)
        both.callback(kazoo.close)
        both.callback(kazoo.stop)
        kazoo.ensure_path("/pawl")
        kazoo.set_acls("/pawl", [security.make_acl("world", "anyone", read=True, admin=True)])
        assert pawl(store, "run", "-n", "k", "--", "true").code != 0
        both.await_refusal("CREATE")
        kazoo.set_acls("/pawl", security.OPEN_ACL_UNSAFE)
        both.await_refusal(None)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 64 KiB. It is mounted in another process's namespace, and ends with that."""
    mount = ["unshare", "--map-root-user", "--mount", "sh", "-c"]
    script = 'mount -t tmpfs -o size=64k tmpfs "$0"'
    (folder := tmp_path / "disk").mkdir()
    skip_unless_permitted(*mount, script, str(folder))
    command = [*mount, f"{script} && echo && exec cat", str(folder)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline()
        yield Path(f"/proc/{process.pid}/root{folder}")


def test_file(small_disk: Path, tmp_path: Path) -> None:
    with Both(tmp_path, small_disk.as_uri()) as both:
        with contextlib.suppress(OSError):
            (small_disk / "filler").write_bytes(bytes(65536))
        both.await_refusal("No space left")
        (small_disk / "filler").unlink()
        both.await_refusal(None)
