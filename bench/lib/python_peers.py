"""Compares the Python binding with redis-py's Lock. Both use their defaults and a 30 s lease."""

import asyncio
import contextlib
import platform
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import pawl
import redis
import redis.asyncio
import redis.utils
from network import delayed_port
from report import Workloads, table

PEER = f"redis-py {redis.__version__}"
VERSIONS = {
    "python": platform.python_version(),
    "peer": PEER + (" with hiredis" if redis.utils.HIREDIS_AVAILABLE else ""),
}
NewLock = Callable[[str], Any]
Results = list[tuple[int, float]]  # each caller's grants before the end, and its longest wait


class Workload(NamedTuple):
    uses_asyncio: bool
    callers: int = 1
    locks: int = 1
    work_s: float = 0
    round_trip_ms: float = 0


WORKLOADS = {
    "One thread": Workload(False),
    "8 threads, 8 locks": Workload(False, 8, 8),
    "8 threads, one lock, 1 ms of work": Workload(False, 8, work_s=0.001),
    "One asyncio task": Workload(True),
    "One asyncio task, round trip of 0.5 ms": Workload(True, round_trip_ms=0.5),
    "64 asyncio tasks, 64 locks": Workload(True, 64, 64),
}


def run_threads(lock: NewLock, names: list[str], work_s: float, end: float) -> Results:
    def caller(name: str) -> tuple[int, float]:
        grants, longest = 0, 0.0
        while (start := time.monotonic()) < end:
            with lock(name):
                granted = time.monotonic()
                grants, longest = grants + (granted < end), max(longest, granted - start)
                if work_s:
                    time.sleep(work_s)
        return grants, longest

    with ThreadPoolExecutor(len(names)) as pool:
        return list(pool.map(caller, names))


async def run_tasks(lock: NewLock, names: list[str], end: float) -> Results:
    async def caller(name: str) -> tuple[int, float]:
        grants, longest = 0, 0.0
        while (start := time.monotonic()) < end:
            async with lock(name):
                granted = time.monotonic()
                grants, longest = grants + (granted < end), max(longest, granted - start)
        return grants, longest

    return await asyncio.gather(*map(caller, names))


def sample(
    lock: NewLock, loop: asyncio.AbstractEventLoop, workload: Workload, seconds: float
) -> dict[str, float]:
    names = [f"k{caller % workload.locks}" for caller in range(workload.callers)]
    start, cpu_start = time.monotonic(), time.process_time()
    if workload.uses_asyncio:
        results = loop.run_until_complete(run_tasks(lock, names, start + seconds))
    else:
        results = run_threads(lock, names, workload.work_s, start + seconds)
    grants = sum(count for count, _ in results)
    values = {
        "grants_s": grants / seconds,
        "max_wait_ms": max(wait for _, wait in results) * 1000,
        "client_us": (time.process_time() - cpu_start) * 1e6 / grants,
    }
    return {column: round(value, 1) for column, value in values.items()}


def take_turns(
    url: str, workload: Workload, seconds: float, rounds: int
) -> list[list[dict[str, float]]]:
    """Return a sample of pawl and one of the peer for each round after the warm-up."""
    peer: Any = (redis.asyncio if workload.uses_asyncio else redis).from_url(url)
    with pawl.Client(url) as client, contextlib.closing(asyncio.new_event_loop()) as loop:
        locks: list[NewLock] = [client.lock, lambda name: peer.lock(name, timeout=30)]
        samples = [
            [sample(lock, loop, workload, seconds) for lock in locks] for _ in range(1 + rounds)
        ]
        closing = peer.connection_pool.disconnect()
        if workload.uses_asyncio:
            loop.run_until_complete(closing)
    return samples[1:]


def compare(server: Any, seconds: float, rounds: int) -> Workloads:
    """Print and return one table per workload, and print the ratio of the rates."""
    print(f"Python {VERSIONS['python']}, {VERSIONS['peer']}\n")
    tables: Workloads = {}
    for title, workload in WORKLOADS.items():
        with contextlib.ExitStack() as stack:
            port = server.port
            if workload.round_trip_ms:
                port = delayed_port(stack, server, port, workload.round_trip_ms)
            samples = take_turns(f"redis://127.0.0.1:{port}", workload, seconds, rounds)
        tables[title] = {"pawl": [own for own, _ in samples], PEER: [peer for _, peer in samples]}
        ratios = [own["grants_s"] / peer["grants_s"] for own, peer in samples]
        print(table(title, tables[title]))
        print(
            f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})\n",
            flush=True,
        )
    return tables
