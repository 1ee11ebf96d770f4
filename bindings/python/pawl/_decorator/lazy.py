"""Finds results of a decorated function whose work would run after the release of its lock."""

import asyncio
import collections
import concurrent.futures
import itertools
import sys
from collections.abc import AsyncIterator, Iterator
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

# How many values of a result are examined. The limit keeps a large result from slowing the call.
_MAX_VALUES = 100
_PLAIN_TYPES = frozenset({type(None), bool, int, float, str, bytes})
_MAPPINGS: tuple[dict[int, int], ...] = ({}, collections.OrderedDict())
_CONTAINERS: tuple[Any, ...] = (
    *([], (), "", "é", b"", bytearray(), range(0), range(2**64), collections.deque()),
    *(view for each in _MAPPINGS for view in (each.keys(), each.values(), each.items())),
)
# These iterators only walk over a container that is already complete.
_CONTAINER_ITERATORS: frozenset[type] = frozenset(
    type(walk) for each in _CONTAINERS for walk in (iter(each), reversed(each))
) | {type(iter(set()))}


def find_unfinished(result: object, covers_response: bool) -> object:
    """Return the result or the part of it that still has work to do, or else None.

    The parts are the first values in its tuples, lists and dictionaries. The generator of a
    streamed response is a part too, unless the lock lasts until the response has been sent.
    """
    values = [result]
    for value in values:
        kind = type(value)
        if kind in _PLAIN_TYPES:
            continue
        # Do not iterate through a subclass's own methods, which could run the application's code.
        if issubclass(kind, (tuple, list, dict)):
            values += itertools.islice(_parts(value), _MAX_VALUES - len(values))
        elif _is_unfinished(value):
            return value
        elif not covers_response and _is_unfinished(body := _generator_of_response(value)):
            return body
    return None


def _generator_of_response(value: Any) -> object:
    """Return the generator that produces the body of a Flask or Django response, if any."""
    body = None
    if _is_a(type(value), "werkzeug.wrappers", "Response"):
        body = value.response
    elif _is_a(type(value), "django.http", "StreamingHttpResponse"):
        body = value._iterator  # noqa: SLF001
    return body if isinstance(body, (GeneratorType, AsyncGeneratorType)) else None


def _parts(container: Any) -> Iterator[object]:
    if isinstance(container, dict):
        return iter(dict.values(container))
    return list.__iter__(container) if isinstance(container, list) else tuple.__iter__(container)


def _is_unfinished(value: Any) -> bool:
    kind = type(value)
    if issubclass(kind, (asyncio.Future, concurrent.futures.Future)):
        return not value.done()
    if hasattr(kind, "addBoth"):  # recognizes a Deferred without importing Twisted
        # A Deferred that has fired is paused while one of its callbacks waits for another Deferred.
        return bool(not value.called or value.paused)
    # Do not use isinstance(), which would evaluate a proxy such as Django's request.user.
    if kind is CoroutineType:
        return value.cr_frame is not None
    if kind is GeneratorType:
        return value.gi_frame is not None
    if issubclass(kind, (Iterator, AsyncIterator)):
        return _is_lazy_iterator(value)
    if _is_a(kind, "django.db.models.query", "QuerySet"):
        return value._result_cache is None and not value.query.is_empty()  # noqa: SLF001
    if _is_a(kind, "django.db.models.query", "RawQuerySet"):
        return value._result_cache is None  # noqa: SLF001
    return _is_a(kind, "sqlalchemy.orm.query", "Query")


def _is_lazy_iterator(iterator: Any) -> bool:
    # SQLite computes the rows of a query while they are fetched. The cursors of other databases,
    # and SQLAlchemy's results, belong to a statement that has run.
    if _is_a(type(iterator), "sqlite3", "Cursor"):
        return iterator.description is not None
    is_file_or_cursor = hasattr(iterator, "read") or hasattr(iterator, "fetchall")
    return not is_file_or_cursor and type(iterator) not in _CONTAINER_ITERATORS


def _is_a(kind: type, module: str, name: str) -> bool:
    """Like issubclass(), for a class of a module that the application may not have imported."""
    return issubclass(kind, getattr(sys.modules.get(module), name, ()))
