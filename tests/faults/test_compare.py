"""A selection of the comparison with SET NX, and its rules. ./dev compare runs all of it."""

import math
import os
import subprocess
import sys

import compare
import pytest

from cases import DIES_WITH_PARENT, EXIT_SKIPPED, skip_unless_permitted

HARMLESS = {
    "overlaps": 0,
    "aborted": 0,
    "timeout": 0,
    "error": 0,
    "during": {"hot": 90, "unique": 90},
    "after": {"hot": 9, "unique": 9},
    "new": None,
    "recovery_s": 0.1,
}


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.xdist_group("faults1")  # see test_short_runs.py
@pytest.mark.skipif("PAWL_SANITIZE" in os.environ, reason="Python cannot load that library")
@pytest.mark.parametrize(
    "events, stores",
    [
        ("slow:1.3", ",".join(compare.STORES)),
        ("freeze:2,stall:2,kill-waiter", "redis,cluster"),
        ("blackout:5,reset", "sentinel"),
    ],
    ids=["slow", "pauses", "network"],
)
def test_pawl_does_no_harm_where_the_recipe_does_none(events, stores):
    if compare.needs_network(events):
        skip_unless_permitted(*compare.PROBE)
    command = [sys.executable, compare.__file__, "--event", events, "--store", stores]
    code = subprocess.call([*DIES_WITH_PARENT, *command, "--jobs", "9"])
    if code == EXIT_SKIPPED:
        pytest.skip("not all trials ran: a store's server is not installed; run ./dev install")
    assert code == 0


@pytest.mark.parametrize(
    "change, harm",
    [
        ({"aborted": 1}, compare.ABORT),
        ({"during": {"hot": 0, "unique": 90}}, compare.OUTAGE["hot"]),
        ({"during": {"hot": 90, "unique": 0}, "new": 2}, compare.OUTAGE["unique"]),
        ({"during": {"hot": 9, "unique": 90}}, compare.FEW_GRANTS["hot"]),
        ({"speed": 0.2}, compare.SLOWED),
        ({"error": 4}, compare.ERRORS),
        ({"timeout": 13}, compare.FAILURES),
        ({"recovery_s": 11}, compare.LATE_RECOVERY),
        ({"after": {"hot": 0, "unique": 9}}, compare.NO_RECOVERY),
        ({"new": 1}, compare.NEW_CLIENT),
    ],
)
def test_harm_counts_unless_the_recipe_does_it_too(change, harm):
    counts = HARMLESS | change
    assert compare.judge("redis", "slow:1.3", counts, HARMLESS) == {harm: None}
    assert compare.judge("redis", "slow:1.3", counts, counts) == {}


@pytest.mark.parametrize("n_recipe_overlaps", [0, 1, 500])
def test_overlap_counts_whatever_the_recipe_does(n_recipe_overlaps):
    counts, recipe = HARMLESS | {"overlaps": 1}, HARMLESS | {"overlaps": n_recipe_overlaps}
    assert compare.judge("redis", "slow:1.3", counts, recipe) == {compare.OVERLAP: None}
    assert compare.judge(compare.RECIPE, "slow:1.3", recipe, recipe) == {}


@pytest.mark.parametrize("change", [{"overlaps": 1}, {"error": 1000}, {"recovery_s": math.inf}])
def test_no_bound_accepts_unlimited_harm(change):
    for store in compare.STORES:
        for event in compare.EVENTS:
            assert None in compare.judge(store, event, HARMLESS | change, HARMLESS).values()


def test_work_overlaps_only_under_the_same_lock():
    work = [("a", "done", 1, 2), ("a", "done", 3, 4), ("a", "aborted", 0, 5), ("b", "done", 0, 9)]
    work += [("a", "timeout", 4, 4), ("a", "done", 5, 6)]
    assert compare.count_overlaps([compare.Record("hot", *each, "") for each in work]) == 2
