"""Callers arrive faster than one lock can serve them. bench/flash_sale.py measures the throughput."""

import sys
from pathlib import Path

import pytest

import stores
from cases import SOURCE

sys.path.append(str(Path(SOURCE, "bench/lib")))

import crowd  # noqa: E402

RATE, WAIT_S = 2000, 1.5


@pytest.mark.overload
@pytest.mark.parametrize(
    "name, mode, cancel",
    [
        ("redis", "exclusive", False),
        ("redlock", "exclusive", True),
        ("postgresql", "multi-key", False),
        ("etcd", "semaphore", True),
        ("zookeeper", "exclusive", False),
        ("file", "read-write", False),
    ],
)
def test_lock_keeps_serving_and_refuses_the_rest_without_errors(name, mode, cancel):
    with stores.create(name) as store:
        sample = crowd.run(
            store,
            store.url,
            mode,
            2,
            2 * WAIT_S,
            3 * WAIT_S,
            rate=RATE,
            wait_ms=WAIT_S * 1000,
            cancel=cancel,
        )
    assert (sample["errors"], sample["lost"]) == (0, 0)
    assert sample["grants"] > 0 and sample["refused"] > 0
