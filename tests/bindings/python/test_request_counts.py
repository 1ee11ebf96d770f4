"""What common uses of a lock cost the store, counted in requests and commands."""

import asyncio
import contextlib
import re
import time
import uuid

import pytest
from python_binding import pawl

import stores

N_GRANTS = 400
PERMITS = 4
FULL_HEARTBEAT_INTERVAL_S = 0.25  # at least


def count_calls(redis, command):
    found = re.search(rf"cmdstat_{command}:calls=(\d+)", redis("INFO", "commandstats").decode())
    return int(found[1]) if found else 0


def contend(redis, n_clients, n_callers):
    """Keep a semaphore full for N_GRANTS grants, and return the seconds that this took."""

    async def call(client, grants):
        for _ in grants:
            async with client.lock("api", limit=PERMITS, wait=60):
                await asyncio.sleep(0.001)

    async def run(n_grants):
        grants = iter(range(n_grants))
        await asyncio.gather(*(call(clients[i % n_clients], grants) for i in range(n_callers)))

    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(pawl.Client(redis.url)) for _ in range(n_clients)]
        asyncio.run(run(2 * n_callers))  # the clients subscribe
        redis("CONFIG", "RESETSTAT")
        start = time.monotonic()
        asyncio.run(run(N_GRANTS))
        return time.monotonic() - start


def count_heartbeats(redis):
    return count_calls(redis, "zremrangebyscore")


def test_permit_passes_within_a_client_without_a_heartbeat(redis):
    seconds = contend(redis, n_clients=1, n_callers=16)
    assert count_heartbeats(redis) < N_GRANTS / 10 + seconds / FULL_HEARTBEAT_INTERVAL_S


def test_heartbeat_after_a_handoff_skips_waiters_that_cannot_have_a_permit(redis):
    n_callers = 64
    seconds = contend(redis, n_clients=4, n_callers=n_callers)
    # A heartbeat looks up each queued waiter that it covers. A grant needs up to three lookups.
    in_full_heartbeats = n_callers * (1 + seconds / FULL_HEARTBEAT_INTERVAL_S)
    in_other_heartbeats = PERMITS * count_heartbeats(redis)
    assert count_calls(redis, "zscore") < 3 * N_GRANTS + in_full_heartbeats + in_other_heartbeats


@pytest.mark.parametrize(
    "name", ["postgresql", "etcd", pytest.param("zookeeper", marks=pytest.mark.slow)]
)
def test_default_wait_costs_no_more_requests_than_a_short_one(name):
    def requests_per_lock(**options):
        before = client.stats().commands
        for _ in range(20):
            with client.lock(f"order:{uuid.uuid4()}", **options):
                pass
        return (client.stats().commands - before) / 20

    with stores.create(name) as store, pawl.Client(store.url) as client:
        requests_per_lock(wait=30)  # the client connects
        assert requests_per_lock() < requests_per_lock(wait=4) + 0.5
