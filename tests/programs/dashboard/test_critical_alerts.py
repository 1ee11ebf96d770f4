"""With the dashboard alone, a critical alert is active exactly while a real lock keeps failing."""

import itertools
import shlex
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from cases import await_true
from monitoring import DEADLINE_S, Monitoring
from pawl_cli import pawl
from stores.base import Store
from stores.cluster import Cluster
from stores.etcd import Etcd
from stores.file import STORE as Files
from stores.postgresql import PostgreSQL
from stores.redlock import Redlock
from stores.sentinel import Sentinel, data_server
from stores.zookeeper import ZooKeeper

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# How long a lock must keep working, or failing, before the alerts are judged. The first covers a
# run of the store checks, a scrape and an evaluation. The second outlasts a failover.
WORKS_S, FAILS_S = 6, 15
# A failover would otherwise stop locks for 30 s.
SHORT_RECOVERY = "recovery_period=2s"
# On Cluster, these hash tags belong to the three shards.
TAGS = ("b", "c", "a")
MIN_REPLICAS = ("--min-replicas-to-write", "1")


class Observer(Monitoring):
    """Dashboards for the given URLs, and Prometheus."""

    def start(self, *urls):
        self.urls = urls
        for url in urls:
            self.start_dashboard(url, "--check-interval", "1s")
        self.start_prometheus()

    def watch(self, *urls):
        """Start monitoring a healthy store."""
        self.start(*urls)
        self.await_agreement("healthy", must_work=True)

    def locks_work(self):
        """Each try has new names, because a failed one can leave its lock taken for a lease."""
        return all(
            pawl(url, "run", "--wait", "1s", f"{{{tag}}}{time.time()}", "--", "true").code == 0
            for url, tag in itertools.product(self.urls, TAGS)
        )

    def critical(self, state="pending|firing"):
        alerts = self.query(f'ALERTS{{severity="critical",alertstate=~"{state}"}}')
        return [series["metric"] for series in alerts]

    def await_agreement(self, step, must_work=False):
        """Wait until the alerts have agreed with the lock for a while. Return whether it works."""
        deadline, state = time.monotonic() + DEADLINE_S, None
        while True:
            works, alerts, now = self.locks_work(), self.critical(), time.monotonic()
            if state != (works, bool(alerts)):
                state, changed_at = (works, bool(alerts)), now
            steady_s = now - changed_at
            if works and not alerts and steady_s >= WORKS_S:
                return True
            if not works and not must_work and steady_s >= FAILS_S:
                if len({alert["instance"] for alert in self.critical("firing")}) == len(self.urls):
                    return False
            assert now < deadline, f"{step}: locks {'work' if works else 'fail'}; alerts: {alerts}"
            time.sleep(0.5)

    def take_down(self, members, fault):
        """Apply the fault to one member after another until locks fail, and then undo it."""
        repairs = []
        for member in members:
            repairs.append(fault(member))
            if not self.await_agreement(f"{len(repairs)} down"):
                break
        else:
            pytest.fail("locks work although all these members are down")
        while repairs:
            repairs.pop()()
            self.await_agreement(f"{len(repairs)} still down", must_work=not repairs)


@pytest.fixture
def observer(tmp_path):
    with Observer(tmp_path) as running:
        yield running


class Replicated(Store):
    """A Redis primary with two replicas and no automatic failover."""

    def __init__(self, query="", args=()):
        super().__init__()
        self.query, self.args = query, args

    def configure(self):
        primary = data_server(self.folder / "primary", args=self.args)
        self.members = [primary, *(data_server(self.folder / name, primary) for name in "ab")]
        self.url = f"redis://127.0.0.1:{primary.port}{self.query}"


def crash(member):
    member.kill()
    return member.spawn  # a member of a quorum may become ready only with the next one


def hang(member):
    member.pause()
    return member.resume


def fill_memory(server):
    server("CONFIG", "SET", "maxmemory", "1")
    return lambda: server("CONFIG", "SET", "maxmemory", "0")


def acl_url(store, *options):
    """Create the user that pawl acl prints, also for after a restart. Return its URL."""
    user = "operator" if options else "app"
    rule = shlex.split(pawl(None, "acl", "--user", user, *options, code=0).out)
    for server in getattr(store, "servers", store.members):
        server(*rule)
        if hasattr(server, "config"):
            server("CONFIG", "REWRITE")
        else:
            server.argv += ["--user", *rule[2:]]
    return store.url.replace("://", f"://{user}:PASSWORD@")


@pytest.mark.parametrize("fault", [crash, hang])
def test_sentinels(observer, fault):
    store = observer.enter_context(Sentinel())
    observer.watch(store.url, acl_url(store))
    observer.take_down(store.sentinels, fault)


def test_servers_of_sentinel(observer):
    store = observer.enter_context(Sentinel(is_initialized=False))
    store.url += f"?{SHORT_RECOVERY}"
    pawl(store, "init", "--force", code=0)
    store.await_monitoring()
    observer.watch(store.url)
    primary, successor, replica = store.servers
    observer.take_down([replica, primary, successor], crash)


def test_cluster(observer):
    store = observer.enter_context(Cluster(query=SHORT_RECOVERY))
    observer.watch(store.url, acl_url(store))
    observer.take_down([store.replica("a"), store.primary("b"), store.primary("a")], crash)


@pytest.mark.parametrize("fault", [crash, hang, fill_memory])
def test_redlock(observer, fault):
    store = observer.enter_context(Redlock(size=3, query=SHORT_RECOVERY))
    observer.watch(store.url, acl_url(store))
    observer.take_down(store.members, fault)


def test_redlock_with_one_server_under_two_addresses(observer):
    store = observer.enter_context(Redlock(size=3))
    first, second, _ = (f"127.0.0.1:{node.port}" for node in store.members)
    observer.start(f"redlock://{first},{second},{first.replace('127.0.0.1', 'localhost')}")
    assert not observer.await_agreement("a duplicate node")


@pytest.mark.parametrize(
    "settings", [{"args": MIN_REPLICAS}, {"query": "?replica_acks=1"}], ids=["min-replicas", "acks"]
)
def test_redis_with_replicas(observer, settings):
    store = observer.enter_context(Replicated(**settings))
    observer.watch(store.url, acl_url(store))
    observer.take_down(store.members[::-1], crash)


@pytest.mark.parametrize("create_store", [Etcd, ZooKeeper])
def test_consensus_store(observer, create_store):
    store = observer.enter_context(create_store(size=3))
    observer.watch(store.url)
    leader = store.leader()
    observer.take_down(sorted(store.members, key=lambda member: member is not leader), crash)


@pytest.mark.parametrize("synchronous", ["", "ANY 1 (east, west)", "2 (*)", '"East"'])
def test_postgresql(observer, synchronous):
    store = observer.enter_context(PostgreSQL(n_standbys=2))
    primary, east, west = store.servers
    for standby, name in ((east, "east"), (west, "west")):
        standby.argv.append(f"--cluster_name={name}")
        standby.restart()
    store.sql("CREATE ROLE app LOGIN PASSWORD 'app'; GRANT CREATE ON DATABASE postgres TO app")
    store.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{synchronous}'")
    store.sql("SELECT pg_reload_conf()")
    observer.watch(store.url.replace(f"pawl:{store.password}", "app:app"))
    observer.take_down([east, west, primary], crash)


def install(observer, package):
    """Return the folder with the programs of another server version."""
    if not shutil.which("micromamba"):
        pytest.skip(f"micromamba is needed to install {package}")
    folder = Path(observer.enter_context(tempfile.TemporaryDirectory(prefix="pawl-test-")))
    folder.chmod(0o755)  # PostgreSQL runs as another user
    command = ["micromamba", "create", "-q", "-y", "-p", folder / "server", "-c", "conda-forge"]
    subprocess.run([*command, package], check=True)
    return folder / "server/bin"


def versions(*packages):
    return [pytest.param(package, marks=pytest.mark.other_version) for package in packages]


@pytest.mark.parametrize(
    "package", [None, *versions("redis-server=6.2", "redis-server=8.8", "valkey-server=9.1")]
)
def test_healthy_redis(observer, monkeypatch, package):
    if package:
        program = install(observer, package) / package.partition("=")[0]
        monkeypatch.setenv("PAWL_REDIS_SERVER", str(program))
    urls = []
    for store in (Replicated(args=MIN_REPLICAS), Sentinel(), Cluster(), Redlock(size=3)):
        observer.enter_context(store)
        urls += [store.url, acl_url(store), acl_url(store, "--operator")]
    observer.watch(*urls)


def test_healthy_files(observer):
    observer.watch(observer.enter_context(Files()).url)


@pytest.mark.parametrize("package", versions("postgresql=12", "postgresql=18"))
def test_healthy_postgresql(observer, monkeypatch, package):
    monkeypatch.setenv("PAWL_POSTGRESQL_BIN", str(install(observer, package)))
    store = observer.enter_context(PostgreSQL(n_standbys=1))
    assert store.sql("SHOW server_version").startswith(package.partition("=")[2])
    store.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
    store.sql("SELECT pg_reload_conf()")
    observer.watch(store.url)


def test_failed_snapshot_is_critical_only_if_it_stops_writes(observer, redis):
    def stop_writes(server):
        server("CONFIG", "SET", "stop-writes-on-bgsave-error", "yes")
        return lambda: server("CONFIG", "SET", "stop-writes-on-bgsave-error", "no")

    redis("CONFIG", "SET", "stop-writes-on-bgsave-error", "no")
    redis("CONFIG", "SET", "save", "3600 1")
    # Redis listens before it loads dump.rdb, and exits if that fails. So wait for a reply first.
    Path(redis.path("dump.rdb")).mkdir()
    redis("BGSAVE")
    await_true(lambda: b"rdb_last_bgsave_status:err" in redis("INFO"), "the failure")
    observer.watch(redis.url)
    observer.take_down([redis], stop_writes)


def test_missing_permission_is_a_warning(observer):
    redis = observer.enter_context(Replicated())
    etcd = observer.enter_context(Etcd())
    for command in (
        "user add root:root",
        "user grant-role root root",
        "role add reader",
        "role grant-permission reader read --from-key /",
        "user add reader:reader",
        "user grant-role reader reader",
        "auth enable",
    ):
        etcd.etcdctl(*command.split())
    dashboards = {
        "'scan'": observer.start_dashboard(acl_url(redis)),
        "refuses writes": observer.start_dashboard(
            etcd.url.replace("://", "://reader:reader@") + "/locks/"
        ),
    }
    observer.start_prometheus()
    observer.await_result('count(ALERTS{alertname="PawlDashboardDenied",alertstate="firing"}) == 2')
    assert observer.ever_fired() == {"PawlDashboardDenied"}
    for permission, dashboard in dashboards.items():
        assert dashboard.log.read_text().count(permission) == 1
