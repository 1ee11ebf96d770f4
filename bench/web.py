"""Compares [Lock] with AcquireAsync and with DistributedLock in an ASP.NET Core controller.

wrk sends orders with unique ids to one process, which locks them in a private Redis. The endpoints
take turns, and the first round is a warm-up. DistributedLock is restored from NuGet.
"""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
BUILD = os.environ.get("PAWL_BUILD", ROOT / "build")
sys.path[:0] = [str(ROOT / "bench/lib"), str(ROOT / "tests/lib")]

import dotnet_sdk  # noqa: E402
import results  # noqa: E402
from peer_drivers import cpu_s  # noqa: E402
from report import table  # noqa: E402
from stores.base import Member, free_port  # noqa: E402
from stores.redis import RedisServer  # noqa: E402

JIT_WARMUP_S = 5
PEER = "DistributedLock"
ACTIONS = {  # row: action of OrdersController.cs
    "pawl": "RequestScope",
    "pawl, `LockScope.Action`": "ActionScope",
    "pawl, `AcquireAsync`": "Acquire",
    PEER: "DistributedLock",
}
WORKLOADS = {  # title: connections, work in ms
    "`[Lock]`, 64 connections, no work": (64, 0),
    "`[Lock]`, 16 connections, 10 ms of work": (16, 10),
}
WRK_SCRIPT = """
local n = 0
function request()
    n = n + 1
    return wrk.format(nil, wrk.path .. n)
end
function done(summary, latency)
    local errors = summary.errors
    print(summary.requests, summary.duration, latency.max,
          errors.status + errors.connect + errors.read + errors.write + errors.timeout)
end
"""


class Application(Member):
    def __init__(self, redis):
        self.redis, self.port = redis, free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.script = Path(redis.folder, "load.lua")
        self.script.write_text(WRK_SCRIPT, "utf-8")
        program = [dotnet_sdk.find(), dotnet_sdk.assembly("Bench")]
        super().__init__(
            [*program, "web", f"127.0.0.1:{redis.port}", self.port],
            Path(redis.folder, "web.log"),
            lambda: socket.create_connection(("127.0.0.1", self.port)),
            cwd=redis.folder,
            env={
                **dotnet_sdk.ENVIRONMENT,
                "PAWL_LIBRARY": f"{BUILD}/lib/libpawl.so.0",
                "DOTNET_gcServer": "1",  # the default of a web project
            },
        )

    def totals(self):
        return {"client_us": cpu_s(self) * 1e6, "server_us": cpu_s(self.redis) * 1e6}

    def sample(self, action, connections, work_ms, seconds):
        """CPU time is per request."""
        before = self.totals()
        url = f"{self.url}/{action}/{work_ms}/{time.monotonic_ns()}-"
        output = subprocess.check_output(
            ["wrk", "-t1", f"-c{connections}", f"-d{seconds}", "-T10", "-s", self.script, url],
            text=True,
        )
        requests, duration_us, longest_us, errors = map(int, output.splitlines()[-1].split())
        if errors:
            sys.exit(f"{errors} requests to {action} failed:\n{output}")
        costs = {name: (total - before[name]) / requests for name, total in self.totals().items()}
        figures = {"grants_s": requests * 1e6 / duration_us, "max_wait_ms": longest_us / 1000}
        return {name: round(value, 1) for name, value in (figures | costs).items()}


def compare(application, title, args):
    """Print and return a table, and print the ratio of each rate to the peer's."""
    prefix = "minimal/" if args.minimal else ""
    actions = {row: prefix + action for row, action in ACTIONS.items()}
    samples = {row: [] for row in actions}
    for action in actions.values():
        application.sample(action, *WORKLOADS[title], JIT_WARMUP_S)
    for _ in range(args.rounds):
        for row, action in actions.items():
            samples[row].append(application.sample(action, *WORKLOADS[title], args.seconds))
    print(table(title, samples))
    for row, own in samples.items():
        ratios = [a["grants_s"] / b["grants_s"] for a, b in zip(own, samples[PEER])]
        print(f"{row:26}ratio {statistics.median(ratios):.2f}", flush=True)
    return samples


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=2, help="length of one measurement")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--no-build", action="store_true", help="use the existing .NET driver")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--minimal", action="store_true", help="measure WithLock in a minimal API")
    mode.add_argument("--save", action="store_true", help="write results/web.json")
    args = parser.parse_args()
    if not args.no_build:
        dotnet_sdk.build("bench/dotnet/Bench.csproj")
    with RedisServer(tcp=True) as redis, Application(redis) as application:
        workloads = {title: compare(application, title, args) for title in WORKLOADS}
    if args.save:
        results.save("web", workloads, seconds=args.seconds, repeats=args.rounds)


if __name__ == "__main__":
    main()
