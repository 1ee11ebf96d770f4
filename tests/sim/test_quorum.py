"""Simulated Redlock runs with and without recovery_period."""

import subprocess

import pytest

from cases import BUILD, LOW_PRIORITY


def simulate(*args):
    return subprocess.run(
        [*LOW_PRIORITY, f"{BUILD}/tests/sim/sim", "--redlock", *map(str, args)],
        text=True,
        stdout=subprocess.PIPE,
        check=False,
    )


@pytest.mark.timeout(1800)  # over a minute of CPU time
@pytest.mark.parametrize("first, seeds", [(1, 15), pytest.param(16, 100, marks=pytest.mark.slow)])
def test_majority_protects_every_held_lock(first, seeds):
    result = simulate("--first", first, "--seeds", seeds, "--stop", 1)
    assert result.returncode == 0, result.stdout
    assert f"\n{seeds} passed" in result.stdout


@pytest.mark.slow
def test_empty_restart_without_recovery_period_grants_twice():
    assert "double grant" in simulate("--unprotected-failover", "--seeds", 300, "--stop", 1).stdout
