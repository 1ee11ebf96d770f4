"""A lock while the wall clock of its holder is stepped."""

import pytest
from python_binding import run_python, with_client

from wall_clock import CORRECTIONS, WallClock

CHECKS_THROUGH_THREE_STEPS = """
import time
with client.lock("k") as handle:
    for _ in range(3):
        offset_s = time.time() - time.monotonic()
        while abs(time.time() - time.monotonic() - offset_s) < 1:
            time.sleep(0.1)
        handle.check()
"""


@pytest.mark.slow
@pytest.mark.parametrize("direction", CORRECTIONS)
def test_corrected_clock_aborts_no_work(redis, tmp_path, direction):
    clock = WallClock(tmp_path)
    with clock.stepping(CORRECTIONS[direction]):
        assert run_python(*with_client(redis.url, CHECKS_THROUGH_THREE_STEPS), env=clock.env) == ""
