"""Fencing in a SQL database. The statements come from libpawl."""

import inspect
import re
from typing import Any, Literal, Protocol

from . import _native as native
from ._errors import LockLost, UsageError, describe, rejection
from ._handle import Handle, hold_of
from ._options import encode_name
from ._transactions.enclosing import refuse_commits

Dialect = Literal["sqlite", "postgresql", "mysql"]

_DIALECTS = {
    "sqlite": native.SQL_SQLITE,
    "postgresql": native.SQL_POSTGRESQL,
    "mysql": native.SQL_MYSQL,
}
_DRIVERS = {
    "sqlite3": "sqlite",
    "psycopg": "postgresql",
    "psycopg2": "postgresql",
    "pymysql": "mysql",
    "MySQLdb": "mysql",
    "mysql": "mysql",
}
_PLACEHOLDER = re.compile(r"[?$@](\w+)")
_POSITIONS = {"1": 0, "2": 1, "3": 2, "resource": 0, "token": 1, "owner": 2}
_PSYCOPG_IDLE = 0  # libpq's transaction status outside a transaction


class _Cursor(Protocol):
    @property
    def rowcount(self) -> int: ...

    def execute(self, statement: Any, parameters: Any, /) -> object: ...


class _Database:
    """Runs fencing statements on a cursor, and hides the differences between database drivers."""

    def __init__(self, cursor: Any, dialect: Dialect | None) -> None:
        # Reject an async cursor. Nothing would await its execute(), so the statement would never
        # run, and the row count of an earlier statement could make the check pass.
        if inspect.iscoroutinefunction(cursor.execute):
            raise UsageError(
                f"{type(cursor).__name__} is asynchronous: Fence needs a synchronous cursor"
            )
        packages = (base.__module__.partition(".")[0] for base in type(cursor).__mro__)
        self._driver = next((name for name in packages if name in _DRIVERS or name == "django"), "")
        self._cursor = cursor
        name = dialect or (
            cursor.db.vendor
            if self._driver == "django"
            else _DRIVERS.get(self._driver, type(cursor).__name__)
        )
        if name not in _DIALECTS:
            raise UsageError(
                f"unknown database {name!r}: dialect must be 'sqlite', 'postgresql' or 'mysql'"
            )
        self.dialect = _DIALECTS[name]

    def run(self, statement: int, parameters: tuple[object, ...] = ()) -> bool:
        """Run one of libpawl's fencing statements. Return whether it changed or returned a row."""
        sql = native.fence_sql(self.dialect, statement).decode()
        marker = "?" if self.dialect == native.SQL_SQLITE and self._driver != "django" else "%s"
        self._cursor.execute(
            _PLACEHOLDER.sub(marker, sql),
            [parameters[_POSITIONS[name]] for name in _PLACEHOLDER.findall(sql)],
        )
        rows: int = (
            len(self._cursor.fetchall()) if self._cursor.description else self._cursor.rowcount
        )
        return rows == 1

    def has_committed(self) -> bool:
        """Whether the last statement ran outside a transaction. False if the driver cannot tell."""
        if self._driver == "django":
            return bool(self._cursor.db.get_autocommit())
        if self._driver == "sqlite3":
            return not self._cursor.connection.in_transaction
        if self._driver in ("psycopg", "psycopg2"):
            return bool(self._cursor.connection.info.transaction_status == _PSYCOPG_IDLE)
        return False


class Fence:
    """Makes PostgreSQL, MySQL or SQLite reject the writes of a holder that has lost its lock.

    Call claim() before you read the data. It records the holder's fencing token in the table
    pawl_fence. Then call check() in the transaction that writes. The check fails if a later holder
    has claimed the resource in the meantime. After a rejection, the lock counts as lost for the
    handle and for the holders that it re-enters.

    The methods take a cursor of sqlite3, psycopg, PyMySQL, mysqlclient or Django. They do not
    commit.

    Args:
        handle: The handle of an exclusive lock.
        resource: The name of the protected data, at most 512 bytes. Default: handle.name. All
            writers of a resource must use the same lock.
        dialect: The database, for a cursor of another driver. MariaDB is "mysql".

    Raises:
        UsageError: The handle is a reader or a permit of a semaphore.
    """

    def __init__(
        self, handle: Handle, resource: str | None = None, *, dialect: Dialect | None = None
    ) -> None:
        self._hold = hold_of(handle)
        if self._hold.settings.options.mode != native.MODE_EXCLUSIVE:
            raise UsageError(
                f"{describe(handle.names)}: only an exclusive lock can fence, because "
                "other holders run concurrently"
            )
        self._handle, self._dialect = handle, dialect
        self._resource = handle.name if resource is None else resource
        name = self._resource if self._resource in handle.names else handle.name
        owner = native.lock_name_owner(self._hold.pointer, encode_name(name)).decode()
        self._parameters = (self._resource, handle.token_for(name), owner)

    @staticmethod
    def create_table(cursor: _Cursor, *, dialect: Dialect | None = None) -> None:
        """Create the table pawl_fence if it is missing. Run it once, as a migration."""
        _Database(cursor, dialect).run(native.SQL_TABLE)

    def claim(self, cursor: _Cursor) -> None:
        """Record this holder's fencing token, so that check() fails for all earlier holders.

        Call it before you read the protected data.

        Raises:
            LockLost: A later holder has claimed the resource, or the handle has lost its lock.
        """
        database = _Database(cursor, self._dialect)
        claimed = database.run(native.SQL_CLAIM, self._parameters)
        # MySQL's row count does not show whether the claim succeeded, so verify the claim with a
        # second statement.
        if database.dialect == native.SQL_MYSQL:
            claimed = database.run(native.SQL_CHECK, self._parameters)
        if not claimed:
            raise self._rejection()
        # If a clean-up job has deleted a later holder's row from pawl_fence, even a holder that has
        # lost its lock can claim again. Check the handle too, or that holder would continue with
        # data that it read before the loss.
        self._handle.check()

    def check(self, cursor: _Cursor) -> None:
        """Verify that this holder still has the latest claim on the resource.

        Call it in the transaction that writes. It blocks new claims until that transaction ends.

        Raises:
            LockLost: This holder does not have the latest claim. Roll back.
            UsageError: The connection is not in a transaction. Not detected with MySQL's drivers.
        """
        database = _Database(cursor, self._dialect)
        is_latest = database.run(native.SQL_CHECK, self._parameters)
        if database.has_committed():
            raise UsageError(
                "Fence.check() protects nothing in autocommit mode: call it inside "
                "the transaction that writes"
            )
        if not is_latest:
            raise self._rejection()
        # After a rejection, the database can still accept another resource or another transaction.
        # That work would commit, and then be reported as failed.
        if (lost := self._hold.find_loss()) and lost.reason == "fenced":
            raise refuse_commits(lost, self._hold)

    def _rejection(self) -> LockLost:
        cause = f"this holder does not have the latest claim on {self._resource!r}"
        error = rejection(self._hold.names, cause)
        self._hold.reject(error)
        return refuse_commits(error, self._hold)
