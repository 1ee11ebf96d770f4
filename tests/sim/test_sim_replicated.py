"""Simulated failovers and partitions on Cluster and Sentinel, with and without the protections."""

import subprocess

import pytest

from cases import BUILD, LOW_PRIORITY

pytestmark = pytest.mark.parametrize("store", ["cluster", "sentinel"])
SEEDS = [(1, 30), pytest.param(31, 70, marks=[pytest.mark.slow, pytest.mark.exhaustive])]


def simulate(store, *args):
    return subprocess.run(
        [*LOW_PRIORITY, f"{BUILD}/tests/sim/sim", f"--{store}", *map(str, args)],
        text=True,
        stdout=subprocess.PIPE,
        check=False,
    )


@pytest.mark.timeout(1800)  # a seed on Cluster takes over a second of CPU time
@pytest.mark.parametrize("first, seeds", SEEDS)
def test_defaults_prevent_double_grants(store, first, seeds):
    result = simulate(store, "--first", first, "--seeds", seeds)
    assert result.returncode == 0, result.stdout
    assert f"\n{seeds} passed" in result.stdout


def test_unprotected_store_grants_twice(store):
    result = simulate(store, "--unprotected-failover", "--seeds", 100, "--stop", 1)
    assert "double grant" in result.stdout
