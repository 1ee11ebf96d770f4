"""A job is skipped only for a real competitor."""

import contextlib
import subprocess

import pytest
from clitest import BUSY, pawl, started

from proxy import Proxy
from redis_format import write_lock
from stores.redlock import Redlock


@pytest.mark.parametrize(
    "command", [["run", "k", "--", "true"], ["acquire", "--lease", "30s", "k"]]
)
def test_min_hold_does_not_wait_by_default(redis, command):
    pawl(redis, "run", "--min-hold", "10m", "k", "--", "true", code=0)
    pawl(redis, command[0], "--min-hold", "10m", *command[1:], code=BUSY)


def test_min_hold_waits_if_asked_to(redis):
    for _ in range(2):
        pawl(redis, "run", "--min-hold", "1s", "--wait", "1m", "k", "--", "true", code=0)


@pytest.mark.redis7
def test_job_with_a_min_hold_outlasts_an_outage(redis):
    redis("CONFIG", "SET", "min-replicas-to-write", 1)
    with started(redis, "run", "--min-hold", "10m", "k", "--", "true") as run:
        assert b"retrying" in run.stderr.readline()
        redis("CONFIG", "SET", "min-replicas-to-write", 0)
        assert run.wait(60) == 0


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


def write_votes(store, owners):
    """Gives each node to the owner that one letter names, all with the same token."""
    for node, letter in zip(store.members, owners):
        write_lock(node, "k", token=7, owner=letter * 32)


@pytest.mark.parametrize("owners", ["abc", "aabbc"])
def test_votes_with_equal_tokens_are_not_one_holder(owners, tmp_path):
    with Redlock(size=len(owners)) as store:
        write_votes(store, owners)
        assert (
            "the votes are split"
            in pawl(store, "acquire", "--lease", "30s", "--wait", "0", "k", code=BUSY).err
        )
        with started(
            store, "run", "--on-busy", "skip", "k", "--", "touch", tmp_path / "ran"
        ) as run:
            with contextlib.suppress(subprocess.TimeoutExpired):
                run.wait(3)
            for node in store.members:
                node("DEL", "k")
            assert run.wait(60) == 0
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize("owners", ["abb", "acbbb"])
def test_holder_is_recognized_beside_votes_with_its_token(owners):
    with Redlock(size=len(owners)) as store:
        write_votes(store, owners)
        assert "b" * 32 in pawl(store, "show", "--json", "k").out
        assert pawl(store, "run", "--on-busy", "skip", "k", "--", "echo", "ran", code=0).out == ""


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


@pytest.mark.redis7
def test_delay_is_explained_with_another_lock_than_the_jobs(redis):
    redis("CONFIG", "SET", "min-replicas-to-write", 1)
    with RequestRecorder(redis.socket) as proxy, started(proxy, "run", "k", "--", "true") as run:
        assert b"replicas" in run.stderr.readline().lower()
        assert b"k:probe:" in proxy.requests
