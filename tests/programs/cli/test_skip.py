"""A job is skipped only for a real competitor."""

import contextlib
import subprocess

import pytest
from clitest import BUSY, pawl, started

from cases import HANG_TIMEOUT_S
from proxy import Proxy
from stores.redlock import Redlock


@pytest.mark.parametrize("command", [["run", "k", "--", "true"], ["acquire", "k"]])
def test_min_hold_does_not_wait_by_default(redis, command):
    pawl(redis, "run", "--min-hold", "10m", "k", "--", "true", code=0)
    pawl(redis, command[0], "--min-hold", "10m", *command[1:], code=BUSY)


def test_min_hold_waits_if_asked_to(redis):
    for _ in range(2):
        pawl(redis, "run", "--min-hold", "1s", "--wait", "1m", "k", "--", "true", code=0)


def test_job_with_a_min_hold_outlasts_an_outage(redis):
    redis("CONFIG", "SET", "min-replicas-to-write", 1)
    with started(redis, "run", "--min-hold", "10m", "k", "--", "true") as run:
        assert b"retrying" in run.stderr.readline()
        redis("CONFIG", "SET", "min-replicas-to-write", 0)
        assert run.wait(60) == 0


@contextlib.contextmanager
def job_that_ends_in_an_outage(redis, *options):
    """Yield the process and its proxy, once the release has timed out."""
    command = ["run", *options, "k", "--", "sh", "-c", "echo started; read line"]
    with Proxy(redis.socket) as proxy:
        proxy.url += "?release_timeout=100ms"
        with started(proxy, *command, stdin=subprocess.PIPE) as run:
            assert run.stdout.readline() == b"started\n"
            proxy.partitioned = True
            run.stdin.write(b"\n")
            run.stdin.flush()
            assert any(b"the release was not confirmed" in line for line in run.stderr)
            yield run, proxy


def test_min_hold_is_stored_after_an_outage(redis):
    with job_that_ends_in_an_outage(redis, "--lease=30m", "--min-hold=2h") as (run, proxy):
        with pytest.raises(subprocess.TimeoutExpired):
            run.wait(1)
        proxy.partitioned = False
        proxy.cut()
        assert run.wait(HANG_TIMEOUT_S) == 0
    assert redis("TTL", "k") > 3600


def test_sigterm_ends_the_wait_to_store_a_min_hold(redis):
    with job_that_ends_in_an_outage(redis, "--lease=30m", "--min-hold=2h") as (run, _):
        run.terminate()
        assert run.wait(HANG_TIMEOUT_S) == 0


@pytest.mark.parametrize(
    "lease", ["1h", pytest.param("10s", marks=pytest.mark.slow)], ids=["covers", "expires"]
)
def test_release_is_not_awaited_once_it_cannot_extend_the_lease(redis, lease):
    with job_that_ends_in_an_outage(redis, "--lease", lease, "--min-hold=30m") as (run, _):
        assert run.wait(HANG_TIMEOUT_S) == 0


def test_split_vote_is_no_reason_to_skip(tmp_path):
    """Each node has another holder, so nobody has a majority."""
    with Redlock(size=3) as store:
        for node in store.members:
            pawl(f"{node.url}?recovery_period=30s", "acquire", "--lease", "30s", "k", code=0)
        with started(
            store, "run", "--on-busy", "skip", "k", "--", "touch", tmp_path / "ran"
        ) as run:
            with contextlib.suppress(subprocess.TimeoutExpired):
                run.wait(3)
            for node in store.members:
                node("DEL", "k")
            assert run.wait(60) == 0
    assert (tmp_path / "ran").exists()


class EndsHolderAtRefusal(Proxy):
    """Removes the lock "job" while the first reply that finds it busy is on its way."""

    def __init__(self, redis):
        self.redis = redis
        super().__init__(redis.socket)

    def change(self, _number, to_server, data):
        if not to_server and b":-100\r\n" in data:  # PAWL_EBUSY
            self.redis("DEL", "job")
        return data


@pytest.mark.parametrize("options, output", [([], ""), (["--min-hold", "1m"], "ran\n")])
def test_free_lock_shows_that_nobody_ran_only_with_a_min_hold(redis, options, output):
    pawl(redis, "acquire", "--lease", "10m", "job", code=0)
    with EndsHolderAtRefusal(redis) as proxy:
        done = pawl(proxy, "run", "--on-busy", "skip", *options, "job", "--", "echo", "ran", code=0)
    assert done.out == output


class RequestRecorder(Proxy):
    requests = b""

    def change(self, _number, to_server, data):
        if to_server:
            self.requests += data
        return data


def test_delay_is_explained_with_another_lock_than_the_jobs(redis):
    redis("CONFIG", "SET", "min-replicas-to-write", 1)
    with RequestRecorder(redis.socket) as proxy, started(proxy, "run", "k", "--", "true") as run:
        assert b"replicas" in run.stderr.readline().lower()
        assert b"k:probe:" in proxy.requests
