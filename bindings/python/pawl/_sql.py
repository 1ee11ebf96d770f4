"""Tells which tables a statement uses, and whether it leaves changes that need a commit."""

from __future__ import annotations

import contextlib
import functools
import re
from typing import Any, NamedTuple

_FLAGS = re.IGNORECASE | re.DOTALL
_COMMENT = re.compile(r"/\*.*?\*/|--[^\n]*", _FLAGS)
_QUOTED_OR_COMMENT = re.compile(rf"""('[^']*')|("[^"]*"|`[^`]*`)|{_COMMENT.pattern}""", _FLAGS)
# With these characters, the end of a string literal depends on the database and its settings.
_UNCLEAR_QUOTING = re.compile(r"\\'|\$\w*\$")
_FIRST_WORD = re.compile(r"[\s(]*(\w*)")
_QUERIES = {"select", "with", "values", "table"}
_HARMLESS = {
    "begin",
    "describe",
    "explain",
    "pragma",
    "release",
    "rollback",
    "savepoint",
    "set",
    "show",
}
_CHANGE = re.compile(r"\b(?:INTO|DELETE\s+FROM|UPDATE\s+\S+\s+(?:AS\s+)?(?:\w+\s+)?SET)\b", _FLAGS)
# The two ways to call a stored function for its effect: SELECT f(1), and SELECT * FROM f(1).
_CALL = re.compile(r"\s*SELECT\s+(?:([\w.]+)\s*\((?!.*\bFROM\b)|.*?\bFROM\s+([\w.]+)\()", _FLAGS)
_FUNCTION = re.compile(r"([\w.]+)\(")
_BUILT_IN = re.compile(
    r"cast|coalesce|count|date\w*|exists|generate_series|json\w*|now|random|set_config|sleep|unnest"
    r"|version|(?:array|clock|current|inet|last|make|pg|regexp|st|to|txid|utc)_[\w.]+"
    r"|age|curdate|curtime|extract|from_unixtime|getdate|getutcdate|julianday|strftime|sysdate"
    r"|time|timezone|(?:statement|transaction|unix)_timestamp|convert_tz|unixepoch"
    r"|gen_random_\w+|newid|rand|uuid|uuidv\d|uuid_generate_\w+|currval|lastval|nextval"
    r"|abs|ceil|floor|greatest|least|max|min|mod|power|round|sqrt|sum|trunc|ifnull|nullif"
    r"|concat|concat_ws|format|length|lower|replace|substr|substring|trim|upper"
    r"|crypt|decode|digest|encode|gen_salt|hashtext|md5|sha\d+|database|schema|sqlite_version"
    r"|char|decimal|numeric|varchar|connection_id|found_rows|if|timestampadd|timestampdiff"
    r"|day|dayofweek|hour|month|quarter|user|week|weekday|year|yearweek|str_to_date",
    _FLAGS,
)
_DML = {"insert", "update", "delete", "merge", "replace"}
_ROUTINE_CALLS = {"call", "do", "exec", "execute"}
_NAME = r"""[\w.$"`\[\]]+"""
_TABLES = re.compile(
    r"\b(INTO|DELETE\s+FROM|(?<!FOR )(?<!DO )(?<!KEY )UPDATE|FROM|JOIN|USING)\s+"
    rf"(?:ONLY\s+|IGNORE\s+)?((?:{_NAME}(?:\s+AS)?(?:\s+\w+)?\s*,\s*)*{_NAME})(\(?)",
    _FLAGS,
)
_UPSERT = re.compile(r"\bON\s+(?:CONFLICT|DUPLICATE)\b", _FLAGS)
_WORD = re.compile(r"\w+")
_MAX_CACHED_LENGTH = 10_000


class Statement(NamedTuple):
    """What the text of a statement shows. Names are in lower case, and have no schema."""

    verb: str
    may_write: bool  # an unknown statement counts as a write
    calls_routine: bool  # a stored procedure or function, which may use any table
    tables_read: frozenset[str]  # an INSERT does not read its target
    tables_written: frozenset[str]

    @property
    def depends_on_data(self) -> bool:
        return self.calls_routine or bool(self.tables_read)


def parse(statement: str) -> Statement:
    if len(statement) > _MAX_CACHED_LENGTH:
        return _parse.__wrapped__(statement)
    return _parse(statement)


@functools.lru_cache(512)
def _parse(statement: str) -> Statement:
    text = _without_comments_and_literals(statement)
    match = _FIRST_WORD.match(text)
    verb = match[1].lower() if match else ""
    calls_routine = verb in _ROUTINE_CALLS or not all(
        map(_BUILT_IN.fullmatch, _called_functions(text))
    )
    if verb in _QUERIES:
        may_write = calls_routine or bool(_CHANGE.search(text))
    else:
        may_write = verb not in _HARMLESS
    read: set[str] = set()
    written: set[str] = set()
    for keyword, names, parenthesis in _TABLES.findall(text):
        tables = {table for name in names.split(",") for table in _table_of(name)}
        if keyword.upper() == "INTO":
            written |= tables
        elif not parenthesis:  # otherwise it is a function
            read |= tables
            # MySQL can update or delete in all joined tables.
            if verb in ("update", "delete") or keyword.upper().startswith(("UPDATE", "DELETE")):
                written |= tables
    if verb in ("merge", "replace") or (written and _UPSERT.search(text)):
        read |= written
    return Statement(verb, may_write, calls_routine, frozenset(read), frozenset(written))


def _table_of(name_and_alias: str) -> list[str]:
    return _WORD.findall(name_and_alias.split()[0].rpartition(".")[2].lower())[:1]


def words_of(statement: str) -> set[str]:
    """Return the words of a statement, which include its tables even if parse() misses one."""
    return set(_WORD.findall(_without_comments_and_literals(statement).lower()))


def _without_comments_and_literals(statement: str) -> str:
    if _UNCLEAR_QUOTING.search(statement):
        return _COMMENT.sub(" ", statement)
    return _QUOTED_OR_COMMENT.sub(lambda found: "''" if found[1] else found[2] or " ", statement)


def _called_functions(query: str) -> list[str]:
    if not (call := _CALL.match(query)):
        return []
    return [call[1], *_FUNCTION.findall(query)] if call[1] else [call[2]]


def has_left_changes(statement: Statement, connection: Any, cursor: Any, is_lazy: bool) -> bool:
    """Return whether a statement that may write has left changes in a SQLAlchemy connection.

    A transaction that only reads may never end, so PostgreSQL is queried in case of doubt. That is
    impossible if the result `is_lazy`, because the statement runs only as its rows are fetched.
    """
    if _autocommits(connection.connection):
        return False
    dialect = connection.dialect
    if (
        dialect.name != "postgresql"
        or dialect.server_version_info < (10,)
        or is_lazy
        or (statement.tables_written and cursor.rowcount > 0)
        # After other statements, the query could start the transaction's snapshot too early.
        or statement.verb not in _QUERIES | _DML | _ROUTINE_CALLS
    ):
        return True
    try:
        with contextlib.closing(connection.connection.cursor()) as own:
            own.execute("SELECT txid_current_if_assigned()")
            return own.fetchone()[0] is not None
    except dialect.dbapi.Error:  # the application's next statement reports a broken connection
        return True


def _autocommits(pooled: Any) -> bool:
    """Return whether the driver has committed the last statement of a pooled connection.

    With the isolation level AUTOCOMMIT, SQLAlchemy still reports a transaction.
    """
    driver = pooled.driver_connection
    return (
        getattr(pooled.dbapi_connection, "autocommit", None) is True
        or getattr(driver, "in_transaction", None) is False  # SQLite
        or (hasattr(driver, "get_autocommit") and bool(driver.get_autocommit()))  # MySQL
    )
