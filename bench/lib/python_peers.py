"""Compares the Python binding with redis-py's Lock. Both use their defaults and a 30 s lease."""

import asyncio
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pawl
import redis
import redis.asyncio
from report import table

PEER = f"redis-py {redis.__version__}"
WORKLOADS = {  # title: uses asyncio, callers, locks, work in seconds
    "One thread": (False, 1, 1, 0),
    "8 threads, 8 locks": (False, 8, 8, 0),
    "8 threads, one lock, 1 ms of work": (False, 8, 1, 0.001),
    "One asyncio task": (True, 1, 1, 0),
    "64 asyncio tasks, 64 locks": (True, 64, 64, 0),
}


def run_threads(lock, names, work_s, end):
    """Return the number of grants before `end` and the longest wait of each caller."""

    def caller(name):
        grants = longest = 0
        while (start := time.monotonic()) < end:
            with lock(name):
                granted = time.monotonic()
                grants, longest = grants + (granted < end), max(longest, granted - start)
                if work_s:
                    time.sleep(work_s)
        return grants, longest

    with ThreadPoolExecutor(len(names)) as pool:
        return list(pool.map(caller, names))


async def run_tasks(lock, names, end):
    async def caller(name):
        grants = 0
        while time.monotonic() < end:
            async with lock(name):
                grants += time.monotonic() < end
        return grants, 0

    return await asyncio.gather(*map(caller, names))


def sample(lock, loop, workload, seconds):
    uses_asyncio, callers, locks, work_s = workload
    names = [f"k{caller % locks}" for caller in range(callers)]
    start, cpu_start = time.monotonic(), time.process_time()
    if uses_asyncio:
        results = loop.run_until_complete(run_tasks(lock, names, start + seconds))
    else:
        results = run_threads(lock, names, work_s, start + seconds)
    grants, waits = zip(*results)
    values = {
        "grants_s": sum(grants) / seconds,
        "client_us": (time.process_time() - cpu_start) * 1e6 / sum(grants),
    }
    if callers > locks:
        values["max_wait_ms"] = max(waits) * 1000
    return {column: round(value, 1) for column, value in values.items()}


def compare(url, seconds, rounds):
    """Print and return one table per workload, and print the ratio of the rates."""
    loop, tables = asyncio.new_event_loop(), {}
    peers = {False: redis.from_url(url), True: redis.asyncio.from_url(url)}
    with pawl.Client(url) as client:
        for title, workload in WORKLOADS.items():
            locks = [client.lock, lambda name: peers[workload[0]].lock(name, timeout=30)]
            samples = [
                [sample(lock, loop, workload, seconds) for lock in locks] for _ in range(1 + rounds)
            ][1:]
            tables[title] = dict(zip(["pawl", PEER], zip(*samples)))
            ratios = [own["grants_s"] / peer["grants_s"] for own, peer in samples]
            print(table(title, tables[title]))
            print(
                f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})\n",
                flush=True,
            )
    loop.run_until_complete(peers[True].connection_pool.disconnect())
    loop.close()
    return tables
