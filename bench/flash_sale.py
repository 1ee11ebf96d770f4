"""Measures one lock while callers arrive faster than it can serve them. Run it on an idle machine.

Callers arrive at a fixed average rate, whatever the lock does, and hold it for 5 ms. The rate is a
multiple of the lock's capacity: its grants per second with four callers per process who never give
up. A sample lasts for three wait timeouts. Grants count from the first timeout on.
"""

import argparse
import contextlib
import functools
import itertools
import sys
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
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
DOTNET_LIBRARIES = ("pawl", "DistributedLock", "hash-recipe")
DOTNET_TABLES = {1: ".NET on Redis", 4: ".NET on Redis, 4 processes"}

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
UNSUPPORTED = {("Redlock", "semaphore"), ("Redlock", "read-write")}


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
            elif (name, part) not in UNSUPPORTED:
                yield from ((name, *row) for row in measure_case(run, CASES[part], loads))


def run_dotnet_crowd(start_driver, library, n_processes, rate):
    """Use new processes, so that no waiters of the previous sample remain."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(n_processes) as pool:
        drivers = [stack.enter_context(start_driver()) for _ in range(n_processes)]
        for driver in drivers:
            stack.callback(driver.kill)
            # Once all are connected, their crowds can start together.
            driver.request("run", library, 1, 1, 0, 0)
        request = "crowd", library, rate / n_processes, 5, WAIT_S
        replies = pool.map(lambda driver: driver.request(*request), drivers)
        grants_s, errors = map(sum, zip(*replies, strict=True))
    return {"arrivals_s": rate, "grants_s": grants_s, "errors": errors}


def measure_dotnet(libraries, loads):
    """All libraries get the same arrivals, which are a multiple of pawl's capacity in one process."""
    dotnet_sdk.build("bench/dotnet/Bench.csproj")
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(Redis())
        server = store.members[0]
        server("CONFIG", "SET", "appendonly", "no")
        port = network.delayed_port(stack, store, server.port, ROUND_TRIP_MS)
        start_driver = functools.partial(DotnetDriver, server, "redis", f"127.0.0.1:{port}")
        with start_driver() as driver:
            driver.request("run", "pawl", 4, 1, 0, 1)
            capacity = driver.request("run", "pawl", 4, 1, 5, CAPACITY_S)[1] / CAPACITY_S
        for n_processes, library, load in itertools.product(DOTNET_TABLES, libraries, loads):
            server("FLUSHALL")
            sample = run_dotnet_crowd(start_driver, library, n_processes, load * capacity)
            yield DOTNET_TABLES[n_processes], f"{library}, {load:g} ×", select(sample, *sample)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", nargs="+", choices=[".NET", *STORES], default=[".NET", *STORES])
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument(
        "--libraries", nargs="+", choices=DOTNET_LIBRARIES, default=DOTNET_LIBRARIES
    )
    parser.add_argument("--loads", nargs="+", type=float, default=LOADS)
    parser.add_argument(
        "--save", action="store_true", help="replace these rows in results/flash_sale.json"
    )
    args = parser.parse_args()
    path = results.FOLDER / "flash_sale.json"
    workloads = results.load(path)["workloads"] if path.exists() else {}
    # The report lists the tables in this order.
    workloads = {title: {} for title in DOTNET_TABLES.values() if ".NET" in args.stores} | workloads
    for name in args.stores:
        if name == ".NET":
            rows = measure_dotnet(args.libraries, args.loads)
        else:
            rows = measure_store(name, args.parts, args.loads)
        for title, row, sample in rows:
            print(f"{title}: {row}: {sample}", flush=True)
            workloads.setdefault(title, {})[row] = [sample]
            if args.save:
                results.save("flash_sale", workloads)


if __name__ == "__main__":
    main()
