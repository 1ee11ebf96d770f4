"""Measures one lock while callers arrive faster than it can serve them. Run it on an idle machine.

Callers arrive at a fixed average rate, whatever the lock does, and hold it for 5 ms. The rate is a
multiple of the lock's capacity: its grants per second with four callers per process who never give
up. A sample lasts for three wait timeouts. Grants count from the first timeout on.
"""

import argparse
import contextlib
import functools
import sys
from collections import namedtuple
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE / "lib"), str(HERE.parent / "tests/lib")]

import crowd  # noqa: E402
import dotnet_sdk  # noqa: E402
import network  # noqa: E402
import results  # noqa: E402
from bindings import DotnetDriver  # noqa: E402
from stores.cluster import Cluster  # noqa: E402
from stores.etcd import Etcd  # noqa: E402
from stores.file import Files  # noqa: E402
from stores.postgresql import PostgreSQL  # noqa: E402
from stores.redis import Redis, RedisServer  # noqa: E402
from stores.redlock import Redlock  # noqa: E402
from stores.sentinel import Sentinel  # noqa: E402
from stores.zookeeper import ZooKeeper  # noqa: E402

ROUND_TRIP_MS = 1
WAIT_S = 5  # pawl's default
CAPACITY_S = 3
LOADS = (0.5, 2, 10)

STORES = {
    "Redis": Redis,
    "Sentinel": functools.partial(Sentinel, n_replicas=1),
    "Cluster": Cluster,
    "Redlock": functools.partial(Redlock, size=3),
    "PostgreSQL": functools.partial(PostgreSQL, settings={"fsync": "on", "max_connections": 200}),
    "etcd": Etcd,
    "ZooKeeper": functools.partial(ZooKeeper, tick_ms=2000),
    "Files": Files,
}
Case = namedtuple("Case", "title mode n_processes cancel", defaults=("exclusive", 4, False))
CASES = {
    "mutex": Case("Mutex"),
    "canceled": Case("Canceled callers", cancel=True),
    "semaphore": Case("Semaphore", "semaphore"),
    "read-write": Case("Read-write lock", "read-write"),
    "multi-key": Case("Multi-key lock", "multi-key"),
    "1": Case("1 process", n_processes=1),
    "50": Case("50 processes", n_processes=50),
}
PARTS = [*CASES, "waiters", "held"]


def select(sample, *columns):
    return {column: round(sample[column], 2) for column in columns}


def measure_case(run, case, loads):
    """Yield (row, sample). Only the first case also measures a low load, and the end of the crowd."""
    run = functools.partial(run, case.mode, case.n_processes)
    capacity = run(1, 1 + CAPACITY_S, callers=4 * case.n_processes)["grants_s"]
    is_first = case is CASES["mutex"]
    for load in (load for load in loads if is_first or load > 1):
        drain = is_first and load == max(loads)
        sample = run(WAIT_S, 3 * WAIT_S, rate=load * capacity, cancel=case.cancel, drain=drain)
        sample |= {"arrivals_s": load * capacity, "of_capacity": sample["grants_s"] / capacity}
        columns = ["arrivals_s", "grants_s", "of_capacity", "late_ms", "errors", "free_ms", "lost"]
        yield f"{case.title}, {load:g} ×", select(sample, *columns, *["drain_ms"] * drain)


def measure_waiters(run):
    few, many = (
        run("exclusive", 4, 1, 1 + CAPACITY_S, callers=count, bystander=False)["cpu_us"]
        for count in (100, 5000)
    )
    return {"few_waiters_us": round(few), "many_waiters_us": round(many)}


def measure_held(run):
    """The sample includes one renewal of all locks. ZooKeeper allows fewer of them."""
    count = 3000 if isinstance(run.args[0], ZooKeeper) else 10000
    return {"held": count} | select(run("exclusive", 1, 0, 12, held=count), "free_ms", "lost")


def measure_store(name, parts, loads):
    """Yield (table, row, sample)."""
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(STORES[name]())
        for member in store.members if name != "Sentinel" else []:
            if isinstance(member, RedisServer):
                member("CONFIG", "SET", "appendonly", "no")
        run = functools.partial(crowd.run, store, network.delayed_url(stack, store, ROUND_TRIP_MS))
        if isinstance(store, ZooKeeper):
            run("read-write", 4, 0, 10, callers=64)  # for the JVM
        for part in parts:
            if part == "waiters":
                yield "CPU per grant", name, measure_waiters(run)
            elif part == "held":
                yield "Many held locks", name, measure_held(run)
            else:
                yield from ((name, *row) for row in measure_case(run, CASES[part], loads))


def measure_dotnet(loads):
    """All libraries get the same arrivals, which are a multiple of pawl's capacity."""
    dotnet_sdk.build("bench/dotnet/Bench.csproj")
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(Redis())
        server = store.members[0]
        server("CONFIG", "SET", "appendonly", "no")
        port = network.delayed_port(stack, store, server.port, ROUND_TRIP_MS)
        capacity = None
        for library in ("pawl", "DistributedLock", "hash-recipe"):
            for load in loads:
                # A new process, so that no waiters of the previous sample remain.
                with DotnetDriver(server, "redis", f"127.0.0.1:{port}") as driver:
                    server("FLUSHALL")
                    if capacity is None:
                        driver.request("run", library, 4, 1, 0, 1)
                        capacity = (
                            driver.request("run", library, 4, 1, 5, CAPACITY_S)[1] / CAPACITY_S
                        )
                    grants_s, errors = driver.request("crowd", library, load * capacity, 5, WAIT_S)
                    driver.kill()
                sample = {"arrivals_s": load * capacity, "grants_s": grants_s, "errors": errors}
                yield ".NET on Redis", f"{library}, {load:g} ×", select(sample, *sample)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", nargs="+", choices=[".NET", *STORES], default=[".NET", *STORES])
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--loads", nargs="+", type=float, default=LOADS)
    parser.add_argument(
        "--save", action="store_true", help="replace these rows in results/flash_sale.json"
    )
    args = parser.parse_args()
    path = results.FOLDER / "flash_sale.json"
    workloads = results.load(path)["workloads"] if path.exists() else {}
    for name in args.stores:
        if name == ".NET":
            rows = measure_dotnet(args.loads)
        else:
            rows = measure_store(name, args.parts, args.loads)
        for title, row, sample in rows:
            print(f"{title}: {row}: {sample}", flush=True)
            workloads.setdefault(title, {})[row] = [sample]
            if args.save:
                results.save("flash_sale", workloads)


if __name__ == "__main__":
    main()
