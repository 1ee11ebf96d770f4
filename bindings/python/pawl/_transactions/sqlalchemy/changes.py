"""Tells whether a statement or a session has changes that need a commit. It reads no SQL text."""

import contextlib
import sys
from typing import Any

_ATTRIBUTE = "_pawl_is_read"
# Examining all unflushed objects at every lock would make a loop over many rows quadratic.
MANY = 32


def count_unflushed(session: Any) -> int:
    """Return the number of changed objects. Above MANY, it includes those with an equal value."""
    count, dirty = len(session.new) + len(session.deleted), session.dirty
    if count + len(dirty) > MANY:
        return count + len(dirty)
    return count + sum(bool(session.is_modified(each)) for each in dirty)


def is_read(compiled: Any) -> bool:
    """Return True only for a compiled SELECT without text or unknown functions."""
    if compiled is None:
        return False
    if (known := vars(compiled).get(_ATTRIBUTE)) is None:
        statement, walk = compiled.statement, sys.modules["sqlalchemy.sql.visitors"].iterate
        known = getattr(statement, "is_select", False) and not any(map(_may_write, walk(statement)))
        vars(compiled)[_ATTRIBUTE] = known
    return bool(known)


def _may_write(element: Any) -> bool:
    sql = sys.modules["sqlalchemy.sql.expression"]
    if isinstance(element, sql.Function):
        # SQLAlchemy has its own class for each function that it knows, such as count().
        kind = type(element)
        return kind is sql.Function or not kind.__module__.startswith("sqlalchemy.")
    if isinstance(element, sql.ColumnClause):
        return bool(element.is_literal and "(" in element.name)  # not the * of count(*)
    return isinstance(element, (sql.TextClause, sql.UpdateBase))


def is_change(context: Any) -> bool:
    return bool(context.isinsert or context.isupdate or context.isdelete)


def is_plain_insert(context: Any) -> bool:
    return bool(context.isinsert and getattr(context.compiled.statement, "select", None) is None)


def has_left_changes(connection: Any, cursor: Any, context: Any) -> bool | None:
    """After a statement, return whether its transaction has written, or None if that is unknown.

    A transaction that only reads may never end, so PostgreSQL is queried in case of doubt. That is
    impossible for a streamed result, whose statement runs only as its rows are fetched. And after a
    command such as SET or LOCK, the query could start the transaction's snapshot too early.
    """
    dialect = connection.dialect
    if dialect.name != "postgresql" or context.execution_options.get("stream_results"):
        return True
    if cursor.rowcount > 0 and (is_change(context) or cursor.description is None):
        return True
    if (cursor.rowcount < 0 and cursor.description is None) or autocommits(connection):
        return None
    try:
        with contextlib.closing(connection.connection.cursor()) as own:
            own.execute("SELECT txid_current_if_assigned()")
            return own.fetchone()[0] is not None
    except dialect.dbapi.Error:  # the application's next statement reports a broken connection
        return None


def autocommits(connection: Any) -> bool:
    """Return whether the driver has committed the last statement of a Connection.

    With the isolation level AUTOCOMMIT, SQLAlchemy still reports a transaction.
    """
    pooled = connection.connection
    driver = pooled.driver_connection
    return (
        getattr(pooled.dbapi_connection, "autocommit", None) is True
        or getattr(driver, "in_transaction", None) is False  # SQLite
        or (hasattr(driver, "get_autocommit") and bool(driver.get_autocommit()))  # MySQL
    )
