"""Detects blocks whose end would not fit a web framework's commit.

This must work where the application has forgotten the middleware, and so never imports it. A
framework is used only if the application has already loaded it.
"""

# Django has type stubs only in some environments.
# mypy: no-warn-unused-ignores
import ast
import functools
import inspect
import linecache
import sys
from types import FrameType

from . import _native as native
from ._atomic import open_transaction
from ._errors import UsageError, describe
from ._hold import Hold
from ._request import Middleware, RequestScope, current

FASTAPI_REPLACEMENT = """Lock inside the endpoint, and commit and close the session in the block:

    with locks.lock(name) as handle, session:
        ...  # read and write
        handle.check()
        session.commit()

In an `async def`, write `async with` and `await session.commit()`."""


def refuse_in_sync_dependency(caller: FrameType) -> None:
    """Refuse a block that lasts across the `yield` of a synchronous FastAPI dependency.

    Its waiters would block all threads of the pool, and the holder needs one to run the endpoint.
    """
    if "fastapi" not in sys.modules or not (frames := _frames_of_sync_dependency(caller)):
        return
    if not any(_ends_before_yield(frame.f_code.co_filename, frame.f_lineno) for frame in frames):
        raise UsageError(
            "a lock that is held across the `yield` of a `def` dependency can deadlock FastAPI's "
            f"thread pool. {FASTAPI_REPLACEMENT}"
        )


def _frames_of_sync_dependency(frame: FrameType | None) -> list[FrameType]:
    """FastAPI wraps the generator with contextlib, and enters that on a worker thread of AnyIO."""
    generators, is_wrapped = [], False
    while frame:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if frame.f_code.co_flags & inspect.CO_GENERATOR:
            generators.append(frame)
        elif package != "contextlib":
            return generators if is_wrapped and package == "anyio" else []
        is_wrapped, frame = package == "contextlib", frame.f_back
    return []


@functools.cache
def _ends_before_yield(filename: str, line: int) -> bool:
    """Whether the line is in a `with` statement that has no `yield`. False without the source."""
    return any(
        isinstance(node, ast.With)
        and node.lineno <= line <= (node.end_lineno or 0)
        and not any(isinstance(inner, (ast.Yield, ast.YieldFrom)) for inner in ast.walk(node))
        for node in ast.walk(ast.parse("".join(linecache.getlines(filename))))
    )


def scope_that_keeps(hold: Hold) -> RequestScope | None:
    """Return the request that must keep a block's hold after the block, if any.

    Raises:
        UsageError: The hold would end before the commit of ATOMIC_REQUESTS.
    """
    if hold._settings.guards_endpoint:
        return current.get()
    if "django.db" not in sys.modules or hold._settings.options.mode != native.MODE_EXCLUSIVE:
        return None
    if set(hold.names) <= {name for outer in hold._reentered for name in outer.names}:
        return None  # the outer holds last long enough
    return _scope_of_atomic_request(hold.names)


def check_before_commit(hold: Hold, request: RequestScope) -> None:
    """Make Django's open transactions roll back if a hold is lost after its block has ended."""
    if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
        connections = sys.modules["django.db"].connections.all()
        for transaction in filter(None, map(open_transaction, connections)):
            transaction.holds.append(hold)
            if transaction not in request.transactions:
                request.transactions.append(transaction)


def _scope_of_atomic_request(names: tuple[str, ...]) -> RequestScope | None:
    """Outside a request, as in a view's test, there is none."""
    from django.conf import settings  # type: ignore
    from django.db import connections  # type: ignore
    from django.utils.module_loading import import_string  # type: ignore

    if not settings.configured or not any(
        database.get("ATOMIC_REQUESTS") and connections[alias].in_atomic_block
        for alias, database in settings.DATABASES.items()
    ):
        return None
    scope = current.get()
    if not scope and not any(
        isinstance(middleware, type) and issubclass(middleware, Middleware)
        for middleware in map(import_string, settings.MIDDLEWARE)
    ):
        raise UsageError(
            f"{describe(names)}: it would be released before ATOMIC_REQUESTS commits. "
            "Add 'pawl.django.ErrorMiddleware' to MIDDLEWARE, which keeps it until then"
        )
    return scope
