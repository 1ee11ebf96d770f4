#!/usr/bin/env python3
"""Measures how long each event stops grants, for docs/faults.md and the pages in docs/backends.

The selected events run at the same time, each on its own store. That takes 90 s, or up to 4 minutes
with maintenance. Select only a few on a small machine."""

import argparse
import contextlib
import itertools
import statistics
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))

import maintenance  # noqa: E402
from actor import Actor  # noqa: E402
from cases import await_true  # noqa: E402
from pawl_cli import pawl  # noqa: E402
from proxy import ReplicationDelay  # noqa: E402
from stores.cluster import Cluster, slot_of  # noqa: E402
from stores.etcd import Etcd  # noqa: E402
from stores.file import Files  # noqa: E402
from stores.postgresql import PostgreSQL  # noqa: E402
from stores.redis import Redis  # noqa: E402
from stores.redlock import Redlock  # noqa: E402
from stores.sentinel import Sentinel  # noqa: E402
from stores.zookeeper import ZooKeeper  # noqa: E402

N_HOLDERS = 10
N_JOBS = 10
JOB_S = 3
OBSERVE_S = 64
RECOVERY_S = 33
# Hash tags on every shard. A rebalance moves the lowest slots of a shard, such as that of "3".
CLUSTER_TAGS = ["k", "a", "b", "3"]


class Protected(Redis):
    def initialize(self):
        self.url += "?recovery_period=30s"
        pawl(self, "init", code=0)


class ShortSentinel(Sentinel):
    def configure(self):
        super().configure()
        self.url += "?recovery_period=15s"


def short_sentinel():
    return ShortSentinel(down_after_ms=5000)


def short_cluster():
    return Cluster(query="recovery_period=15s")


def sentinel():
    return Sentinel(down_after_ms=5000)


def cluster(node_timeout_ms=5000):
    return Cluster(more=["--cluster-node-timeout", node_timeout_ms])


class ProxiedCluster(Cluster):
    """The replica of the holders' shard reaches its primary through `proxy`."""

    def initialize(self):
        super().initialize()
        primary, replica = self.primary(), self.replica()
        self.proxy = ReplicationDelay(primary.port)
        primary("CONFIG", "SET", "cluster-announce-bus-port", primary.port + 10000)
        primary("CONFIG", "SET", "cluster-announce-port", self.proxy.port)
        await_true(lambda: replica("ROLE")[2:4] == [self.proxy.port, b"connected"], "the proxy")


def etcd():
    return Etcd(size=3)


def zookeeper():
    return ZooKeeper(size=3, tick_ms=2000)


def postgresql():
    return PostgreSQL(n_standbys=1, settings={"fsync": "on"})


class PromotedCluster(Cluster):
    """Each primary has been promoted, as after an upgrade. `spares` are shards without slots."""

    def initialize(self):
        super().initialize()
        self.spares = [self.add_shard(), self.add_shard()]
        for tag in "kab":
            self.failover(tag)
            pawl(self, "run", "--wait", "15s", tag, "--", "true", code=0)
            self.await_healthy()
        time.sleep(RECOVERY_S)


def rebalance(store, empty):
    weights = [f"{node.id.decode()}={int(node not in empty)}" for node in store.primaries()]
    maintenance.rebalance(store, "--cluster-use-empty-masters", "--cluster-weight", *weights)


def grow(store):
    rebalance(store, empty=store.spares[1:])
    time.sleep(5)
    rebalance(store, empty=[])


def drain(store):
    rebalance(store, empty=[store.primary(), *store.spares])


def rebalance_and_restart(store):
    maintenance.rebalance(store, "--cluster-weight", f"{store.primary().id.decode()}=2")
    maintenance.restart_all(store)


def migrate_atomically(store):
    source, target, slot = store.primary(), store.spares[0], slot_of("k")
    commands = b" ".join(source("CLUSTER", "HELP"))
    if b"MIGRATESLOTS" in commands:
        source("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot - 2000, slot, "NODE", target.id)
    elif b"MIGRATION" in commands:
        target("CLUSTER", "MIGRATION", "IMPORT", slot - 2000, slot)
    else:
        raise unittest.SkipTest("needs Valkey 9 or Redis 8.4 in PAWL_REDIS_SERVER")
    await_true(lambda: target("DBSIZE") and store.primary() is target, "the migration", 60)


def switch_over(store):
    maintenance.switch_over(store, store.primary())


def restart_with_helm_hook(store):
    """The steps of the Bitnami chart: the old primary stops without becoming a replica."""
    old = store.primary()
    old("CLIENT", "PAUSE", 22000, "WRITE")
    new = store.failover()
    old.argv += ["--replicaof", "127.0.0.1", str(new.port)]
    maintenance.restart(store, old)


def shut_down_with_failover(store):
    old = store.primary()
    if b"valkey_version" not in old("INFO", "server"):
        raise unittest.SkipTest("needs Valkey 9 in PAWL_REDIS_SERVER")
    old("CONFIG", "SET", "shutdown-on-sigterm", "failover")
    old.terminate()


class DiscoveredSentinel(Sentinel):
    """The URL lists only the first sentinel."""

    def configure(self):
        super().configure()
        self.url = self.url.replace(self.hosts, self.hosts.partition(",")[0])


def replace_sentinels(store):
    for old in store.sentinels[1:]:
        maintenance.replace_sentinel(store, old)


def fail_over_all_shards(store):
    """Without the hook. The old primaries outlive one refresh of an idle client's slot map."""
    primaries = store.primaries()
    for tag in "kab":
        store.failover(tag)
        store.await_healthy()
    time.sleep(35)
    for node in primaries:
        maintenance.restart(store, node)


def promote_after_shutdown(store):
    store.primary().terminate()
    store.standby().promote()


def replace_hanging_primary(store):
    store.primary().pause()
    store.standby().promote()


def back_up(server):
    with server.client() as client:
        client.send("SYNC")
        time.sleep(1)


def restart_together(nodes):
    """One after another, the holders could restore their locks in between."""
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()


EVENTS = {
    "Redis: restart with AOF": (Protected, lambda s: s.members[0].restart()),
    "Redis: backup": (Protected, lambda s: back_up(s.members[0])),
    "Sentinel: primary crashes": (sentinel, lambda s: s.primary().kill()),
    "Sentinel: SENTINEL FAILOVER": (sentinel, lambda s: s.failover()),
    "Sentinel: lossless failover": (sentinel, switch_over),
    "Sentinel: primary restarts empty": (sentinel, lambda s: s.primary().restart_empty()),
    "Sentinel: a replica and a sentinel hang": (
        sentinel,
        lambda s: (s.replicas()[0].pause(), s.sentinels[0].pause()),
    ),
    "Sentinel: rolling restart, busy": (sentinel, maintenance.restart_all),
    "Sentinel: rolling restart, idle": (sentinel, maintenance.restart_all),
    "Sentinel: restart with the Helm hook": (sentinel, restart_with_helm_hook),
    "Sentinel: sentinels replaced": (
        lambda: DiscoveredSentinel(down_after_ms=5000),
        replace_sentinels,
    ),
    "Cluster: primary crashes": (cluster, lambda s: s.primary().kill()),
    "Cluster: primary hangs, 15 s timeout": (lambda: cluster(15000), lambda s: s.primary().pause()),
    "Cluster: CLUSTER FAILOVER": (cluster, lambda s: s.failover()),
    "Cluster: primary restarts empty": (cluster, lambda s: s.primary().restart_empty()),
    "Cluster: replica hangs": (cluster, lambda s: s.replica().pause()),
    "Cluster: replica hangs, 15 s timeout": (lambda: cluster(15000), lambda s: s.replica().pause()),
    "Cluster: replica lags by 1 s": (ProxiedCluster, lambda s: setattr(s.proxy, "lag_s", 1)),
    "Cluster: slot moves": (cluster, lambda s: s.reshard()),
    "Cluster: rolling restart, busy": (cluster, maintenance.restart_all),
    "Cluster: rolling restart, idle": (cluster, maintenance.restart_all),
    "Cluster: rolling restart after a rebalance": (cluster, rebalance_and_restart),
    "Cluster: failovers without the hook, idle": (cluster, fail_over_all_shards),
    "Cluster: shutdown-on-sigterm failover": (cluster, shut_down_with_failover),
    "Cluster: growing to 4 and 5 shards": (PromotedCluster, grow),
    "Cluster: draining a shard": (PromotedCluster, drain),
    "Cluster: atomic slot migration": (PromotedCluster, migrate_atomically),
    "Sentinel with 15 s: primary crashes": (short_sentinel, lambda s: s.primary().kill()),
    "Sentinel with 15 s: SENTINEL FAILOVER": (short_sentinel, lambda s: s.failover()),
    "Sentinel with 15 s: primary restarts empty": (
        short_sentinel,
        lambda s: s.primary().restart_empty(),
    ),
    "Cluster with 15 s: primary crashes": (short_cluster, lambda s: s.primary().kill()),
    "Cluster with 15 s: primary restarts empty": (
        short_cluster,
        lambda s: s.primary().restart_empty(),
    ),
    "Redlock: one of three crashes": (lambda: Redlock(size=3), lambda s: s.members[0].kill()),
    "Redlock: two of five hang": (Redlock, lambda s: [node.pause() for node in s.members[:2]]),
    "Redlock: three of five restart empty": (Redlock, lambda s: restart_together(s.members[:3])),
    "PostgreSQL: primary crashes and restarts": (postgresql, lambda s: s.primary().restart()),
    "PostgreSQL: primary crashes, standby promoted": (postgresql, lambda s: s.failover()),
    "PostgreSQL: primary hangs, standby promoted": (postgresql, replace_hanging_primary),
    "PostgreSQL: switchover": (postgresql, promote_after_shutdown),
    "PostgreSQL: standby hangs": (postgresql, lambda s: s.standby().pause()),
    "PostgreSQL: backup": (postgresql, lambda s: s.run("pg_dump", s.primary().url)),
    "etcd: leader crashes": (etcd, lambda s: s.leader().kill()),
    "etcd: leader hangs": (etcd, lambda s: s.leader().pause()),
    "ZooKeeper: leader crashes": (zookeeper, lambda s: s.leader().kill()),
    "ZooKeeper: leader hangs": (zookeeper, lambda s: s.leader().pause()),
    "Redis: waiter crashes": (Redis, None),
    "Redlock: waiter crashes": (Redlock, None),
    "PostgreSQL: waiter crashes": (postgresql, None),
    "etcd: waiter crashes": (etcd, None),
    "ZooKeeper: waiter crashes": (zookeeper, None),
    "Files: waiter crashes": (Files, None),
}


def probe(url, tag, stop):
    """Acquire and release free locks. Return the longest time without a grant in s."""
    with Actor(url) as actor:
        start = time.monotonic()
        for number in itertools.takewhile(lambda _: not stop.wait(0.1), itertools.count()):
            actor.acquire(str(number), key=f"{{{tag}}}probe{number}", wait=1000, hold=0)
        grants = [event.at for event in actor.find("got") if event.result == "PAWL_OK"]
    times = [start, *grants, time.monotonic()]
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def run_jobs(url, stop):
    """Two clients take turns on each of N_JOBS locks. The turns are staggered, so at any time a job
    has just been handed its lock. Return how many jobs lost theirs."""
    names, n_lost = map(str, itertools.count()), 0
    with Actor(url) as one, Actor(url) as other:
        jobs = {}
        for key in itertools.cycle(f"{{k}}job{i}" for i in range(N_JOBS)):
            if stop.wait(JOB_S / N_JOBS):
                break
            results = {a: a.find("got", jobs[a, key]) for a in (one, other) if (a, key) in jobs}
            for actor in (one, other):
                if actor in results and not results[actor]:
                    continue  # It is waiting.
                if actor in results and results[actor][0].result == "PAWL_OK":
                    n_lost += not actor.holds(jobs[actor, key])
                    actor.send("rel", jobs[actor, key])
                jobs[actor, key] = next(names)
                actor.acq(jobs[actor, key], key)
    return n_lost


def measure_busy(store, inject, tags):
    stop = threading.Event()
    with Actor(store.url) as holder, ThreadPoolExecutor(len(tags) + 1) as pool:
        with contextlib.ExitStack() as at_end:
            at_end.callback(stop.set)
            jobs = pool.submit(run_jobs, store.url, stop)
            probes = [pool.submit(probe, store.url, tag, stop) for tag in tags]
            for i in range(N_HOLDERS):  # spread over one renewal interval
                holder.hold(str(i), f"{{k}}{i}")
                time.sleep(10 / N_HOLDERS)
            end = time.monotonic() + OBSERVE_S
            inject(store)
            time.sleep(max(end - time.monotonic(), RECOVERY_S))
        n_kept = sum(holder.holds(str(i)) for i in range(N_HOLDERS))
        return max(each.result() for each in probes), n_kept, jobs.result()


def measure_idle(store, inject, tags):
    """The time is that of the first lock after the event."""
    with Actor(store.url) as client:
        for tag in tags:
            client.hold(f"before-{tag}", tag, hold=0)
        inject(store)
        for tag in tags:
            client.acq(tag, tag)
        grants = [client.got(tag, limit=70) for tag in tags]
        assert all(grant.result == "PAWL_OK" for grant in grants), grants
        return max(grant.took for grant in grants), None, None


def measure_crashed_waiter(store, lease_ms=30000):
    """The time is that from the release to the grant for the waiter behind the crashed one."""
    with Actor(store.url) as survivor, Actor(store.url) as victim:
        survivor.hold("first")
        victim.acq("crashes", lease=lease_ms, wait=5000)
        time.sleep(1)
        survivor.acq("next")
        victim.kill()
        survivor.release("first")
        grant = survivor.got("next", limit=70)
        assert grant.result == "PAWL_OK", grant
        return grant.took, None, None


def measure(name):
    """Return the longest time without a grant in s, how many holders kept their locks, and how
    many jobs lost theirs."""
    create, inject = EVENTS[name]
    with create() as store:
        if name.endswith("waiter crashes"):
            return measure_crashed_waiter(store)
        tags = CLUSTER_TAGS if isinstance(store, Cluster) else ["k"]
        return (measure_idle if name.endswith("idle") else measure_busy)(store, inject, tags)


def summarize(runs):
    try:
        stalls_s, kept, lost = zip(*(run.result() for run in runs))
    except unittest.SkipTest as reason:
        return f"skipped: {reason} | – | –"
    spread = f" ({min(stalls_s):.1f} to {max(stalls_s):.1f})" if len(runs) > 1 else ""
    locks = "– | –" if None in kept else f"{sum(kept)} of {N_HOLDERS * len(runs)} | {sum(lost)}"
    return f"{statistics.median(stalls_s):.1f} s{spread} | {locks}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "words",
        metavar="WORD",
        nargs="*",
        help='select the events whose name contains one, such as "Cluster:"',
    )
    parser.add_argument("--runs", type=int, default=1, help="report the median of so many runs")
    options = parser.parse_args()
    names = [name for name in EVENTS if any(word in name for word in options.words or [""])]
    print("| Event | Time without grants | Holders that kept their locks | Jobs lost |")
    print("|---|--:|--:|--:|")
    with ThreadPoolExecutor(len(EVENTS) * options.runs) as pool:
        runs = {name: [pool.submit(measure, name) for _ in range(options.runs)] for name in names}
        for name in names:
            print(f"| {name} | {summarize(runs[name])} |", flush=True)


if __name__ == "__main__":
    main()
