"""Locks in the transactions of Django and SQLAlchemy, with real commits.

`./dev test-servers` runs these programs again on the latest releases of both libraries.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from python_binding import PROGRAMS, pawl, run_python

import stores

pytestmark = pytest.mark.slow


@pytest.fixture
def database(request: pytest.FixtureRequest) -> Iterator[str]:
    kind = getattr(request, "param", "postgresql")
    with stores.create(kind) as server:
        yield f"mysql://pawl@/shop?unix_socket={server.socket}" if kind == "mariadb" else server.url


def test_django_holds_a_lock_until_any_transaction_ends(redis: Any, tmp_path: Path) -> None:
    run_python(PROGRAMS / "django_transaction.py", redis.url, cwd=tmp_path)


def test_django_keeps_a_lock_that_would_end_inside_atomic(redis: Any, tmp_path: Path) -> None:
    run_python(PROGRAMS / "django_outlast.py", redis.url, cwd=tmp_path)


def test_django_holds_a_lock_until_atomic_requests_commits(redis: Any, tmp_path: Path) -> None:
    run_python(PROGRAMS / "django_atomic.py", redis.url, cwd=tmp_path)


def test_django_does_not_commit_after_a_caught_loss(database: str) -> None:
    run_python(PROGRAMS / "django_caught_loss.py", database)


def test_django_programs_behave_in_a_test_case_as_with_real_commits(
    redis: Any, database: str
) -> None:
    run_python(PROGRAMS / "django_forms.py", redis.url, database)


def test_sqlalchemy_keeps_a_lock_until_its_changes_are_committed(redis: Any, database: str) -> None:
    run_python(PROGRAMS / "sqlalchemy_outlast.py", redis.url, database)


@pytest.mark.parametrize("database", ["postgresql", "mariadb"], indirect=True)
@pytest.mark.parametrize("library", ["django", "sqlalchemy"])
def test_flash_sale_sells_exactly_its_stock(redis: Any, database: str, library: str) -> None:
    run_python(PROGRAMS / f"{library}_sale.py", redis.url, database)


@pytest.mark.parametrize("database", ["mariadb"], indirect=True)
def test_failed_or_refused_commit_on_mariadb_releases(redis: Any, database: str) -> None:
    cases = ["-k", "failed_commit", "-k", "Loss.test_known_loss_stops_the_commit"]
    for program in ("django_forms.py", "sqlalchemy_outlast.py"):
        assert "Ran 0" not in run_python(PROGRAMS / program, redis.url, database, *cases)


CLIENT = "import pawl; locks = pawl.Client('memory://')"
NOT_IMPORTED = "locks.lock('a').acquire().release(); assert 'sqlalchemy' not in sys.modules"
ENGINE = "import sqlalchemy; engine = sqlalchemy.create_engine('sqlite://')"
ORM = "from sqlalchemy import orm"
FIRST_LOCK = """
class Item(orm.declarative_base()):
    __tablename__ = "items"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)

Item.metadata.create_all(engine)
with orm.Session(engine) as session:
    session.add(item := Item(id=1))
    session.commit()
    session.refresh(item)
    with locks.lock("a"):
        item.id = 2
    assert locks.inspect("a")
    session.commit()
    assert not locks.inspect("a")
"""


@pytest.mark.parametrize(
    "imports",
    [(CLIENT, NOT_IMPORTED, ENGINE, ORM), (ENGINE, ORM, CLIENT), (ENGINE, CLIENT, ORM)],
    ids=["pawl first", "pawl last", "ORM last"],
)
def test_first_lock_finds_an_open_session_in_any_import_order(imports: tuple[str, ...]) -> None:
    run_python("-c", "\n".join(["import sys", *imports, FIRST_LOCK]))


WRITES = [
    "UPDATE items SET stock = 0",
    "/* SELECT */ insert into sales default values",
    "CALL sell(1)",
    "SELECT sell(1)",
    "SELECT round(sell(1))",
    "SELECT '--', id INTO copy FROM items",
    "SELECT 'it\\'s', id INTO copy FROM items WHERE name = 'a'",
    "SELECT $$'$$, id INTO copy FROM items WHERE name = 'a'",
    "SELECT shop.sell(%(id)s) AS sell_1",
    "SELECT * FROM sell(1)",
    "WITH sold AS (UPDATE items AS i SET stock = 0 RETURNING id) SELECT * FROM sold",
    "WITH old AS (SELECT 1) DELETE FROM items",
]
READS = [
    "SELECT timezone(%(zone)s, now()) AS timezone_1",
    "SELECT gen_random_uuid()",
    "SELECT nextval('sales_id_seq')",
    "SELECT id, 'it''s moved into stock' FROM items",
    "SELECT 1",
    "SELECT now() AS now_1",
    "-- UPDATE\nSELECT max(id) \nFROM items",
    "SELECT * FROM items FOR UPDATE",
    "SELECT count(*) FROM (SELECT id FROM items) AS anon_1",
    "(SELECT 1) UNION (SELECT * FROM generate_series(1, 2))",
    "WITH sold AS (SELECT 1) SELECT * FROM sold",
    "SAVEPOINT sa_savepoint_1",
    "SET LOCAL statement_timeout = 5",
]


def test_only_a_statement_that_may_write_counts_as_a_change() -> None:
    assert [text for text in WRITES + READS if pawl._sql.parse(text).may_write] == WRITES


@pytest.mark.parametrize(
    ("statement", "read", "written"),
    [
        ('SELECT a.id FROM shop."A" AS x, `b` y, c JOIN d ON true FOR UPDATE OF c', "abcd", ""),
        ("SELECT extract(epoch FROM now()), 'from a'", "", ""),
        ("INSERT INTO a(id) VALUES (1), (2) RETURNING id", "", "a"),
        ("INSERT INTO a (id) SELECT p0 FROM (VALUES (1), (2)) AS rows(p0)", "", "a"),
        ("INSERT INTO a SELECT * FROM b", "b", "a"),
        ("INSERT INTO a VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1", "a", "a"),
        ("INSERT INTO a VALUES (1) ON DUPLICATE KEY UPDATE n = 1", "a", "a"),
        ("UPDATE a JOIN b ON a.id = b.id SET b.n = 1, a.n = 2", "ab", "ab"),
        ("WITH c AS (DELETE FROM a RETURNING id) SELECT * FROM b", "ab", "a"),
    ],
)
def test_tables_of_a_statement(statement: str, read: str, written: str) -> None:
    parsed = pawl._sql.parse(statement)
    assert (parsed.tables_read, parsed.tables_written) == (set(read), set(written))
