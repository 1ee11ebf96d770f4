"""Compares pawl with other lock libraries on private servers. Run it on an idle machine.

Each group yields (workload, {candidate: [sample, ...]}), and is saved when it has finished.
"""

import argparse
import contextlib
import itertools
import subprocess
import sys
import time
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE / "lib"), str(HERE.parent / "tests/lib")]

import network  # noqa: E402
import results  # noqa: E402
from actor import Actor  # noqa: E402
from cases import BUILD, await_true  # noqa: E402
from peer_drivers import DRIVER_OF, DRIVERS, Driver, DriverError, cpu_s  # noqa: E402
from stores.cluster import Cluster  # noqa: E402
from stores.etcd import Etcd  # noqa: E402
from stores.file import Files  # noqa: E402
from stores.redis import Redis  # noqa: E402
from stores.redlock import Redlock  # noqa: E402
from stores.sentinel import Sentinel  # noqa: E402
from stores.zookeeper import ZooKeeper  # noqa: E402

Workload = namedtuple(
    "Workload", "name callers keys clients hold_ms mode", defaults=(16, 1, 4, 0, "exclusive")
)
ONE_CALLER = Workload("One caller", callers=1, clients=1)
MANY_CALLERS = Workload("64 callers, 64 locks", callers=64, keys=64, clients=1)
HOT_LOCAL = Workload("Hot lock, 1 client x 16 callers", clients=1)
HOT = Workload("Hot lock, 4 clients x 4 callers")
HOT_HELD = Workload("Hot lock, 1 ms critical section", hold_ms=1)
HOT_REMOTE = Workload("Hot lock, 1 ms round trip")
READ_WRITE = Workload("Read-write lock, 10% writes", mode="read-write")
SEMAPHORE = Workload("Semaphore, 4 permits", mode="semaphore")
QUEUES = {
    mode: [
        Workload(f"{name}, {count:,} waiters", callers=count, mode=mode)
        for count in (10, 100, 1000)
    ]
    for name, mode in (("Mutex", "exclusive"), ("Semaphore", "semaphore"))
}

HELD_SAMPLE_S = 30
OVERLOAD_S = 20

key_numbers = itertools.count()


class Candidate(namedtuple("Candidate", "library url store driver")):
    def request(self, command, *args):
        return self.driver.request(command, self.library, self.url, "held", *args)[0]

    def cpu_s(self):
        return cpu_s(self.driver), cpu_s(*self.store.members)

    def sample(self, load, seconds):
        counted = isinstance(self.store, (Etcd, ZooKeeper))
        traffic = self.store.members[0].traffic() if counted else None
        before = self.cpu_s()
        try:
            grants, handoffs, max_wait_us = self.driver.request(
                "run",
                self.library,
                self.url,
                f"k{next(key_numbers)}",
                load.callers,
                load.keys,
                load.clients,
                round(seconds * 1000),
                load.hold_ms,
                load.mode,
                timeout_s=seconds + 25,
            )
        except (DriverError, BrokenPipeError) as error:
            return {"error": str(error)}
        sample = {"grants_s": grants / seconds, "max_wait_ms": max_wait_us / 1000}
        if load.callers > load.keys and load.mode == "exclusive":
            sample["handoffs_s"] = handoffs / seconds
        # Each caller acquires once more after the end of the sample.
        all_grants = grants + load.callers
        for name, start_s, end_s in zip(("client_us", "server_us"), before, self.cpu_s()):
            sample[name] = (end_s - start_s) * 1e6 / all_grants
        self.driver.await_idle()
        if counted:
            sample |= self.cost_per_grant(traffic, all_grants)
        return sample

    def cost_per_grant(self, before, grants):
        """pawl writes its entry to create it and to delete it. Any other write renews entries."""
        requests, writes = (
            end - start for start, end in zip(before, self.store.members[0].traffic())
        )
        if self.library != "pawl":
            return {"requests": requests / grants}
        renewals = max(writes - 2 * grants, 0)
        return {"requests": (requests - renewals) / grants, "renewal_requests": renewals / grants}


class Run(contextlib.ExitStack):
    """Owns the servers and drivers of one group."""

    def __init__(self, options):
        super().__init__()
        self.options = options

    def start(self, store):
        self.enter_context(store)
        for member in store.members if isinstance(store, (Redis, Cluster)) else []:
            member("CONFIG", "SET", "appendonly", "no")
        return store

    def candidate(self, library, store, url=None):
        return Candidate(library, url or store.url, store, self.enter_context(Driver(library)))

    def selected(self, *libraries):
        return [library for library in libraries if DRIVER_OF[library] not in self.options.without]

    def candidates(self, store, *libraries):
        return {library: self.candidate(library, store) for library in self.selected(*libraries)}

    def compare(self, load, candidates):
        for candidate in candidates.values():
            candidate.sample(load, self.options.seconds / 4)
        samples = {name: [] for name in candidates}
        seconds = self.options.seconds * (3 if load.callers >= 1000 else 1)  # time to queue them
        for _ in range(self.options.repeats):
            for name, candidate in candidates.items():
                samples[name].append(candidate.sample(load, seconds))
        return load.name, samples


def redis(run):
    store = run.start(Redis())
    peers = run.candidates(
        store,
        "pawl",
        "pawl-async",
        "redisson",
        "redsync",
        "redislock",
        "rueidislock",
        "redis-semaphore",
    )
    if "redisson" in peers:
        peers["redisson-fair"] = peers["redisson"]._replace(library="redisson-fair")
        for load in (MANY_CALLERS, HOT, READ_WRITE, SEMAPHORE, ONE_CALLER) * 2:
            for name in ("redisson-fair", "redisson"):
                peers[name].sample(load, run.options.warmup / 20)
    if "redis-semaphore" in peers:
        peers["redis-semaphore"].sample(MANY_CALLERS, run.options.warmup / 20)
    for load in (READ_WRITE, SEMAPHORE):
        yield run.compare(
            load, {name: peers[name] for name in run.selected("pawl", "pawl-async", "redisson")}
        )
    uncontended = dict(peers)
    if "rueidislock" in peers:
        uncontended["rueidislock"] = run.candidate("rueidislock-noloop", store)
    for load in (ONE_CALLER, MANY_CALLERS):
        yield run.compare(load, uncontended)
    for load in (HOT, HOT_LOCAL):
        yield run.compare(load, peers)
    del peers["pawl-async"]
    yield run.compare(HOT_HELD, peers)

    url = network.delayed_url(run, store, 1)
    yield run.compare(
        HOT_REMOTE,
        {
            name: peer._replace(url=url) if "redisson" in name else run.candidate(name, store, url)
            for name, peer in peers.items()
        },
    )


def etcd(run):
    peers = run.candidates(run.start(Etcd()), "pawl", "etcd-mutex")
    for load in (ONE_CALLER, *QUEUES["exclusive"]):
        yield run.compare(load, peers)


def etcd_semaphore(run):
    peers = run.candidates(run.start(Etcd()), "pawl")
    for load in QUEUES["semaphore"]:
        yield run.compare(load, peers)


def handoff_between_processes(run, store):
    """Each holder keeps the lock until the waiter polls at its slowest."""
    actors, delays_ms = [run.enter_context(Actor(store.url)) for _ in range(2)], []
    actors[0].hold("0")
    for turn in range(10 * run.options.repeats):
        holder, waiter = actors[turn % 2], actors[1 - turn % 2]
        waiter.acq(turn + 1)
        time.sleep(0.3 + turn / 1000)
        released_s = time.monotonic()
        holder.release(str(turn))
        delays_ms.append((waiter.got(str(turn + 1)).at - released_s) * 1000)
    return [{"handoff_ms": delay_ms, "max_wait_ms": delay_ms} for delay_ms in delays_ms]


def files(run):
    store = run.start(Files())
    peers = run.candidates(store, "pawl")
    for load in (ONE_CALLER, MANY_CALLERS, HOT):
        yield run.compare(load, peers)
    yield "Handoff to another process", {"pawl": handoff_between_processes(run, store)}


def compare_with_curator(run, loads):
    peers = run.candidates(run.start(ZooKeeper(tick_ms=2000)), "pawl", "curator")
    for load in loads[:2]:
        peers["pawl"].sample(load, run.options.warmup / 40)  # for the JVM of the server
        if "curator" in peers:
            peers["curator"].sample(load, run.options.warmup / 6)
    for load in loads:
        yield run.compare(load, peers)


def zookeeper(run):
    return compare_with_curator(run, [ONE_CALLER, *QUEUES["exclusive"]])


def zookeeper_semaphore(run):
    return compare_with_curator(run, QUEUES["semaphore"])


def overload_store(run, store):
    """While a client holds a lock, it starts 1,500 acquires of free locks per second, then 10."""
    client = run.enter_context(Actor(network.delayed_url(run, run.start(store), 20)))
    client.hold("held")
    start_s = time.monotonic()
    for step in range((OVERLOAD_S + 15) * 10):
        time.sleep(max(start_s + step / 10 - time.monotonic(), 0))
        phase, count = ("burst", 150) if step < OVERLOAD_S * 10 else ("after", 1)
        client.send("each", phase, count, f"k{step}-", 30000, 5000, 0)
    grants = [event for event in client.find("got") if event.result == "PAWL_OK"]
    end_s = start_s + OVERLOAD_S
    sample = {
        "grants_s": sum(event.at < end_s for event in grants) / OVERLOAD_S,
        "lost": int(not client.holds("held")),
    }
    if resumed_s := [event.at for event in grants if event.name == "after0"]:
        sample["resumed_ms"] = (resumed_s[0] - end_s) * 1000
    run.close()
    return [sample]


def overload(run):
    yield (
        "Overload",
        {
            "etcd": overload_store(run, Etcd()),
            "ZooKeeper": overload_store(run, ZooKeeper(tick_ms=2000)),
        },
    )


def topologies(run):
    standalone, protected = run.start(Redis()), run.start(Redis())
    sentinel, cluster = run.start(Sentinel(n_replicas=1)), run.start(Cluster())
    unprotected = run.start(Sentinel(n_replicas=1))
    unprotected.primary()("FLUSHALL")  # Removes the recorded recovery period.
    subprocess.run(
        [f"{BUILD}/bin/pawl", "--url", f"{protected.url}?recovery_period=30s", "init"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    setups = {
        "standalone": (standalone, standalone.url),
        "standalone, recovery period": (protected, f"{protected.url}?recovery_period=30s"),
        "standalone with a replica": (unprotected, unprotected.primary().url),
        "Sentinel, no protection": (unprotected, f"{unprotected.url}?recovery_period=0"),
        "Sentinel, recovery period": (sentinel, sentinel.url),
        "Sentinel, recovery period and replica ack": (sentinel, f"{sentinel.url}?replica_acks=1"),
        "Cluster, no protection": (cluster, f"{cluster.url}?recovery_period=0"),
        "Cluster, recovery period": (cluster, cluster.url),
        "Cluster, recovery period and replica ack": (cluster, f"{cluster.url}?replica_acks=1"),
    }
    yield run.compare(
        ONE_CALLER, {name: run.candidate("pawl", *setup) for name, setup in setups.items()}
    )


def redlock(run):
    store = run.start(Redlock())
    peers = run.candidates(store, "pawl", "redsync", "redsync-failfast")
    yield run.compare(ONE_CALLER, peers)
    store.members[0].pause()
    yield run.compare(ONE_CALLER._replace(name="One caller, one node frozen"), peers)


def is_primary(server):
    with contextlib.suppress(ConnectionError):  # A promotion disconnects all clients.
        return server("ROLE")[0] == b"master"


def lose_lock(library):
    """Promote a replica that never received a held lock, and let a second client try the lock."""
    with Sentinel(n_replicas=1, down_after_ms=1000) as store, Driver(library) as driver:
        holder, replica = Candidate(library, store.url, store, driver), store.replicas()[0]
        store.await_monitoring()
        holder.sample(ONE_CALLER, 0.01)
        primary = store.cut_replication()
        holder.request("hold", 1)
        assert primary("EXISTS", "held-0") and not replica("EXISTS", "held-0")
        primary.kill()
        await_true(lambda: is_primary(replica), "the promotion")
        promoted_s = time.monotonic()

        def renewal_ms():
            await_true(lambda: replica("EXISTS", "held-0"), "the lock on the new primary")
            return (time.monotonic() - promoted_s) * 1000

        with ThreadPoolExecutor() as pool:
            renewal = pool.submit(renewal_ms)
            store.await_promotion(primary)
            if holder.request("try"):
                return {"granted_twice": 1}
            return {
                "granted_twice": 0,
                "renewal_ms": renewal.result(),
                "lost": 1 - holder.request("check"),
            }


def failover(run):
    with ThreadPoolExecutor(3) as pool:
        yield (
            "Lost write",
            {
                library: list(pool.map(lose_lock, [library] * run.options.repeats))
                for library in run.selected("pawl", "redisson")
            },
        )


def hold_locks(run, new_store, count, *libraries):
    """The libraries hold their locks at the same time, each on its own server."""
    libraries = run.selected(*libraries)
    peers = [run.candidate(library, run.start(new_store())) for library in libraries]
    with ThreadPoolExecutor(len(peers)) as pool:
        list(pool.map(lambda peer: peer.request("hold", count), peers))
    time.sleep(run.options.warmup / 10)
    samples = {library.removesuffix("-noloop"): [] for library in libraries}
    for _ in range(run.options.repeats):
        before = [peer.cpu_s() for peer in peers]
        time.sleep(HELD_SAMPLE_S)
        after = [peer.cpu_s() for peer in peers]
        for name, peer, start, end in zip(samples, peers, before, after):
            samples[name].append(
                {
                    "client_ms": (end[0] - start[0]) * 1000,
                    "server_ms": (end[1] - start[1]) * 1000,
                    "rss_mb": peer.driver.rss_mb(),
                    "lost": count - peer.request("check"),
                }
            )
    run.close()
    return f"{count:,} locks on {type(peers[0].store).__name__}", samples


def held(run):
    count = run.options.locks
    yield hold_locks(run, Etcd, count // 10, "pawl", "etcd-mutex")
    yield hold_locks(run, lambda: ZooKeeper(tick_ms=2000), count // 10, "pawl", "curator")
    yield hold_locks(run, Redis, count, "pawl", "redisson", "rueidislock-noloop", "redis-semaphore")


GROUPS = {
    group.__name__: group
    for group in (
        redis,
        etcd,
        etcd_semaphore,
        zookeeper,
        zookeeper_semaphore,
        files,
        overload,
        topologies,
        redlock,
        failover,
        held,
    )
}
GROUPS_OF_FIXED_LENGTH = ("overload", "failover", "held")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("groups", nargs="*", help=f"any of {', '.join(GROUPS)}; default all")
    parser.add_argument("--seconds", type=float, default=2, help="length of one sample")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument(
        "--warmup", type=float, default=60, help="seconds for Redisson; Curator gets a third"
    )
    parser.add_argument("--locks", type=int, default=10000, help="held locks on Redis")
    parser.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="DRIVER",
        choices=[name for name in DRIVERS if name != "pawl"],
        help="leave out a driver that cannot be built: %(choices)s",
    )
    options = parser.parse_args()
    if unknown := set(options.groups) - set(GROUPS):
        parser.error(f"unknown group {', '.join(unknown)}; choose from {', '.join(GROUPS)}")
    sampling = {"seconds": options.seconds, "repeats": options.repeats, "warmup": options.warmup}
    for group in options.groups or GROUPS:
        workloads = {}
        with Run(options) as run:
            for workload, samples in GROUPS[group](run):
                workloads[workload] = samples
                print(f"{time.strftime('%T')} {group}: {workload}", flush=True)
        results.save(group, workloads, **({} if group in GROUPS_OF_FIXED_LENGTH else sampling))


if __name__ == "__main__":
    main()
