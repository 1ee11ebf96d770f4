"""The same simulated failovers with and without recovery_period, and regression seeds."""

import subprocess

import pytest

from cases import BUILD, LOW_PRIORITY

pytestmark = pytest.mark.timeout(1800)
SEEDS = [(1, 100), pytest.param(101, 400, marks=[pytest.mark.slow, pytest.mark.exhaustive])]


def simulate(*args):
    return subprocess.run(
        [*LOW_PRIORITY, f"{BUILD}/tests/sim/sim", *map(str, args)],
        text=True,
        stdout=subprocess.PIPE,
        check=False,
    )


@pytest.mark.parametrize("first, seeds", SEEDS)
def test_recovery_period_prevents_double_grants(first, seeds):
    result = simulate("--failover", "--first", first, "--seeds", seeds)
    assert result.returncode == 0, result.stdout
    assert f"\n{seeds} passed" in result.stdout


def test_failover_without_recovery_period_grants_twice():
    assert "double grant" in simulate("--unprotected-failover", "--seeds", 100, "--stop", 1).stdout


@pytest.mark.parametrize("first, seeds", SEEDS)
def test_default_settings_prevent_double_grants(first, seeds):
    result = simulate("--defaults", "--first", first, "--seeds", seeds)
    assert result.returncode == 0, result.stdout
    assert f"\n{seeds} passed" in result.stdout


def test_data_loss_and_eviction_grant_twice_if_the_defaults_are_turned_off():
    result = simulate("--defaults", "--unprotected-failover", "--seeds", 100, "--stop", 1)
    assert "double grant" in result.stdout


@pytest.mark.parametrize(
    "args",
    [
        pytest.param([205948, "--failover"], id="resets_after_a_failover_are_not_a_proxy"),
        pytest.param([10183], id="resets_are_not_a_proxy"),
        pytest.param([40729], id="expired_readers_on_a_read_only_server_are_not_busy"),
        pytest.param([88909], id="a_cancel_does_not_hand_off_to_itself"),
        pytest.param([93403], id="killed_during_a_callback"),
        pytest.param([66929], id="renewal_in_flight_at_the_maximum_hold"),
        pytest.param([17833], id="owner_of_a_detached_hold_gets_the_same_token_again"),
        pytest.param([179884509010610], id="blocking_release_of_a_lost_lock_with_a_stalled_loop"),
    ],
)
def test_seed_that_once_failed(args):
    result = simulate("--quiet", "--seed", *args)
    assert result.returncode == 0, result.stdout
