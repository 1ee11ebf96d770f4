"""A decorated function must not return work that would run after the release."""

import asyncio
import collections
import contextlib
import csv
import io
import itertools
import re
import sqlite3
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from unittest import mock

import pytest
from python_binding import is_free, pawl

Call = Callable[[object], object]


class Pages:
    def __iter__(self) -> "Pages":
        return self

    def __next__(self) -> int:
        return 1


async def rows() -> AsyncIterator[int]:
    yield 1


def exhausted() -> Iterator[int]:
    generator = (row for row in [1])
    list(generator)
    return generator


def cyclic() -> list[object]:
    values: list[object] = []
    values.append(values)
    return values


LAZY = {
    "generator": lambda: (row for row in [1]),
    "async generator": rows,
    "map": lambda: map(str, [1]),
    "filter": lambda: filter(None, [1]),
    "zip": lambda: zip([1], strict=True),
    "enumerate": lambda: enumerate([1]),
    "itertools": lambda: itertools.chain([1]),
    "iter with a sentinel": lambda: iter(int, 1),
    "finditer": lambda: re.finditer("a", "a"),
    "csv": lambda: csv.DictReader(["a"]),
    "own iterator": Pages,
    "coroutine": lambda: asyncio.sleep(0),
    "future": Future,
    "in a tuple": lambda: (1, map(str, [1])),
    "in a named tuple": lambda: collections.namedtuple("Page", "rows")(map(str, [1])),
    "in a list in a dict": lambda: {"jobs": [Future()]},
}
FINISHED = {
    "list": lambda: list(range(1000)),
    "list that contains itself": cyclic,
    "range": lambda: range(3),
    "dict view": lambda: {1: 2}.items(),
    "list iterator": lambda: iter([1]),
    "set iterator": lambda: iter({1}),
    "reversed": lambda: reversed((1, 2)),
    "exhausted generator": exhausted,
    "stream": io.BytesIO,
    "mock": mock.MagicMock,
    "class": lambda: Pages,
}


@pytest.fixture(params=["def", "async def"])
def call(request: pytest.FixtureRequest) -> Iterator[Call]:
    """Returns its argument from a decorated function."""

    async def identity(result: object) -> object:
        return result

    with pawl.Client("memory://lazy") as client:
        lock = client.lock("k")
        if request.param == "def":
            yield lock(lambda result: result)
        else:
            yield lambda result: asyncio.run(lock(identity)(result))
        assert is_free(client, "k")


@pytest.mark.parametrize("kind", LAZY)
def test_lazy_result_is_refused(call: Call, kind: str) -> None:
    with pytest.raises(pawl.UsageError, match="after the release"):
        call(LAZY[kind]())


@pytest.mark.parametrize("kind", FINISHED)
def test_finished_result_is_returned(call: Call, kind: str) -> None:
    result = FINISHED[kind]()
    assert call(result) is result


def test_files_are_returned(call: Call) -> None:
    for create in (
        tempfile.TemporaryFile,
        tempfile.NamedTemporaryFile,
        tempfile.SpooledTemporaryFile,
    ):
        with create() as file:
            assert call(file) is file


def test_sqlite_cursor_is_refused_only_if_it_has_rows(call: Call) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE sales (id)")
        assert call(db.execute("INSERT INTO sales VALUES (1)")).rowcount == 1
        with pytest.raises(pawl.UsageError, match="Cursor"):
            call(db.execute("SELECT * FROM sales"))


@pytest.mark.slow
def test_sqlalchemy_query_is_refused_but_its_result_is_not(call: Call) -> None:
    from sqlalchemy import create_engine, literal, select
    from sqlalchemy.orm import Session

    with Session(create_engine("sqlite://")) as session:
        assert call(session.scalars(select(literal(1)))).all() == [1]
        with pytest.raises(pawl.UsageError, match="Query"):
            call(session.query(literal(1)))


@pytest.mark.slow
def test_flask_response_is_refused_only_if_it_streams_a_generator(call: Call) -> None:
    import flask

    with flask.Flask("shop").test_request_context():
        for body in ((row for row in "a"), flask.stream_with_context(row for row in "a")):
            with pytest.raises(pawl.UsageError, match="generator"):
                call((flask.Response(body), 200))
            list(body)
        file = flask.send_file(io.BytesIO(b"a"), mimetype="text/plain")
        for response in (flask.Response("a"), flask.Response(["a"]), flask.jsonify(1), file):
            assert call(response) is response
