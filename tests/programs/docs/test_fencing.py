"""Runs the statements and scripts of the fencing guide."""

import contextlib
import ctypes
import re
import sqlite3
from pathlib import Path

import psycopg2
import pytest

import stores
from cases import BUILD, SOURCE
from resp import ReplyError

GUIDE = Path(SOURCE, "docs/fencing.md").read_text("utf-8")
OLD, NEW = 2**53 - 2, 2**53 - 1


def blocks(tags):
    return re.findall(rf"^```{tags}\n(.*?)^```$", GUIDE, re.M | re.S)


def statements(dialect):
    """The statements that create the table, claim and check."""
    if dialect == "sqlite":  # the guide describes how they differ
        return [statement.replace("$", "?") for statement in statements("postgresql")]
    [code] = blocks(f"sql {dialect}")
    return re.sub("--.*", "", code).split(";")[:3]


def assert_stale_holder_is_rejected(cursor, dialect):
    table, claim, check = statements(dialect)

    def affects_a_row(statement, token, owner):
        values = {"1": "'order:1'", "2": str(token), "3": f"'{owner}'"}
        cursor.execute(re.sub(r"[?$](\d)", lambda match: values[match[1]], statement))
        return cursor.rowcount == 1

    cursor.execute(table)
    assert not affects_a_row(check, OLD, "a")
    for token, owner in (OLD, "a"), (OLD, "a"), (NEW, "b"):
        assert affects_a_row(claim, token, owner) and affects_a_row(check, token, owner)
    for token, owner in (OLD, "a"), (NEW, "a"):
        assert not affects_a_row(claim, token, owner) and not affects_a_row(check, token, owner)
    assert affects_a_row(check, NEW, "b")


def test_sqlite():
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        assert_stale_holder_is_rejected(database.cursor(), "sqlite")


@pytest.mark.slow
def test_postgresql():
    with (
        stores.create("postgres") as server,
        contextlib.closing(psycopg2.connect(server.url)) as database,
    ):
        assert_stale_holder_is_rejected(database.cursor(), "postgresql")


@pytest.mark.parametrize("number, dialect", list(enumerate(["sqlite", "postgresql", "mysql"])))
def test_library_returns_the_same_statements(number, dialect):
    fence_sql = ctypes.CDLL(f"{BUILD}/src/libpawl.so").pawl_fence_sql
    fence_sql.restype = ctypes.c_char_p
    assert [statement.split() for statement in statements(dialect)] == [
        fence_sql(number, statement).decode().rstrip(";").split() for statement in range(3)
    ]


def test_redis(redis):
    claim, write = blocks("lua fence")

    def run(script, *args):
        return redis("EVAL", script, 1, "profile:7", *args)

    def assert_stale(*call):
        with pytest.raises(ReplyError, match="STALE"):
            run(*call)

    assert_stale(write, OLD, "unclaimed")
    assert run(claim, OLD) is None
    run(write, OLD, "first")
    assert run(claim, NEW) == b"first"
    assert_stale(write, OLD, "late")
    assert_stale(claim, OLD)
    run(write, NEW, "second")
    assert run(claim, NEW) == b"second"
