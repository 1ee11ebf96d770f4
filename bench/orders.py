"""Measures what the lock costs the order service, for distinct orders and for one hot order.

wrk loads two groups of three instances in turn. One group uses the lock, and the other relies on
the database alone. The results are medians of the rounds. Compare only numbers from the same run.
"""

import argparse
import collections
import contextlib
import itertools
import statistics
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests/lib"))

from orders_harness import Instance  # noqa: E402
from stores.redis import RedisServer  # noqa: E402
from stores.base import free_port  # noqa: E402

MODES = ("distinct", "hot")
GROUPS = {"lock": [], "no lock": ["--no-lock"]}
WRK_SCRIPT = r"""
local threads = 0
function setup(thread)
    thread:set("id", threads)
    threads = threads + 1
end
function init(args)
    mode, run, n = args[1], args[2], 0
    wrk.method = "POST"
    wrk.headers["Content-Type"] = "application/json"
end
function request()
    n = n + 1
    local id = mode == "hot" and "hot" or id .. "-" .. n
    return wrk.format(nil, "/api/order/submit", nil,
        '{"orderId":"b' .. run .. "-" .. id .. '","userId":"u001"}')
end
function done(summary, latency, requests)
    local errors = summary.errors
    io.write(string.format("RESULT %.1f %.3f %d\n", summary.requests / summary.duration * 1e6,
        latency:percentile(99) / 1000,
        errors.status + errors.connect + errors.read + errors.write + errors.timeout))
end
"""


def start_group(stack, server, group, args):
    """Start three instances that share a database and a port. Return the port."""
    folder, port = Path(server.folder, group), free_port()
    folder.mkdir()
    for number in range(3):
        instance = Instance(
            folder,
            server.url,
            f"orders-{number}",
            *GROUPS[group],
            "--port",
            port,
            "--db-sync",
            args.sync,
            "--work-ms",
            args.work_ms,
            "--wait-ms",
            20000,
            "--log-level",
            "error",
            "--stock",
            "default=1000000000",
        )
        stack.callback(instance.start().kill)
    return port


def measure(args):
    """Return {(mode, group): [requests per second, p99 in ms, errors] for each round}."""
    results = collections.defaultdict(list)
    with RedisServer() as server, contextlib.ExitStack() as stack:
        script = Path(server.folder, "load.lua")
        script.write_text(WRK_SCRIPT, "utf-8")
        ports = {group: start_group(stack, server, group, args) for group in GROUPS}
        for number, mode, group in itertools.product(range(args.rounds), MODES, GROUPS):
            output = subprocess.check_output(
                [
                    "wrk",
                    "-t2",
                    f"-c{args.connections}",
                    f"-d{args.seconds}",
                    "--timeout",
                    "20",
                    "-s",
                    script,
                    f"http://127.0.0.1:{ports[group]}/",
                    "--",
                    mode,
                    str(number),
                ]
            )
            results[mode, group].append([float(n) for n in output.split(b"RESULT")[1].split()])
    return results


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--connections", type=int, default=32)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--sync", choices=["full", "normal"], default="normal")
    parser.add_argument("--work-ms", type=int, default=0)
    args = parser.parse_args()
    results = measure(args)
    print(
        f"3 instances, {args.connections} connections, {args.rounds} rounds of {args.seconds} s, "
        f"db-sync {args.sync}, work {args.work_ms} ms"
    )
    print(f"{'orders':16} {'requests/s':>12} {'p99 ms':>10} {'errors':>8}")
    for mode in MODES:
        rate, p99 = {}, {}
        for group in GROUPS:
            rates, p99s, errors = zip(*results[mode, group])
            rate[group], p99[group] = statistics.median_low(rates), statistics.median_low(p99s)
            name = f"{mode},{group}"
            print(f"{name:16} {rate[group]:12.0f} {p99[group]:10.2f} {sum(errors):8.0f}")
        print(
            f"{mode:16} {rate['lock'] / rate['no lock']:11.2f}x "
            f"{p99['lock'] / p99['no lock']:9.2f}x   with the lock over without"
        )


if __name__ == "__main__":
    main()
