"""Measures what a sale does to the other carts of a shop. Run it on an idle machine.

Four .NET processes lock carts of 1 to 5 out of 200 products with Zipf popularity, for 40 ms each.
15 ordinary carts arrive per second. Other carts also have a product that is on sale, and arrive at
a multiple of its capacity. A sample lasts 20 s, of which the last 12 s count.
"""

import argparse
import contextlib
import functools
import itertools
import socket
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE / "lib"), str(HERE.parent / "tests/lib")]

import dotnet_sdk  # noqa: E402
import results  # noqa: E402
from bindings import PostgreSQLDriver, RedisDriver  # noqa: E402
from stores.postgresql import PostgreSQL  # noqa: E402
from stores.redis import Redis  # noqa: E402

N_PROCESSES = 4
WORK_MS = 40
ORDINARY_RATE = 15
STORES = ("Redis", "PostgreSQL")
LIBRARIES = ("pawl", "script", "DistributedLock")
SALES = {  # name: title, and the places of the products in the sorted catalogue
    "first": ("the first product", [0]),
    "middle": ("one product", [100]),
    "last": ("the last product", [199]),
    "two": ("two products", [100, 150]),
}


def requests_per_second(server):
    """Sample Redis in the middle of a run. Its statistics would include the calls of scripts."""
    time.sleep(12)
    with socket.create_connection(("127.0.0.1", server.port)) as monitor:
        monitor.sendall(b"MONITOR\r\n")
        end = time.monotonic() + 2
        lines = itertools.takewhile(lambda _: time.monotonic() < end, monitor.makefile("rb"))
        return sum(b" lua] " not in line for line in lines) // 2


def measure(store, library, products, load):
    """Return a sample, with the columns of report.py."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(N_PROCESSES) as pool:
        if store == "Redis":
            server = stack.enter_context(Redis()).members[0]
            server("CONFIG", "SET", "appendonly", "no")
            start_driver = functools.partial(RedisDriver, server, server.port)
        else:
            server = stack.enter_context(
                PostgreSQL(settings={"fsync": "on", "max_connections": 500})
            )
            start_driver = functools.partial(PostgreSQLDriver, server)
        drivers = [stack.enter_context(start_driver()) for _ in range(N_PROCESSES)]
        for driver in drivers:
            stack.callback(driver.kill)
            driver.request("run", library, 1, 1, 0, 0)  # connects
        rates = load * len(products) * 1000 / WORK_MS / N_PROCESSES, ORDINARY_RATE / N_PROCESSES
        running = pool.map(
            lambda d: d.request("shop", library, *rates, WORK_MS, *products), drivers
        )
        sample = {"requests_s": requests_per_second(server)} if store == "Redis" else {}
        replies = list(running)
    sales_s, errors, refused = (sum(reply[i] for reply in replies) for i in range(3))
    waits_ms = [wait for reply in replies for wait in reply[3:]]
    served = len(waits_ms) / max(len(waits_ms) + refused, 1)
    if waits_ms:
        sample["cart_wait_ms"] = statistics.median(waits_ms)
    return sample | {"served": round(served, 3), "sales_s": round(sales_s, 1), "errors": errors}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", nargs="+", choices=STORES, default=STORES)
    parser.add_argument("--libraries", nargs="+", choices=LIBRARIES, default=LIBRARIES)
    parser.add_argument("--sales", nargs="+", choices=SALES, default=["middle", "two"])
    parser.add_argument("--loads", nargs="+", type=float, default=[0.5, 2, 10])
    parser.add_argument("--save", action="store_true", help="write results/shop.json")
    args = parser.parse_args()
    dotnet_sdk.build("bench/dotnet/Bench.csproj")
    workloads = {}
    for store, sale, load, library in itertools.product(
        args.stores, args.sales, args.loads, args.libraries
    ):
        if store == "Redis" or library != "script":
            on_sale, products = SALES[sale]
            title = f"{store}, {on_sale} on sale at {load:g} ×"
            sample = measure(store, library, products, load)
            print(f"{title}: {library}: {sample}", flush=True)
            workloads.setdefault(title, {})[library] = [sample]
    if args.save:
        results.save("shop", workloads)


if __name__ == "__main__":
    main()
