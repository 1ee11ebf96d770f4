"""examples/kubernetes/pre-stop.sh. The recovery period is an hour, so no test can sit one out."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_switchover import (
    NEVER_MS,
    assert_busy,
    assert_granted,
    assert_recovering,
    needs_redis_7,  # noqa: F401
    sentinel,
)

from actor import Actor
from cases import await_true
from maintenance import switch_over, restart_all, run_hook, running_hook
from pawl_cli import pawl
from stores.cluster import Cluster
from stores.redis import RedisServer

pytestmark = pytest.mark.slow
KEYS = "abk"  # one on each of three shards
LEASE_MS = 600000
STORES = {
    "sentinel": lambda: sentinel(
        n_sentinels=3, failover_timeout_ms=NEVER_MS, password="secret", sentinel_password="other"
    ),
    "cluster": lambda: cluster(shards=3),
}


def cluster(**options):
    """On Redis 7.0, a replica repeats an election only after four node timeouts. That must fit
    into the hook's timeout, in case the machine stalls during the first one."""
    more = ["--cluster-node-timeout", 40000, "--enable-debug-command", "yes"]
    return Cluster(more=more, **options)


def url_of(store):
    return f"{store.url}{'&' if '?' in store.url else '?'}recovery_period=1h"


@contextlib.contextmanager
def traffic(url):
    def lock_until_stopped():
        for number in itertools.takewhile(lambda _: not stop.wait(0.05), itertools.count()):
            actor.acq(number, key=f"{{{KEYS[number % 3]}}}{number}", wait=1000, hold=0)

    stop = threading.Event()
    with Actor(url) as actor, ThreadPoolExecutor() as pool:
        locking = pool.submit(lock_until_stopped)
        try:
            yield
        finally:
            stop.set()
        locking.result()


@pytest.mark.parametrize("kind", STORES)
def test_rolling_restart_of_a_busy_store(kind):
    with STORES[kind]() as store, Actor(url := url_of(store)) as holder:
        for key in KEYS:
            holder.hold(key, key, LEASE_MS)
        with traffic(url):
            restart_all(store)
        assert_busy(url)
        for key in KEYS:
            assert holder.release(key) == "PAWL_OK"
            assert_granted(url, key)


@pytest.mark.parametrize("kind", STORES)
def test_rolling_restart_of_an_idle_store(kind):
    with STORES[kind]() as store, Actor(url_of(store)) as client:
        for key in KEYS:
            client.hold(key, key)
            assert client.release(key) == "PAWL_OK"
        restart_all(store)
        for key in KEYS:
            assert client.acquire(f"{key}2", key=key, wait=15000) == "PAWL_OK"


@pytest.mark.parametrize("has_ended", [True, False])
def test_failover_after_a_migration_is_proven_only_if_that_has_ended(has_ended):
    with cluster(shards=2) as store:
        url, source = url_of(store), store.primary()
        assert store.primary("b") is source
        pawl(url, "acquire", "--lease", "10m", "k", code=0)
        migration = store.begin_migration()
        migration.move("k")
        if has_ended:
            migration.finish()
            with traffic(url):
                switch_over(store, source)
            assert_granted(url, "b")
            assert_busy(url)
        else:
            with running_hook(store, source) as hook:
                assert any("is the new primary" in line for line in hook.stdout)
            assert_recovering(url, "b")


def test_hook_waits_for_each_database_and_prefix_until_its_timeout():
    with sentinel() as store, traffic(url_of(store)):
        pawl(f"{store.url}/3?prefix=cron:", "init", "--force", code=0)
        done = run_hook(store, store.primary(), TIMEOUT_S=12)
        assert done.returncode == 1 and "within 12 s" in done.stdout
        if "saw no proof" in done.stdout:  # A slow machine times out at an earlier step.
            assert "database 3, prefix 'cron:'" in done.stdout


def test_hook_repeats_a_cluster_failover_that_timed_out():
    failover_start_packet = 8
    with cluster(shards=1) as store, traffic(url_of(store)):
        primary = store.primary()
        primary("DEBUG", "DROP-CLUSTER-PACKET-FILTER", failover_start_packet)
        with running_hook(store, primary) as hook:
            log = store.replica().log
            await_true(lambda: "failover timed out" in log.read_text(), "the first attempt", 90)
            primary("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
            assert hook.wait() == 0, hook.stdout.read()


def test_hook_pauses_no_writes_while_the_sentinel_is_in_tilt_mode():
    with sentinel() as store:
        store.await_monitoring()
        primary, (only,) = store.primary(), store.sentinels
        only("SENTINEL", "DEBUG", "tilt-trigger", 1)
        await_true(lambda: b"sentinel_tilt:1" in only("INFO"), "TILT mode")
        assert run_hook(store, primary, TIMEOUT_S=4).returncode == 1
        assert not primary.calls(r"client\|pause")


def test_refused_failover_leaves_the_primary_as_it_was():
    with sentinel() as store:
        primary = store.primary()
        primary("CONFIG", "SET", "repl-ping-replica-period", 7)
        store.sentinels[0]("ACL", "SETUSER", "default", "-sentinel|failover")
        done = run_hook(store, primary)
        assert done.returncode == 1 and "refused the failover" in done.stdout
        assert primary("CONFIG", "GET", "repl-ping-replica-period")[1] == b"7"
        assert primary.calls(r"client\|unpause") == 1


def test_hook_passes_over_a_replica_that_hangs():
    with cluster(shards=1, replicas=2) as store:
        primary = store.primary()
        first_id = primary("CLUSTER", "REPLICAS", primary.id)[0].split()[0]
        healthy, hanging = sorted(store.members[1:], key=lambda node: node.id == first_id)
        hanging.pause()
        with traffic(url_of(store)):
            switch_over(store, primary)
        assert healthy("ROLE")[0] == b"master"


@pytest.mark.parametrize("password, code", [("right-secret", 0), ("wrong-secret", 1)])
def test_hook_logs_in_over_tls_and_prints_no_password(password, code):
    options = ["--requirepass", "right-secret", "--replicaof", "127.0.0.1", "1"]
    with RedisServer(*options, "--tls-auth-clients", "no", tls=True) as replica:
        done = run_hook(
            None,
            replica,
            REDIS_PORT=replica.tls_port,
            REDIS_OPTIONS=f"--tls --cacert {replica.path('ca.crt')}",
            REDISCLI_AUTH=password,
        )
        assert done.returncode == code and "secret" not in done.stdout
