"""AddLeaderService and AddScheduledJob in three processes of dotnet_host, whose clocks differ."""

import contextlib
import re
import time
from datetime import datetime
from types import SimpleNamespace

import pytest

import dotnet_sdk
from cases import await_true
from dotnet_apps import n_logged, running_app
from pawl_cli import pawl

pytestmark = pytest.mark.slow

SKEWS_S = (2, 0, -1)
DEADLINE_S = 120


def instant(text):
    return int(datetime.fromisoformat(f"2030-{text}+00:00").timestamp())


class Deployment(contextlib.ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.apps, self.command = folder, [], dotnet_sdk.host_command()

    def start(self, store, cron):
        self.set_clocks(instant("03-30T12:00"))
        for skew in SKEWS_S:
            command = [*self.command, f"--Cron={cron}", f"--Skew={skew}"]
            app = running_app(command, store, self.folder / f"{skew}.log", cwd=self.folder)
            self.apps.append(self.enter_context(app))

    def set_clocks(self, timestamp):
        (self.folder / "new").write_text(str(timestamp - time.time()))
        (self.folder / "new").replace(self.folder / "shift")

    def await_more(self, text, times=1):
        self.await_total(text, n_logged(text, *self.apps) + times)

    def await_total(self, text, times=1):
        await_true(lambda: n_logged(text, *self.apps) >= times, f"{times} of {text}", DEADLINE_S)

    def find(self, pattern):
        return [match for app in self.apps for match in re.findall(pattern, app.log.read_text())]

    def finished(self, kind):
        """Stop all instances. Return the ids of the runs or terms, which must not overlap or repeat."""
        for app in self.apps:
            app.terminate(DEADLINE_S)
        events = sorted(self.find(rf"@(\d+) {kind} (\w+) (\d+)\."), key=lambda event: int(event[0]))
        ids = list(dict.fromkeys(event[2] for event in events))
        assert [event[1:] for event in events] == [
            (step, n) for n in ids for step in ("begin", "end")
        ]
        return list(map(int, ids))


@pytest.fixture
def deployment(tmp_path):
    with Deployment(tmp_path) as instances:
        yield instances


def test_rolling_deployment_repeats_nothing_and_drops_nothing_silently(deployment, redis):
    deployment.start(redis, "* * * * * *")
    for app in deployment.apps:
        deployment.await_more("job end", 2)
        app.terminate(DEADLINE_S)
        app.start()
    deployment.await_more("job end", 2)
    runs, terms = deployment.finished("job"), deployment.finished("leader")
    # Instances whose clocks differ can claim two occurrences at once. A stalled one skips a range.
    accounted = set(runs)
    for first, resumed in deployment.find(r"missed its run of (.{26})(?:.*the run of (.+))?"):
        start = int(datetime.strptime(first, "%Y-%m-%d %H:%M:%S %z").timestamp())
        end = int(datetime.fromisoformat(resumed).timestamp()) if resumed else start + 1
        accounted.update(range(start, end))
    assert accounted >= set(range(min(runs), max(runs)))
    assert len(terms) >= 2 and terms == sorted(terms)


def test_long_run_is_not_overlapped_and_a_revoked_leader_is_replaced(deployment, redis, tmp_path):
    (tmp_path / "slow").touch()
    deployment.start(redis, "* * * * * *")
    deployment.await_total("leader begin")
    pawl(redis, "break", "--yes", "leader", code=0)
    deployment.await_total("leader begin", 2)
    deployment.await_total("the previous run still holds the lock", 3)
    assert len(deployment.find("job begin")) == 1
    (tmp_path / "slow").unlink()
    deployment.await_total("job end", 2)
    assert deployment.finished("job") and deployment.finished("leader")


def test_nightly_job_runs_once_when_daylight_saving_time_changes(deployment, redis):
    """In Berlin, 02:30 does not exist on 31 March 2030, and happens twice on 27 October."""
    deployment.start(redis, "30 2 * * *")
    deployment.await_total("runs next at 2030-03-31 03:00:00 +02:00 (time zone Europe/Berlin)", 3)
    due_times = [instant("03-31T01:00"), instant("10-27T00:30"), instant("10-28T01:30")]
    for count, due in enumerate(due_times, 1):
        deployment.set_clocks(due - 2)
        deployment.await_total("another instance has the run", 2 * count)
        deployment.await_total("has finished its run", count)
    assert deployment.finished("job") == due_times
    assert deployment.find(r"missed its run of (\S+)") == ["2030-04-01"] * 3


def test_recovery_period_at_the_due_time_only_delays_the_run(deployment, redis):
    redis.kill()
    deployment.start(SimpleNamespace(url=f"{redis.url}?recovery_period=8s"), "0 14 * * *")
    redis.start()
    deployment.set_clocks(instant("03-30T13:00"))
    deployment.await_total("another instance has the run", 2)
    deployment.await_total("leader begin")
    assert deployment.find("is delayed")
    assert deployment.finished("job") == [instant("03-30T13:00")]
    assert deployment.finished("leader")
