"""Tests examples/leader: the program and the command line of the systemd unit."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from cases import BUILD, DIES_WITH_PARENT, SOURCE, await_true


class Candidates:
    """Processes that share one Redis and append to one log."""

    def __init__(self, redis):
        self.redis, self.log, self.processes = redis, Path(redis.path("events")), []

    def start(self, *command):
        with self.log.open("a") as log:
            self.processes.append(
                subprocess.Popen(
                    [*DIES_WITH_PARENT, *command],
                    stdout=log,
                    env=dict(os.environ, PAWL_URL=self.redis.url),
                )
            )

    def events(self, count):
        await_true(lambda: self.log.read_text().count("\n") >= count, f"{count} events")
        return [
            (word, int(token)) for word, token in re.findall(r"(\w+) (\d+)", self.log.read_text())
        ]


@pytest.fixture
def candidates(redis):
    group = Candidates(redis)
    yield group
    for process in group.processes:
        process.terminate()
        process.wait()


def test_leader_is_deposed_without_the_store_and_the_next_term_is_larger(candidates):
    for _ in range(2):
        candidates.start(f"{BUILD}/examples/leader/leader", candidates.redis.url)
    [(_, term)] = candidates.events(1)
    candidates.redis.kill()
    assert candidates.events(2) == [("elected", term), ("deposed", term)]
    candidates.redis.start()
    [_, _, (event, next_term)] = candidates.events(3)
    assert event == "elected" and next_term > term


def test_standby_starts_after_the_active_service_has_stopped(candidates):
    unit = Path(SOURCE, "examples/leader/active-standby.service").read_text()
    arguments = re.search(r"^ExecStart=\S+ (.* --) ", unit, re.M)[1].split()
    service = (
        "trap 'echo stopped $PAWL_FENCE; exit' TERM; echo started $PAWL_FENCE;"
        "while :; do sleep 0.1; done"
    )
    for _ in range(2):
        candidates.start(f"{BUILD}/bin/pawl", *arguments, "sh", "-c", service)
        [(_, term)] = candidates.events(1)
    candidates.processes[0].terminate()
    [_, stopped, (event, next_term)] = candidates.events(3)
    assert stopped == ("stopped", term) and event == "started" and next_term > term
