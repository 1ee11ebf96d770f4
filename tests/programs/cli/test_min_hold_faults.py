"""Three hosts run one job with a minimum hold, and a fault hits each request of the first in turn.

By default the trials use Redis. To run them on all stores, and on Redlock also with the lock on only
two of three nodes:

    PAWL_ALL_START_FAULTS=1 TEST_JOBS=1 ./dev test --all programs/cli/test_min_hold_faults.py
"""

import signal
import subprocess
from typing import NamedTuple

import pytest

import start_faults
from cases import DIES_WITH_PARENT, HANG_TIMEOUT_S
from pawl_cli import PAWL, environment, pawl
from start_faults import LEASE_S, RUNS_ALL, STORES, Fault, all_faults, run_trials
from stores.base import signal_tree

CASES = [("redis", "unused")]
if RUNS_ALL:
    CASES = [(name, "unused") for name in STORES] + [("redlock", "two-nodes")]
MAX_HOLD_S = 600
# How much of its maximum hold a job may lack: the time for its own requests on a busy machine.
START_DELAY_MAX_S = 7


class Mode(NamedTuple):
    options: list[str]
    min_hold_s: int


MODES = {"skip": Mode(["--on-busy", "skip"], 600), "wait": Mode(["--wait", "4m"], 15)}


class Trial(start_faults.Trial):
    record_suffix = ""

    def __init__(self, store, mode, state, fault, position):
        super().__init__(store, state, fault, position)
        self.mode = mode

    def has_ended(self, host):
        return host.poll() is not None

    def kill(self, host):
        if host.poll() is None:
            signal_tree(host.pid, signal.SIGSTOP)
            signal_tree(host.pid, signal.SIGKILL)

    def collect_results(self):
        outputs = [host.communicate(timeout=HANG_TIMEOUT_S) for host in self.hosts]
        self.starts = sorted(tuple(map(float, out.split())) for out, _ in outputs if out)
        self.exits = [(host.returncode, err) for host, (_, err) in zip(self.hosts, outputs)]

    def start_host(self, stack, network):
        options = [
            *self.mode.options,
            f"--lease={LEASE_S}s",
            f"--min-hold={self.mode.min_hold_s}s",
            f"--max-hold={MAX_HOLD_S}s",
        ]
        job = ["sh", "-c", 'exec date "+%s.%N $PAWL_DEADLINE"']
        host = subprocess.Popen(
            [*DIES_WITH_PARENT, PAWL, "run", "--quiet", *options, self.name, "--", *job],
            env=environment(network),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        stack.callback(self.kill, stack.enter_context(host))
        self.hosts.append(host)

    def broken_rules(self):
        # The minimum and the maximum hold both count from the grant.
        grants = [deadline - MAX_HOLD_S for _, deadline in self.starts]
        starts = [start for start, _ in self.starts]
        if any(later < grant + self.mode.min_hold_s for grant, later in zip(grants, starts[1:])):
            yield "the job started twice within its minimum hold"
        # In the other mode, the minimum hold may have ended by now.
        if starts and self.mode is MODES["skip"] and self.has_minority_record:
            yield "the job started with its minimum hold on a minority of the nodes"
        was_reported = any(code != 0 and message for code, message in self.exits)
        if not starts and not self.was_killed and not was_reported:
            yield "the job did not start, and no host said so"
        if any(start > grant + START_DELAY_MAX_S for grant, start in zip(grants, starts)):
            yield "the job lacked a part of its maximum hold"


def count_requests(store, state):
    """Return how many requests the first host sends if nothing fails."""
    # Only a store's first client loads the scripts or creates the tables.
    pawl(store, "run", "--min-hold", "1s", "warm-up", "--", "true", code=0)
    trial = Trial(store, MODES["skip"], state, Fault("nothing"), 0).run()
    assert len(trial.starts) == 1 and trial.exits == [(0, "")] * 3
    return trial.first.n_requests


@pytest.mark.slow
@pytest.mark.timeout(1800 if RUNS_ALL else 300)
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("store_name, state", CASES)
def test_job_starts_once_with_its_full_time_or_a_host_fails(store_name, state, mode):
    with STORES[store_name]() as store:
        trials = [
            Trial(store, MODES[mode], state, fault, position)
            for position in range(1, count_requests(store, state) + 1)
            for fault in all_faults(store)
        ]
        struck = run_trials(store, trials)

    for trial in trials:
        if not trial.starts or any(code > 0 for code, _ in trial.exits):
            print(f"{trial.name}: {len(trial.starts)} starts, exits {trial.exits}")
    failures = [
        f"{trial.name}: {rule}: starts {trial.starts}, exits {trial.exits}"
        for trial in trials
        for rule in trial.broken_rules()
    ]
    assert not failures, "\n".join(failures)
    assert {trial.fault for trial in struck if trial.starts} == set(all_faults(store))
