"""A selection of the trials of accounts.py, and its rules. ./dev accounts runs all trials."""

import dataclasses
from concurrent.futures import ThreadPoolExecutor

import accounts
import pytest
from balance import Accounts, Entry, Reply, find_problems

EACH_EVENT_ONCE = [
    ("postgresql", "long-outage"),
    ("sentinel", "restart+sigterm"),
    ("etcd", "lost-reply+sigkill"),
    ("redis", "outage+slow"),
    ("redis", "power-loss"),
]
OTHER_PAIRS = [
    ("redlock", "restart+slow"),
    ("postgresql", "outage+lost-reply"),
    ("cluster", "slow+sigterm"),
]

ORDER, LEADER = Entry("order", "1-0", 10), Entry("elected", "leader", 10)
STARTED, FINISHED = Entry("started", "nightly@0", 10), Entry("finished", "nightly@0", 10)
CRON = Entry("started", "cron@0", 20)
LEDGER = [ORDER, LEADER, STARTED, FINISHED, CRON]
BALANCED = Accounts(
    ledger=LEDGER,
    replies=[Reply(1, 0, 200, ""), Reply(1, 1, 200, ""), Reply(2, 0, 503, "")],
    nightly=["nightly@0"],
    frequent=["frequent@0", "frequent@2"],
    reported_missed={"frequent@0", "nightly@0"},
    recorded_by_killed={"frequent@2"},
    exit_codes={"cron@0": [0, 0, 0], "cron@1": [0, -9, 0]},
    may_repeat=set(),
    killed_pids={12},
    running_pids={10, 11},
)


def without(*entries):
    return [entry for entry in LEDGER if entry not in entries]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.xdist_group("faults0")  # see test_short_runs.py
@pytest.mark.parametrize(
    "cells",
    [
        pytest.param(EACH_EVENT_ONCE, id="events"),
        pytest.param(OTHER_PAIRS, id="pairs", marks=pytest.mark.exhaustive),
    ],
)
def test_accounts_balance(tmp_path, cells):
    accounts.prepare()
    with ThreadPoolExecutor(2) as pool:
        assert all(list(pool.map(lambda cell: accounts.balances(*cell, tmp_path), cells)))


@pytest.mark.parametrize(
    "change, problem",
    [
        ({"replies": [Reply(2, 0, 200, "")]}, "committed 0 times"),
        ({"ledger": [*LEDGER, Entry("order", "1-1", 11)]}, "committed 2 times"),
        ({"replies": [Reply(1, 0, 409, "")]}, "refused with 409, but committed"),
        ({"replies": [Reply(2, 0, 500, "")]}, "unexpected status"),
        ({"replies": [], "ledger": without(ORDER)}, "no order"),
        ({"ledger": [*LEDGER, STARTED]}, "started 2 times"),
        ({"ledger": [*LEDGER, CRON]}, "started 2 times"),
        ({"ledger": without(FINISHED)}, "did not finish"),
        ({"ledger": without(STARTED, FINISHED)}, "was missed"),
        ({"reported_missed": set()}, "nobody reported"),
        ({"recorded_by_killed": set()}, "nobody reported"),
        ({"ledger": without(CRON)}, "exit codes"),
        ({"exit_codes": {"cron@0": [0, None, 0]}}, "still running"),
        ({"ledger": [*LEDGER, Entry("elected", "leader", 11)]}, "2 leaders"),
        ({"ledger": [*LEDGER, Entry("resigned", "leader", 10)]}, "0 leaders"),
        ({"running_pids": {11}}, "0 leaders"),
    ],
)
def test_each_rule_detects_its_problem(change, problem):
    assert find_problems(BALANCED) == []
    [found] = find_problems(dataclasses.replace(BALANCED, **change))
    assert problem in found
