"""Fixtures for the order service."""

import contextlib
import itertools

import pytest

import stores
from orders_harness import Instance


@pytest.fixture
def postgres():
    with stores.create("postgres") as server:
        yield server


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def db(request, tmp_path):
    """The --db option for each database."""
    if request.param == "sqlite":
        return f"--db=sqlite:{tmp_path}/orders.db"
    # On a busy machine, a burst of new connections takes longer than the default of 2 s.
    return f"--db={request.getfixturevalue('postgres').url}?connect_timeout=20"


@pytest.fixture
def start(redis, tmp_path):
    """A function that starts one more instance, with the given extra arguments."""
    numbers = itertools.count(1)

    def start_instance(*args, env=None):
        name = f"orders-{next(numbers)}"
        return cleanup.enter_context(Instance(tmp_path, redis.url, name, *args, env=env))

    with contextlib.ExitStack() as cleanup:
        yield start_instance
