"""Times each feature through each interface, at a small and a large size, beside a baseline.

The locks are on a private Redis over loopback TCP, and transactions in a private PostgreSQL. pawl
and its baseline take turns, and the first round is a warm-up. The .NET and HTTP parts need NuGet.

A driver reads lines of the form FEATURE LIBRARY KEY CALLERS SIZE DURATION_MS, where LIBRARY is pawl
or baseline. Each caller repeats the feature's operation for that time, and at least once. The reply
is the number of operations, the number that ended in time, and the microseconds that all took.
"""

import argparse
import contextlib
import fcntl
import os
import random
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[1]
BUILD = os.environ.get("PAWL_BUILD", ROOT / "build")
sys.path[:0] = [str(ROOT / "bench/lib"), str(ROOT / "tests/lib"), str(ROOT / "bindings/python")]
os.environ["PAWL_LIBRARY"] = f"{BUILD}/lib/libpawl.so.0"

import dotnet_sdk
import feature_clients
import pawl
import psycopg2
import results
from peer_drivers import Driver
from report import Samples, feature_ratio, features_table, figure
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

INTERFACES = ("C", ".NET", "Python", "asyncio", "Command", "HTTP")
NAMES_PER_LOCK = 250


class Feature(NamedTuple):
    sizes: tuple[int, int]
    unit: str
    missing_in: tuple[str, ...] = ()


FEATURES = {
    "mutex": Feature((1, 48), "callers"),  # each acquire has a new name
    "try": Feature((1, 48), "callers"),  # the lock is busy
    "read-write": Feature((1, 24), "callers"),  # one lock; every seventh acquire writes
    "semaphore": Feature((1, 24), "callers"),  # five permits
    "multi-key": Feature((3, 90), "names", ("Command",)),
    "leader": Feature((2, 12), "callers", ("HTTP",)),  # each leads once, for 2 ms
    "transaction": Feature((1, 8), "callers", ("C", "asyncio", "Command", "HTTP")),
    "fence": Feature((100, 200_000), "rows", ("asyncio", "Command", "HTTP")),
    "inspect": Feature((1, 80), "holders", ("HTTP",)),
    # The dashboard is left out, because it serves its list from a cache.
    "list": Feature((20, 5000), "locks", ("asyncio", "HTTP")),
}


class Program(Driver):
    def __init__(self, *command: object, **environment: str) -> None:
        subprocess.Popen.__init__(
            self,
            list(map(str, command)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=os.environ | environment,
        )


class Bench:
    """The servers, and a client that prepares the state of each workload."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.redis = stack.enter_context(RedisServer(tcp=True))
        self.database = stack.enter_context(PostgreSQL())
        self.url, self.folder = f"redis://127.0.0.1:{self.redis.port}", Path(self.redis.folder)
        self.database_url = self.database.url_of(self.database.primary())
        self.client = stack.enter_context(pawl.Client(self.url, lease=600))

    def start(self, interface: str) -> Any:
        """Return a driver, whose request() runs one command."""
        program: contextlib.AbstractContextManager[object]
        if interface == "C":
            program = Program(f"{BUILD}/bench/pawl-features", self.redis.port, self.database_url)
        elif interface in (".NET", "HTTP"):
            program = Program(
                *(dotnet_sdk.find(), dotnet_sdk.assembly("Bench"), "features"),
                f"127.0.0.1:{self.redis.port}",
                f"Host=127.0.0.1;Port={self.database.port};Database=postgres;Username=pawl",
                *(FEATURES["multi-key"].sizes if interface == "HTTP" else ()),
                **dotnet_sdk.ENVIRONMENT,
                PGPASSWORD=self.database.password,
                DOTNET_TieredCompilation="0",  # the samples are too short for a second compilation
            )
        elif interface == "Command":
            return feature_clients.Command(self.url, self.folder)
        else:
            client = self.stack.enter_context(pawl.Client(self.url))
            if interface == "Python":
                return feature_clients.Python(client, self.url, self.database_url)
            program = contextlib.closing(feature_clients.Asyncio(client, self.url))
        return self.stack.enter_context(program)

    def create_tables(self, n_fenced: int) -> None:
        with contextlib.closing(psycopg2.connect(self.database_url)) as connection, connection:
            cursor = connection.cursor()
            cursor.execute("DROP TABLE IF EXISTS work, pawl_fence; CREATE TABLE work (id SERIAL)")
            pawl.Fence.create_table(cursor)
            cursor.execute(
                "INSERT INTO pawl_fence SELECT md5(n::text), n, '' FROM generate_series(1, %s) n",
                [n_fenced],
            )

    @contextlib.contextmanager
    def prepared(self, feature: str, size: int) -> Iterator[str]:
        """Create the locks or rows that a feature works on, and yield their key."""
        key = f"{random.choice(['order', 'tenant.eu-west.invoice', '库存'])}:{uuid.uuid4()}"
        locks = []
        with contextlib.ExitStack() as stack:
            if feature == "try":
                locks = [self.client.lock(key)]
                fcntl.flock(stack.enter_context((self.folder / key).open("w")), fcntl.LOCK_EX)
            elif feature == "inspect":
                locks = [self.client.lock(key, shared=size > 1)] * size
            elif feature == "list":
                names = [f"{key}:{random.getrandbits(64)}" for _ in range(size)]
                starts = range(0, size, NAMES_PER_LOCK)
                locks = [self.client.lock(*names[i : i + NAMES_PER_LOCK]) for i in starts]
            elif feature in ("transaction", "fence"):
                self.create_tables(size)
            for lock in locks:
                stack.callback(lock.acquire().release)
            yield key


def sample(driver: Any, name: str, library: str, key: str, size: int, seconds: float) -> float:
    """Return operations per second."""
    counts = (size, 1) if FEATURES[name].unit == "callers" else (1, size)
    if name == "leader":
        seconds = 0
    if name not in ("try", "inspect", "list"):
        key += f":{random.getrandbits(32):x}"
    total, in_time, took_us = driver.request(name, library, key, *counts, round(seconds * 1000))
    # Do not count against a peer that its last waiters sleep on after the end of the sample.
    return float(round(max(total * 1e6 / took_us, in_time and in_time / seconds), 1))


def measure(bench: Bench, args: argparse.Namespace) -> Iterator[tuple[str, dict[str, Samples]]]:
    drivers = {interface: bench.start(interface) for interface in args.interfaces}
    # List first, before other locks have left their token counters for the scan to step over.
    for name in sorted(args.features, key=lambda name: name != "list"):
        feature = FEATURES[name]
        for size in feature.sizes:
            unit = feature.unit if size > 1 else feature.unit.removesuffix("s")
            with bench.prepared(name, size) as key:
                for interface in (each for each in drivers if each not in feature.missing_in):
                    samples: dict[str, Samples] = {"pawl": [], "baseline": []}
                    for seconds in [args.seconds / 3, *[args.seconds] * args.rounds]:
                        for library, own in samples.items():
                            rate = sample(drivers[interface], name, library, key, size, seconds)
                            own.append({"grants_s": rate})
                    title = f"{name}; {size:,} {unit}; {interface}"
                    yield title, {library: own[1:] for library, own in samples.items()}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--features", nargs="+", choices=FEATURES, default=list(FEATURES))
    parser.add_argument("--interfaces", nargs="+", choices=INTERFACES, default=list(INTERFACES))
    parser.add_argument("--seconds", type=float, default=0.15, help="length of one measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--no-build", action="store_true", help="use the existing drivers")
    parser.add_argument("--save", action="store_true", help="write results/features.json")
    args = parser.parse_args()
    if args.save and (args.features, args.interfaces) != (list(FEATURES), list(INTERFACES)):
        parser.error("--save needs all features and interfaces")
    if not args.no_build:
        subprocess.run(["ninja", "-C", BUILD, "bench/pawl-features"], check=True)
        if {".NET", "HTTP"} & set(args.interfaces):
            dotnet_sdk.build("bench/dotnet/Bench.csproj")
    workloads = {}
    with contextlib.ExitStack() as stack:
        for title, samples in measure(Bench(stack), args):
            workloads[title] = samples
            own, baseline = (figure(each, "grants_s") for each in samples.values())
            print(
                f"{title:40}{own:10,.1f}/s{baseline:10,.1f}/s  {feature_ratio(samples)}", flush=True
            )
    order = list(FEATURES)
    workloads = dict(sorted(workloads.items(), key=lambda item: order.index(item[0].split(";")[0])))
    print(f"\n{features_table(workloads)}")
    if args.save:
        results.save("features", workloads, seconds=args.seconds, repeats=args.rounds)


if __name__ == "__main__":
    main()
