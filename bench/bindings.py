"""Compares the .NET binding with its peers and with C, and the Python binding with redis-py's Lock.

Rates are acquire-release pairs per second on a private Redis or PostgreSQL over loopback TCP. The
candidates take turns, and the first round is a warm-up. The .NET peers are restored from NuGet.
"""

import argparse
import contextlib
import os
import re
import statistics
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
BUILD = os.environ.get("PAWL_BUILD", ROOT / "build")
sys.path[:0] = [str(ROOT / "bench/lib"), str(ROOT / "tests/lib"), str(ROOT / "bindings/python")]
os.environ["PAWL_LIBRARY"] = f"{BUILD}/lib/libpawl.so.0"

import dotnet_sdk  # noqa: E402
import python_peers  # noqa: E402
import results  # noqa: E402
from network import delayed_port  # noqa: E402
from peer_drivers import cpu_s, tree_cpu_s  # noqa: E402
from report import Workloads, table  # noqa: E402
from stores.postgresql import PostgreSQL  # noqa: E402
from stores.redis import RedisServer  # noqa: E402

JIT_WARMUP_S = 2.5
ROUND_TRIP_MS = 0.5
RATE_WAIT_AND_CPU = ["grants_s", "max_wait_ms", "server_us", "client_us"]
DOTNET_WORKLOADS = {  # name: title, (callers, locks, work in ms, mode...), columns of report.py
    "one": ("One caller", (1, 1, 0), RATE_WAIT_AND_CPU),
    "distant": (f"One caller, round trip of {ROUND_TRIP_MS} ms", (1, 1, 0), RATE_WAIT_AND_CPU),
    "many": (
        "64 callers, 64 locks",
        (64, 64, 0),
        [*RATE_WAIT_AND_CPU, "reads", "allocated"],
    ),
    "hot": ("Hot lock, 16 callers", (16, 1, 0), RATE_WAIT_AND_CPU),
    "work": ("Hot lock, 1 ms critical section", (16, 1, 1), RATE_WAIT_AND_CPU),
    "duplicates": ("20 duplicates of 20 ms", (20, 1, 20), ["total_ms"]),
    "readers": ("64 readers of one lock", (64, 1, 0, "shared"), RATE_WAIT_AND_CPU),
    "permits": ("64 callers for 100 permits", (64, 1, 0, "semaphore", 100), RATE_WAIT_AND_CPU),
    "full": ("16 callers for 4 permits", (16, 1, 0, "semaphore", 4), RATE_WAIT_AND_CPU),
}
SEMAPHORE_WORKLOADS = {  # title: clients, callers
    "4 permits, 5 ms of work, 16 callers in one client": (1, 16),
    "4 permits, 5 ms of work, 32 callers in 4 clients": (4, 32),
}
LIBRARIES_WITH_MODES = ["pawl", "DistributedLock"]
POSTGRESQL_WORKLOADS = [  # the hot lock comes last, because it connects the other clients
    ("One caller", (1, 1, 0), ["grants_s", "server_us"]),
    ("64 callers, 64 locks", (64, 64, 0), ["grants_s", "server_us", "client_us", "connections"]),
    ("64 callers, unique names", (64, 0, 0), ["grants_s", "server_us", "client_us"]),
    ("Hot lock, 32 callers", (32, 1, 0), ["grants_s", "max_wait_ms"]),
]


class DotnetDriver(subprocess.Popen):
    def __init__(self, server, *arguments, **environment):
        super().__init__(
            [dotnet_sdk.find(), dotnet_sdk.assembly("Bench"), *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, **dotnet_sdk.ENVIRONMENT, **environment},
        )
        self.server = server

    def request(self, *words):
        print(*words, file=self.stdin, flush=True)
        return [float(word) for word in self.stdout.readline().split()]

    def warm_up(self, libraries=None, workload=(64, 64, 0)):
        for library in libraries or self.libraries:
            self.sample(library, workload, JIT_WARMUP_S)

    def sample(self, library, workload, seconds):
        """CPU time and allocations are per grant."""
        server_s, client_s = self.server_cpu_s(), cpu_s(self)
        grants, grants_in_time, took_s, wait_ms, allocated = self.request(
            "run", library, *workload[:3], seconds, *workload[3:]
        )
        return {
            "grants": grants,
            "grants_s": grants_in_time / seconds if seconds else grants / took_s,
            "total_ms": took_s * 1000,
            "max_wait_ms": wait_ms,
            "server_us": (self.server_cpu_s() - server_s) * 1e6 / grants,
            "client_us": (cpu_s(self) - client_s) * 1e6 / grants,
            "allocated": allocated / grants,
        }


class RedisDriver(DotnetDriver):
    libraries = ["pawl", "DistributedLock", "RedLock.net", "hash-recipe"]

    def __init__(self, server, port, *arguments, **environment):
        super().__init__(server, "redis", f"127.0.0.1:{port}", *arguments, **environment)

    def server_cpu_s(self):
        return cpu_s(self.server)

    def server_reads(self):
        return int(re.search(rb"total_reads_processed:(\d+)", self.server("INFO", "stats"))[1])

    def sample(self, library, workload, seconds):
        reads = self.server_reads()
        sample = super().sample(library, workload, seconds)
        return sample | {"reads": (self.server_reads() - reads) * 100 / sample["grants"]}


class PostgreSQLDriver(DotnetDriver):
    libraries = ["pawl", "DistributedLock"]

    def __init__(self, server):
        super().__init__(
            server,
            "postgresql",
            f"Host=127.0.0.1;Port={server.port};"
            f"Database=postgres;Username=pawl;Password={server.password}",
        )

    def server_cpu_s(self):
        return tree_cpu_s(self.server.primary())

    def sample(self, library, workload, seconds):
        return super().sample(library, workload, seconds) | {
            "connections": int(
                self.server.sql(
                    f"SELECT count(*) FROM pg_stat_activity WHERE application_name = '{library}'"
                )
            )
        }


def compare_dotnet_peers(driver, description, seconds, rounds):
    """Print and return a table, and print the ratio of pawl's rate to the best peer's."""
    title, workload, columns = description
    libraries = driver.libraries
    if workload[3:]:  # A mode has code of its own, which the JIT has not seen yet.
        libraries = LIBRARIES_WITH_MODES
        driver.warm_up(libraries, workload)
    samples = [
        [
            driver.sample(library, workload, 0 if "total_ms" in columns else seconds)
            for library in libraries
        ]
        for _ in range(1 + rounds)
    ][1:]
    candidates = {
        library: [{column: round(sample[column], 1) for column in columns} for sample in own]
        for library, own in zip(libraries, zip(*samples))
    }
    ratios = [own["grants_s"] / max(peer["grants_s"] for peer in peers) for own, *peers in samples]
    print(table(title, candidates))
    print(
        f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})\n",
        flush=True,
    )
    return {title: candidates}


def c_rate(port, seconds):
    command = f"run pawl-async redis://127.0.0.1:{port} k 64 64 1 {seconds * 1000:.0f} 0 exclusive"
    reply = subprocess.check_output([f"{BUILD}/bin/pawl-peer"], input=command, text=True)
    return int(reply.split()[0]) / seconds


def compare(candidates, target, rounds):
    """Print the median rates of two candidates, and the ratio of the first to the second."""
    rates = [[measure() for measure in candidates.values()] for _ in range(1 + rounds)][1:]
    for name, own in zip(candidates, zip(*rates)):
        print(f"{name:24}{statistics.median(own):8.0f}/s ({min(own):.0f} to {max(own):.0f})")
    print(f"ratio {statistics.median(a / b for a, b in rates):.2f}, target {target}\n")


def compare_dotnet_with_c(driver, seconds, rounds):
    print(f".NET threads added by 10,000 pending waits: {driver.request('waits')[0]:.0f}\n")
    compare(
        {
            ".NET, 64 callers": lambda: driver.sample("pawl", (64, 64, 0), seconds)["grants_s"],
            "C, 64 callers": lambda: c_rate(driver.server.port, seconds),
        },
        0.7,
        rounds,
    )


def compare_distant_store(server: RedisServer, args: argparse.Namespace) -> Workloads:
    with contextlib.ExitStack() as stack:
        port = delayed_port(stack, server, server.port, ROUND_TRIP_MS)
        driver = stack.enter_context(RedisDriver(server, port))
        driver.warm_up()
        return compare_dotnet_peers(driver, DOTNET_WORKLOADS["distant"], args.seconds, args.rounds)


def compare_dotnet(server, parts, args):
    workloads = {}
    with RedisDriver(server, server.port) as driver:
        driver.warm_up()
        for part in parts:
            if part == "c":
                compare_dotnet_with_c(driver, args.seconds, args.rounds)
            elif part == "distant":
                workloads |= compare_distant_store(server, args)
            else:
                workloads |= compare_dotnet_peers(
                    driver, DOTNET_WORKLOADS[part], args.seconds, args.rounds
                )
    return workloads


def compare_full_semaphores(server, args):
    # The four holders sleep on threads of the pool. Without more threads, replies would wait.
    threads = {"DOTNET_ThreadPool_ForceMinWorkerThreads": f"{os.cpu_count() + 4:x}"}
    workloads = {}
    with contextlib.ExitStack() as stack:
        port = delayed_port(stack, server, server.port, ROUND_TRIP_MS)
        for title, (clients, callers) in SEMAPHORE_WORKLOADS.items():
            description = title, (callers, 1, 5, "semaphore", 4), RATE_WAIT_AND_CPU
            with RedisDriver(server, port, str(clients), **threads) as driver:
                workloads |= compare_dotnet_peers(driver, description, args.seconds, args.rounds)
    return workloads


def compare_on_postgresql(args):
    workloads = {}
    with PostgreSQL(settings={"fsync": "on"}) as server, PostgreSQLDriver(server) as driver:
        driver.warm_up()
        for description in POSTGRESQL_WORKLOADS:
            workloads |= compare_dotnet_peers(driver, description, args.seconds, args.rounds)
    return workloads


def main():
    other_groups = ["semaphore", "postgresql", "python"]
    known = [*DOTNET_WORKLOADS, "c", *other_groups]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"any of {', '.join(known)}; default all")
    parser.add_argument("--seconds", type=float, default=2, help="length of one measurement")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--no-build", action="store_true", help="use the existing .NET driver")
    parser.add_argument(
        "--save",
        action="store_true",
        help="write results/dotnet.json, semaphore.json, postgresql.json and python.json",
    )
    args = parser.parse_args()
    if unknown := set(args.parts) - set(known):
        parser.error(f"unknown part {', '.join(unknown)}; choose from {', '.join(known)}")
    parts, groups = args.parts or known, {}
    dotnet_parts = [part for part in parts if part not in other_groups]
    if args.save and dotnet_parts and set(DOTNET_WORKLOADS) - set(parts):
        parser.error(f"--save needs all of {', '.join(DOTNET_WORKLOADS)}, or none of them")
    if parts != ["python"] and not args.no_build:
        dotnet_sdk.build("bench/dotnet/Bench.csproj")
    if "postgresql" in parts:
        groups["postgresql"] = compare_on_postgresql(args)
    with RedisServer(tcp=True) as server:
        if dotnet_parts:
            groups["dotnet"] = compare_dotnet(server, dotnet_parts, args)
        if "semaphore" in parts:
            groups["semaphore"] = compare_full_semaphores(server, args)
        if "python" in parts:
            groups["python"] = python_peers.compare(server, args.seconds, args.rounds)
    if args.save:
        for group, workloads in groups.items():
            versions = python_peers.VERSIONS if group == "python" else {}
            results.save(group, workloads, seconds=args.seconds, repeats=args.rounds, **versions)


if __name__ == "__main__":
    main()
