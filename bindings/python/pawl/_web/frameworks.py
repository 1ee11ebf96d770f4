"""Detects `with` blocks that are unsafe under Django or FastAPI, and extends or refuses them.

The checks must also work if the application has forgotten pawl's middleware, so they are not part
of it. They use a framework only if the application has already imported it.
"""

# The imports of Django need their "type: ignore" only where its type stubs are not installed.
# mypy: no-warn-unused-ignores
import ast
import functools
import inspect
import linecache
import sys
from types import FrameType

from .._errors import UsageError
from .._hold import Hold
from .request import RequestScope, current_scope

FASTAPI_REPLACEMENT = """Lock inside the endpoint, and commit and close the session in the block:

    with locks.lock(name) as handle, session:
        ...  # read and write
        handle.check()
        session.commit()

In an `async def`, write `async with` and `await session.commit()`."""


def refuse_in_sync_dependency(caller: FrameType) -> None:
    """Raise UsageError if a lock is held across the `yield` of a synchronous FastAPI dependency.

    Such dependencies run in a thread pool. Requests that wait for the lock could block all of its
    threads, while the holder needs one to run its endpoint.
    """
    if "fastapi" not in sys.modules or not (frames := _frames_of_sync_dependency(caller)):
        return
    if not any(ends_before_yield(frame.f_code.co_filename, frame.f_lineno) for frame in frames):
        raise UsageError(
            "a lock that is held across the `yield` of a `def` dependency can deadlock FastAPI's "
            f"thread pool. {FASTAPI_REPLACEMENT}"
        )


def _frames_of_sync_dependency(frame: FrameType | None) -> list[FrameType]:
    """Return the calling generator frames if they are a synchronous FastAPI dependency, else [].

    Such a dependency is recognized by its call stack: FastAPI wraps the generator with contextlib,
    and enters it on a worker thread of AnyIO. A context manager that decorates a function is called
    from another frame of contextlib. It ends when that function returns, so it is no dependency.
    """
    generators, is_wrapped = [], False
    while frame:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if frame.f_code.co_flags & inspect.CO_GENERATOR:
            generators.append(frame)
        elif package != "contextlib" or frame.f_code.co_name not in ("__enter__", "enter_context"):
            return generators if is_wrapped and package == "anyio" else []
        is_wrapped, frame = package == "contextlib", frame.f_back
    return []


@functools.cache
def ends_before_yield(filename: str, line: int) -> bool:
    """Return whether the line is in a `with` statement that contains no `yield`.

    The result is False if the source file is not available.
    """
    return any(
        isinstance(node, (ast.With, ast.AsyncWith))
        and node.lineno <= line <= (node.end_lineno or 0)
        and not any(isinstance(inner, (ast.Yield, ast.YieldFrom)) for inner in ast.walk(node))
        for node in ast.walk(ast.parse("".join(linecache.getlines(filename))))
    )


def scope_for(hold: Hold) -> RequestScope | None:
    """Return the web request to whose end this lock must last, instead of that of its block.

    This applies to a decorated Django view, and to an exclusive lock under ATOMIC_REQUESTS, where
    the commit comes after the view has returned.
    """
    scope = current_scope.get()
    if not scope or hold.settings.guards_endpoint:
        return scope
    if "django.db" not in sys.modules or not hold.settings.protects_transactions:
        return None
    if set(hold.names) <= {name for outer in hold.reentered for name in outer.names}:
        # This is only a re-entry. The outer holds still have all of its names after the block.
        return None
    return scope if _is_in_atomic_request() else None


def _is_in_atomic_request() -> bool:
    """Return whether a database with ATOMIC_REQUESTS is in a transaction."""
    from django.conf import settings  # type: ignore
    from django.db import connections  # type: ignore

    return bool(settings.configured) and any(
        database.get("ATOMIC_REQUESTS") and connections[alias].in_atomic_block
        for alias, database in settings.DATABASES.items()
    )
