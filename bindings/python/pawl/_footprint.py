"""Tells whether a query on one connection needs the uncommitted changes of another."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Hashable
from typing import NamedTuple

from . import _sql

_LOCAL_HOSTS = {"localhost", "127.0.0.1", "::1"}
_DEFAULT_PORTS = {"1433", "1521", "3306", "5432"}


def identify_database(vendor: str, host: str | None, port: object, name: object) -> Hashable:
    """Return a value that is equal for the addresses of one database, whatever the driver."""
    if vendor == "sqlite":
        return os.path.realpath(str(name))
    is_local = not host or host in _LOCAL_HOSTS or host.startswith("/")
    is_default_port = not port or str(port) in _DEFAULT_PORTS
    return None if is_local else host, None if is_default_port else str(port), name


class Query(NamedTuple):
    """A statement that is about to run."""

    statement: str
    connection: object  # the driver's
    database: Hashable
    # Whether an ORM knows these names as tables. Any other name may be a view of a changed table.
    are_tables: Callable[[Collection[str]], bool]

    def may_read(self, tables: Collection[str]) -> bool:
        parsed = _sql.parse(self.statement)
        is_clear = not parsed.calls_routine and self.are_tables(parsed.tables_read)
        return not is_clear or not _sql.words_of(self.statement).isdisjoint(tables)


class Footprint:
    """The tables that the statements of one transaction have used."""

    def __init__(self) -> None:
        self.may_have_written = False
        self._has_unknown_write = False
        self._written: set[str] = set()
        self._read_at: dict[str, float] = {}

    def add(self, statement: _sql.Statement) -> None:
        self._read_at.update(dict.fromkeys(statement.tables_read, time.monotonic()))
        if statement.may_write:
            self.may_have_written = True
            self._written |= statement.tables_written
            self._has_unknown_write |= statement.calls_routine or not statement.tables_written

    def affects(self, query: Query, since: float) -> bool:
        """Return whether the writes may change the result of the query.

        A table that was only read since that time counts too, because a trigger may have changed it.
        """
        read = (table for table, read_at in self._read_at.copy().items() if read_at >= since)
        return self._has_unknown_write or query.may_read({*self._written, *read})
