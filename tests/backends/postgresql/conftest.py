import contextlib

import psycopg2
import pytest

from stores.postgresql import PostgreSQL


@pytest.fixture
def start():
    """A function that starts a PostgreSQL store for the rest of the test."""
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(PostgreSQL(**options))


@pytest.fixture
def server(start):
    return start()


@pytest.fixture(params=["direct", "pgbouncer"])
def any_server(start, request):
    return start(pooler=request.param == "pgbouncer")


@pytest.fixture
def connect():
    """A function that opens an application's connection, and returns a cursor."""
    with contextlib.ExitStack() as stack:
        yield lambda url, **options: stack.enter_context(
            contextlib.closing(psycopg2.connect(url, **options))
        ).cursor()
