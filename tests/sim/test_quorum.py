"""Simulated Redlock runs with and without recovery_period."""

import subprocess

import pytest

from cases import BUILD


def simulate(*args):
    return subprocess.run(
        [f"{BUILD}/tests/sim/sim", "--redlock", *map(str, args)],
        text=True,
        stdout=subprocess.PIPE,
        check=False,
    )


@pytest.mark.parametrize("seeds", [15, pytest.param(200, marks=pytest.mark.slow)])
def test_majority_protects_every_held_lock(seeds):
    result = simulate("--seeds", seeds, "--seconds", 30, "--stop", 1)
    assert result.returncode == 0, result.stdout


@pytest.mark.slow
def test_empty_restart_without_recovery_period_grants_twice():
    assert "double grant" in simulate("--unprotected-failover", "--seeds", 300, "--stop", 1).stdout
