"""A check that could not inject its faults does not count as passed."""

import os
import sys

import pytest

from cases import DIES_WITH_PARENT, EXIT_SKIPPED, HANG_TIMEOUT_S, SOURCE, run_captured

pytestmark = pytest.mark.slow
# As in an unprivileged container, root then cannot create a network namespace.
UNPRIVILEGED = ["--bounding-set=-sys_admin", "--inh-caps=-sys_admin"] if os.geteuid() == 0 else []


def run_unprivileged(arguments, **env):
    """Run Python, and return its exit code and its last line."""
    command = [*DIES_WITH_PARENT, *UNPRIVILEGED, sys.executable, *arguments.split()]
    done = run_captured(command, HANG_TIMEOUT_S, cwd=SOURCE, env=os.environ | env)
    print(done.stdout, done.stderr)
    return done.returncode, done.stdout.splitlines()[-1]


@pytest.mark.xdist_group("faults1")  # see test_short_runs.py
def test_fault_injection_is_skipped():
    # Not the store "redis": without its tmpfs, a busy disk delays its renewals.
    run = "tests/faults/run.py --store redlock --faults partitions --minutes 0.1"
    assert run_unprivileged(run) == (EXIT_SKIPPED, "0 passed, 0 failed, 1 skipped")


def test_comparison_is_skipped():
    compare = "tests/faults/compare.py --store redis --event reset"
    assert run_unprivileged(compare) == (EXIT_SKIPPED, "0 passed, 0 failed, 2 skipped")


@pytest.mark.parametrize(
    "required, result",
    [("", (0, "0 passed, 0 failed, 1 skipped")), ("1", (1, "0 passed, 1 failed, 0 skipped"))],
    ids=["by default", "in CI"],
)
def test_skipped_test_fails_only_if_faults_are_required(required, result):
    test = "tests/faults/test_accounts.py::test_accounts_balance[events]"
    command = f"-m pytest -p no:cacheprovider {test}"
    assert run_unprivileged(command, PAWL_REQUIRE_FAULTS=required) == result
