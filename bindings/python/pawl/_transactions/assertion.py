"""Implements assert_held(), which checks a lock inside the application's PostgreSQL transaction."""

import ctypes
import inspect
from typing import Any

from .. import _native as native
from .._errors import Error, UsageError, describe, error_for, rejection

# The SQLSTATE error codes with which PostgreSQL rejects the check. PW001 is raised by pawl's own
# SQL.
_NOT_HELD = "PW001"
_MISUSES = {
    "25P01": "assert_held() protects nothing in autocommit mode: call it inside the transaction "
    "that writes",
    "3F000": "the transaction's database is not the one that stores the lock",
}


def assert_sql(pointer: native.LockPointer, names: tuple[str, ...]) -> str:
    length = native.lock_assert_sql(pointer, None, 0)
    if length < 0:
        raise error_for(length, names)
    text = ctypes.create_string_buffer(length + 1)
    native.lock_assert_sql(pointer, text, len(text))
    return text.value.decode()


def _plan(target: Any, sql: str) -> tuple[Any, list[str]]:
    """Return the driver's method that executes SQL, and the SQL texts to pass to it one by one."""
    # SQLAlchemy may use prepared statements, which allow only one statement each, so split the SQL.
    if hasattr(target, "exec_driver_sql"):
        return target.exec_driver_sql, sql.split("; ")
    return target.execute, [sql]


def run(target: Any, sql: str) -> None:
    execute, statements = _plan(target, sql)
    for statement in statements:
        if inspect.iscoroutine(result := execute(statement)):
            # Nothing would await this coroutine, so the check would seem to pass without having
            # run.
            result.close()
            raise UsageError(f"{type(target).__name__} is asynchronous: use assert_held_async()")


async def run_async(target: Any, sql: str) -> None:
    execute, statements = _plan(target, sql)
    for statement in statements:
        if not inspect.isawaitable(result := execute(statement)):
            raise UsageError(f"{type(target).__name__} is synchronous: use assert_held()")
        await result


def translate(error: BaseException, names: tuple[str, ...]) -> Error | None:
    """Convert a database error of the lock check to pawl's exception. Return None for any other."""
    # Also look for the SQLSTATE in __cause__, because Django and SQLAlchemy wrap the driver's
    # exception.
    states = (
        getattr(source, name, None)
        for source in (error, error.__cause__)
        for name in ("sqlstate", "pgcode")
    )
    state = next(filter(None, states), "")
    if state in _MISUSES:
        misuse = UsageError(f"{describe(names)}: {_MISUSES[state]}")
        misuse.names = names
        return misuse
    cause = (
        "the transaction does not see its grant. This also happens if the transaction is in "
        "another database, or its snapshot is older than the grant"
    )
    return rejection(names, cause) if state == _NOT_HELD else None
