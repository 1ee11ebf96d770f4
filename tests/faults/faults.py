"""The faults. Each is a function that injects one, waits, and repairs it.

The store and each client have their own sequence of faults, so faults of different targets
overlap. A function gets an Injection, and may return True if it did something that no guarantee
covers.
"""

import collections
import contextlib
import itertools
import signal
import subprocess
import time

import maintenance
import redis_format
from cases import await_true
from deployments import (
    HOT_SHARD,
    Cluster,
    Deployment,
    PostgreSQL,
    Redis,
    RedisDefaults,
    RedisFamily,
    Replicated,
    Sentinel,
    info,
)
from history import CLOCK_STEP_NS, S
from pawl_cli import try_lock
from workload import Client, Runner, Service, Worker, signal_all

Kind = collections.namedtuple("Kind", "name inject group on needs copies")
KINDS = []


class Injection(collections.namedtuple("Injection", "target workload rng")):
    @property
    def lease_s(self):
        return self.workload.deployment.lease_s

    def wait(self, low, high):
        time.sleep(self.rng.uniform(low, high))

    def outage(self):
        """Wait for a time that holders may survive, or for one that ends their leases."""
        time.sleep(self.lease_s * self.rng.choice([self.rng.uniform(0.1, 1), 1.6]))


def fault(group, on, needs=None, copies=1):
    """on: the class of the target. needs: an attribute that the target must have set.
    copies: how often it occurs in one round of all faults."""

    def register(function):
        KINDS.append(Kind(function.__name__, function, group, on, needs, copies))
        return function

    return register


def unavailable_for(target, selected):
    """Return the names of the selected faults of a target that this machine cannot inject."""
    return {
        kind.name
        for kind in KINDS
        if kind.name in selected
        and isinstance(target, kind.on)
        and kind.needs in ("network", "small_disk")
        and not getattr(target, kind.needs)
    }


def kinds_for(target, selected):
    return [
        kind
        for kind in KINDS
        if kind.name in selected
        and isinstance(target, kind.on)
        and (kind.needs is None or getattr(target, kind.needs))
        for _ in range(kind.copies)
    ]


@contextlib.contextmanager
def paused(members):
    for member in members:
        member.pause()
    yield
    for member in members:
        member.resume()


# ---- client processes


@fault("pauses", on=(Worker, Service))
def client_paused(f):
    with paused([f.target]):
        f.outage()


@fault("pauses", on=Worker)
def cpu_throttled(f):
    for _ in range(f.rng.randrange(10, 40)):
        with paused([f.target]):
            time.sleep(0.097)
        time.sleep(0.003)


@fault("kills", on=(Worker, Service), needs="restartable")
def client_killed(f):
    f.target.kill()
    f.wait(0, 1)
    f.target.start()


@fault("pauses", on=Runner)
def pawl_run_paused(f):
    pids = f.target.await_pids()
    pids = f.rng.choice([pids, [f.rng.choice(pids)]])
    signal_all(pids, signal.SIGSTOP)
    f.outage()
    signal_all(pids, signal.SIGCONT)


@fault("kills", on=Runner)
def pawl_run_killed(f):
    signal_all([f.rng.choice(f.target.await_pids())], signal.SIGKILL)


@fault("storms", on=Worker)
def fork_or_signal_storm(f):
    f.target.process.send_signal(f.rng.choice([signal.SIGUSR1, signal.SIGUSR2]))
    time.sleep(1.2)


@fault("kills", on=Deployment)
def waiters_killed(f):
    """Kill many waiters at once. One of them may hold the lock."""
    crowd = f.workload.crowd.start()
    time.sleep(1)
    crowd.kill()
    time.sleep(f.target.dead_waiter_s + f.lease_s / 2)


# ---- packets


@fault("partitions", on=Client, needs="network")
def client_isolated(f):
    with f.target.network.cut([f.target]):
        f.outage()


@fault("connections", on=Client, needs="network")
def connections_reset(f):
    with f.target.network.cut([f.target], action="meta l4proto tcp reject with tcp reset"):
        f.wait(0.3, 1)


@fault("partitions", on=Deployment, needs="network")
def server_isolated(f):
    """One client stays on the minority's side."""
    with f.target.network.cut([*f.target.victims(f.rng), f.rng.choice(f.workload.workers)]):
        f.outage()


@fault("partitions", on=Deployment, needs="network", copies=4)
def random_partition(f):
    """Separate two random sets of servers and clients. The rest may still reach both."""
    servers, clients = (
        f.rng.sample(members, len(members)) for members in (f.target.servers(), f.workload.clients)
    )
    n_servers, n_clients = f.rng.randint(1, (len(servers) + 1) // 2), f.rng.randrange(len(clients))
    others = servers[n_servers:] + clients[n_clients:]
    with f.target.network.cut(
        servers[:n_servers] + clients[:n_clients],
        f.rng.choice([others, f.rng.sample(others, (len(others) + 1) // 2)]),
    ):
        f.outage()


# ---- byte streams, through a relay


def relayed(f, *steps):
    """Send each command to the relay, and wait for each range of seconds."""
    way = f.rng.choice(["up", "down"])
    for step in steps:
        if isinstance(step, str):
            f.target.relay.command(step.format(way=way))
        else:
            f.wait(*step)


@fault("streams", on=Client, needs="relay")
def one_way_held_back(f):
    relayed(f, "hold {way} 1", (0.1, 3), "hold {way} 0")


@fault("streams", on=Client, needs="relay")
def one_way_lost(f):
    """TCP cannot continue after a gap, so close the connections before forwarding again."""
    relayed(f, "drop {way} 1", (0.1, 3), "break", "drop {way} 0")


@fault("streams", on=Client, needs="relay")
def latency_jitter(f):
    relayed(f, f"delay {{way}} 1 {f.rng.randrange(5, 200)}", (0.1, 3), "delay {way} 0 0")


@fault("streams", on=Client, needs="relay")
def cut_at_a_byte(f):
    relayed(f, f"cut {{way}} {f.rng.randrange(1, 400)}", (0.5, 1), "disarm {way}")


@fault("streams", on=Client, needs="relay")
def replies_delayed_then_stalled(f):
    """Catches a client that measures its lease from the arrival of the reply."""
    relayed(
        f,
        "delay down 200 400",
        (1, 1),
        "hold up 1",
        (f.lease_s, 1.5 * f.lease_s),
        "hold up 0",
        "delay down 0 0",
    )


@fault("streams", on=Client, needs="relay")
def requests_arrive_late(f):
    """Delay the requests in flight until after the client has reconnected."""
    relayed(f, "late", (0.5, 4), "pass")


@fault("streams", on=Client, needs="relay")
def request_repeated(f):
    relayed(f, "replay", (1, 1))


@fault("connections", on=Client, needs="relay")
def connections_refused(f):
    relayed(f, "refuse 1", "break", (0, 1), "refuse 0")


# ---- servers


@fault("pauses", on=Deployment, needs="has_servers")
def server_paused(f):
    with paused(f.target.victims(f.rng)):
        f.outage()


@fault("kills", on=Deployment, needs="has_servers")
def server_killed(f):
    victims = f.target.victims(f.rng)
    for server in victims:
        server.kill()
    f.outage()
    for server in victims:
        server.start()


@fault("empty-restarts", on=RedisFamily)
def restarted_empty(f):
    f.target.restart_empty(f.rng)


@fault("connections", on=RedisFamily)
def connections_killed(f):
    for _ in range(f.rng.choice([1, 1, 10])):
        for server, kind in itertools.product(f.target.victims(f.rng), ("normal", "pubsub")):
            server("CLIENT", "KILL", "TYPE", kind)
        time.sleep(0.2)


@fault("administration", on=RedisFamily)
def scripts_flushed(f):
    for server in f.target.data_servers():
        server("SCRIPT", "FLUSH")


@fault("stalled-replication", on=Replicated, needs="network")
def replication_stalled(f):
    """The primary crashes with writes that no replica has received."""
    primary = f.target.store.primary()
    with f.target.network.cut([primary], f.target.replicas()):
        time.sleep(f.lease_s * 0.6)
        primary.kill()
        f.target.await_promotion(primary)
    primary.start()


@fault("pauses", on=Cluster)
def replica_paused(f):
    with paused(f.target.replicas()):
        f.outage()


@fault("stalled-replication", on=Cluster)
def replica_lags(f):
    """The replica applies writes up to a second late, and keeps replying on the cluster bus."""
    replica, end = f.target.store.replica(), time.monotonic() + f.lease_s
    while time.monotonic() < end:
        replica("CLIENT", "PAUSE", 1000)
    replica("PING")  # returns when the last pause is over


@fault("pauses", on=Cluster)
def primary_paused_until_replaced(f):
    """It resumes when its successor already grants locks."""
    primary, replica = f.target.store.primary(), f.target.store.replica()
    with paused([primary]):
        await_true(lambda: time.sleep(0.1) or replica("ROLE")[0] == b"master", "a promotion", 60)
        time.sleep(f.lease_s + 12)


@fault("partitions", on=Cluster, needs="network")
def disconnected_replica_promoted(f):
    """The replica disconnects, and the primary is then cut off together with one client."""
    primary, replica = f.target.store.primary(), f.target.store.replica()
    with f.target.network.cut([primary], [replica]):
        primary("CLIENT", "KILL", "TYPE", "replica")
        f.wait(1, 3)
        with f.target.network.cut([primary, f.rng.choice(f.workload.workers)]):
            await_true(
                lambda: time.sleep(0.1) or replica("ROLE")[0] == b"master", "a promotion", 60
            )
            f.outage()


@fault("partitions", on=Cluster, needs="network")
def isolated_replica_takes_over(f):
    """Its primary serves until the partition heals. Half of the workers do not learn of that."""
    primary, replica = f.target.store.primary(), f.target.store.replica()
    cut = f.target.network.cut
    with contextlib.ExitStack() as after_healing:
        with cut([replica], set(f.target.servers()) - {replica}):
            primary("CLIENT", "KILL", "TYPE", "replica")
            replica("CLUSTER", "FAILOVER", "TAKEOVER")
            try_lock(f.target.with_parameters(replica.url), f"{HOT_SHARD}probe")
            time.sleep(f.lease_s + 12)  # longer than a recovery that starts with that request
            after_healing.enter_context(cut(f.workload.workers[::2]))
        time.sleep(f.lease_s)


@fault("planned-failovers", on=Replicated)
def planned_failover(f):
    f.target.store.failover()


@fault("planned-failovers", on=Replicated)
def switched_over(f):
    """The old primary can prove this failover lossless, unless earlier faults rule that out. Like
    Kubernetes, this goes on if the hook fails."""
    f.target.await_service()
    store = f.target.store
    done = maintenance.run_hook(store, store.primary(), TIMEOUT_S=20)
    with (f.target.folder / "hook.log").open("a") as log:
        log.write(done.stdout)


@fault("planned-failovers", on=Replicated, copies=2)
def restarted_with_the_hook(f):
    primary = f.target.store.primary()
    switched_over(f)
    primary.terminate()
    f.wait(0, 3)
    primary.start()


@fault("administration", on=Sentinel)
def sentinel_replaced(f):
    store = f.target.store
    maintenance.replace_sentinel(store, store.sentinels[-1], interval_s=f.rng.uniform(1, 3))


@fault("resharding", on=Cluster)
def resharded(f):
    migration = f.target.store.begin_migration()
    migration.move(f"{HOT_SHARD}long.0.0")
    time.sleep(f.lease_s / 2)
    migration.finish()


def first_marker(node):
    """The copy that the node reads first: that with the lowest number."""
    keys = node("KEYS", f"{redis_format.MARKER_PREFIX}*")
    return min(keys, key=lambda key: (len(key), key)).decode()


@fault("resharding", on=Cluster)
def marker_moved(f):
    """A slot may return later, with a stale marker."""
    store = f.target.store
    source = store.primary()
    for _ in range(f.rng.randint(1, 4)):
        f.target.await_service()  # No slot may leave a node that is recovering.
        target = f.rng.choice([node for node in store.primaries() if node is not source])
        store.reshard(first_marker(source), target)


@fault("resharding", on=Cluster)
def shard_added_and_drained(f):
    store = f.target.store
    source = store.primary()
    node = store.add_shard(**source.options)
    # The new node grants no locks until it has run for a recovery period, so give it time.
    f.outage()
    keys = [HOT_SHARD, first_marker(source)]
    for target in (node, source):
        for key in f.rng.sample(keys, len(keys)):
            f.target.await_service()  # No slot may leave a node that is recovering.
            store.reshard(key, target)
        f.wait(1, 3)
    maintenance.remove_node(store, node)


# ---- PostgreSQL


@fault("kills", on=PostgreSQL, copies=2)
def primary_crashed(f):
    """It is back before the leases end."""
    f.target.store.primary().restart()


@fault("connections", on=PostgreSQL)
def server_processes_terminated(f):
    f.target.store.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pawl'"
    )


@fault("planned-failovers", on=PostgreSQL)
def standby_promoted(f):
    old = f.target.store.failover()
    old.follow(f.target.store.primary())


@fault("stalled-replication", on=PostgreSQL, copies=3)
def lagging_standby_promoted(f):
    """The standby lacks the last grants, renewals, expiries and releases."""
    old, standby = f.target.store.primary(), f.target.store.standby()
    standby.kill()
    f.outage()
    old.kill()
    standby.start().promote()
    old.follow(standby)


# ---- a single Redis server


def configure(f, **settings):
    for name, value in settings.items():
        f.target.server("CONFIG", "SET", name.replace("_", "-"), value)


@fault("administration", on=Redis)
def restarted_cleanly(f):
    f.target.server.terminate()
    f.target.server.start()


@fault("kills", on=Redis)
def killed_without_fsync(f):
    configure(f, appendfsync="everysec")
    f.wait(1, 2)
    f.target.server.restart()


@fault("resources", on=Redis, needs="small_disk")
def disk_full(f):
    """Redis exits if it must fsync, and otherwise refuses writes and may damage its file."""
    server, filler = f.target.server, f.target.data / "filler"
    configure(f, appendfsync=f.rng.choice(["always", "everysec"]))
    with contextlib.suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))
    f.wait(0.3, 2)
    filler.unlink()
    with contextlib.suppress(OSError):
        server("BGREWRITEAOF")
        await_true(lambda: not info(server, "aof_rewrite_in_progress"), "a new append-only file")
        configure(f, appendfsync="always")
        return False
    server.kill()
    with contextlib.suppress(RuntimeError):
        server.start()
        return False
    subprocess.run(
        ["redis-check-aof", "--fix", *f.target.data.glob("appendonlydir/*.manifest")],
        input=b"y\n",
        check=True,
        stdout=subprocess.DEVNULL,
    )
    server.start()
    return True


@fault("resources", on=Redis)
def memory_full(f):
    configure(f, maxmemory=1)
    f.wait(0.1, 2)
    configure(f, maxmemory=0)


@fault("resources", on=Redis)
def locks_evicted(f):
    configure(f, maxmemory_policy="allkeys-random", maxmemory=1)
    f.wait(0.1, 0.5)
    configure(f, maxmemory=0, maxmemory_policy="noeviction")


@fault("resources", on=RedisDefaults)
def cache_filled(f):
    """The application's cache grows until Redis evicts the keys with the shortest TTL: the locks."""
    server = f.target.server
    keys = [f"cache:{number}" for number in range(400)]
    configure(f, maxmemory_policy="volatile-ttl", maxmemory=info(server, "used_memory") + 2_000_000)
    for key in keys:
        server("SET", key, "x" * 8000, "EX", 3600)
        time.sleep(0.01)
    server("DEL", *keys)
    configure(f, maxmemory=0, maxmemory_policy="noeviction")
    time.sleep(f.lease_s)  # an evicted lock stays busy for its lease


@fault("empty-restarts", on=RedisDefaults)
def flushed(f):
    f.target.server("FLUSHALL")


@fault("administration", on=Redis)
def permissions_revoked(f):
    redis = f.target
    for rules in (
        [f.rng.choice(["off", "-evalsha", f"<{redis.password}"])],
        ["on", "+evalsha", f">{redis.password}"],
    ):
        f.wait(0.1, 2)
        redis.server("ACL", "SETUSER", redis.user, *rules)
        redis.server("CLIENT", "KILL", "USER", redis.user)


@fault("clocks", on=Redis)
def clock_stepped(f):
    """One of the two steps goes forward, and expires leases early."""
    f.target.set_clock(f.rng.choice([-1, 1]) * f.rng.uniform(0.5, CLOCK_STEP_NS / S))
    f.outage()
    f.target.set_clock(0)
