"""A lock that several processes of one owner hold is shown with the process that renews it."""

import contextlib
import json
import subprocess
from collections.abc import Iterator

import pytest

import stores
from clitest import await_true, pawl, started
from stores.base import Store


@pytest.fixture(params=["redis", "redlock", "file", "etcd", "postgresql"])
def store(request: pytest.FixtureRequest) -> Iterator[Store]:
    with stores.create(request.param) as server:
        pawl(server, "init", "--force", code=0)
        yield server


@contextlib.contextmanager
def holding(store: Store, *options: str) -> Iterator[tuple[int, str]]:
    """Run pawl hold for the duration of the block, and yield its PID and its owner."""
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as job,
        started(store, "hold", "--for-pid", str(job.pid), *options, "k") as hold,
    ):
        yield hold.pid, hold.stdout.readline().decode().strip()
        job.communicate()
        assert hold.wait(10) == 0


def shown(store: Store) -> tuple[str, int]:
    lock = json.loads(pawl(store, "show", "--json", "k", code=0).out)
    return lock["state"], lock["pid"]


def test_fixed_lease_is_shown_as_renewed_only_while_it_is(store: Store) -> None:
    pawl(store, "acquire", "--lease", "30s", "k", code=0)
    owner = json.loads(pawl(store, "show", "--json", "k").out)["owner"]
    with holding(store, "--owner", owner) as (pid, _):
        assert shown(store) == ("healthy", pid)
        listed = json.loads(pawl(store, "ls", "--json").out)
        assert [(row["state"], row["pid"]) for row in listed] == [("healthy", pid)]
        report = pawl(store, "doctor", "k").out
        assert f"pid {pid} (alive)" in report
        assert "without renewal" not in report
    assert shown(store)[0] == "fixed-lease"


def test_inner_holds_do_not_hide_the_outer_process(store: Store) -> None:
    with holding(store) as (pid, owner):
        with holding(store, "--owner", owner):
            assert shown(store) == ("healthy", pid)
        pawl(store, "acquire", "--lease", "30s", "--owner", owner, "k", code=0)
        assert shown(store) == ("healthy", pid)


def test_holder_is_not_shown_as_dead_after_its_first_process_has_left(store: Store) -> None:
    with contextlib.ExitStack() as stack:
        with holding(store) as (_, owner):
            pid, _ = stack.enter_context(holding(store, "--lease", "9s", "--owner", owner))
        assert shown(store)[0] == "healthy"
        await_true(lambda: shown(store) == ("healthy", pid), "the remaining process")
