"""Small steps of the holder's wall clock disturb no lock, on any store. See also test_clock.c."""

import itertools
import time

import pytest

import stores
from actor import Actor
from conformance_runner import Memory
from wall_clock import CORRECTIONS, WallClock

N_STEPS = 5  # They span two renewals of the default lease.
STEP_INTERVAL_S = 5
EXPECTED_WARNINGS = {
    # After a step, a renewal must wait for the next poll of the sentinels.
    "sentinel": "renewal of",
    # In a container, the first acquire causes this. Another thread logs it, possibly much later.
    "file": "private file system",
}


@pytest.mark.slow
@pytest.mark.parametrize("store_name", [*stores.names(), "memory"])
def test_corrected_clock_aborts_no_work(store_name, tmp_path, capfd):
    forward, alternating = WallClock(tmp_path), WallClock(tmp_path)
    with (
        Memory() if store_name == "memory" else stores.create(store_name) as store,
        Actor(store.url, env=forward.env) as first,
        Actor(store.url, env=alternating.env) as second,
    ):
        holders = {"first": first, "second": second}
        for key, holder in holders.items():
            holder.hold("long", key)
        capfd.readouterr()
        steps = zip(range(N_STEPS), *map(itertools.cycle, CORRECTIONS.values()))
        for number, forward_s, alternating_s in steps:
            time.sleep(STEP_INTERVAL_S if number else 0)
            forward.step(forward_s)
            alternating.step(alternating_s)
            for key, holder in holders.items():
                short = f"{key}{number}"
                assert holder.check("long") == "PAWL_OK"
                assert holder.acquire(short, key=short, wait=0) == "PAWL_OK"
                assert holder.check(short) == holder.release(short) == "PAWL_OK"
        for holder in holders.values():
            assert holder.release("long") == "PAWL_OK"
        warnings = capfd.readouterr().err.splitlines()
    expected = EXPECTED_WARNINGS.get(store_name)
    assert [line for line in warnings if expected is None or expected not in line] == []
