"""The ordered recipe: its long simulations, and its stores through the pawl command."""

import json

import pytest

import stores
from cases import BUILD, await_true
from native import run_program
from pawl_cli import USAGE, pawl, try_lock


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "case",
    [
        "leases_with_partitions",
        "leases_with_lost_and_late_messages",
        "sessions_with_partitions",
        "sessions_with_lost_messages",
        "skipping_with_wrong_liveness_checks",
        "skipping_with_wrong_liveness_checks_and_lost_messages",
    ],
)
def test_simulation_passes_1000_seeds(case):
    run_program(
        [f"{BUILD}/tests/backends/ordered/test_simulation"], case, {"PAWL_SIM_SEEDS": "1000"}
    )


def test_command_refuses_the_in_memory_store():
    assert "does not exclude other processes" in try_lock("memory://", code=USAGE).err


@pytest.mark.parametrize("store_name", ["etcd", pytest.param("zookeeper", marks=pytest.mark.slow)])
def test_crashed_waiter_does_not_block_free_permits(job, store_name):
    with stores.create(store_name) as store:

        def await_waiters(count):
            await_true(
                lambda: len(json.loads(pawl(store, "show", "--json", "k").out)["waiters"]) == count,
                f"{count} waiters",
            )

        holders = [job(store, "--limit", "2") for _ in range(2)]
        for holder in holders:
            holder.token()
        crashed = job(store, "--limit", "2")
        await_waiters(1)
        crashed.pause()
        waiter = job(store, "--limit", "2", "--wait", "4900ms")  # ends before a waiter polls
        await_waiters(2)
        for holder in holders:
            holder.finish()
        waiter.token()
