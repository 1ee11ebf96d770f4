"""The same simulated failovers with and without recovery_period."""
import subprocess

import pytest

from cases import BUILD


def simulate(*args):
    return subprocess.run([f"{BUILD}/tests/sim/sim", *map(str, args)], text=True,
                          stdout=subprocess.PIPE, check=False)


@pytest.mark.parametrize("seeds", [100, pytest.param(1000, marks=pytest.mark.slow)])
def test_recovery_period_prevents_double_grants(seeds):
    result = simulate("--failover", "--seeds", seeds, "--seconds", 20)
    assert result.returncode == 0, result.stdout


def test_failover_without_recovery_period_grants_twice():
    assert "double grant" in simulate("--unprotected-failover", "--seeds", 100, "--stop", 1).stdout


def test_repeated_connection_cuts_are_not_mistaken_for_a_proxy():
    result = simulate("--failover", "--seed", 205948, "--quiet")
    assert result.returncode == 0, result.stdout
