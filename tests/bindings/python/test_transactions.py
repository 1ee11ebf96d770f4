"""Locks in the transactions of Django and SQLAlchemy, with real commits.

`./dev test-servers` runs these programs again on the latest releases of both libraries.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from python_binding import PROGRAMS, run_python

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


READS = """
from sqlalchemy import Column, Integer, MetaData, Table, func, literal_column, select, text
from sqlalchemy.dialects import postgresql
from pawl._transactions.sqlalchemy.changes import is_read

items = Table("items", MetaData(), Column("id", Integer))
reads = [select(items), select(func.count()).select_from(items), select(func.max(items.c.id))]
reads += [select(items).with_for_update(), select(items).union(select(items))]
others = [text("SELECT 1"), items.update().values(id=1), select(func.sell(1))]
others += [select(func.max(func.sell(1))), select(literal_column("sell(1)"))]
others += [select(items).where(text("sell(1)")), select(select(func.sell(1)).subquery())]
others += [select(items.delete().returning(items.c.id).cte())]
found = [each for each in reads + others if is_read(each.compile(dialect=postgresql.dialect()))]
assert found == reads, list(map(str, found))
"""


def test_only_a_compiled_select_without_text_or_unknown_functions_is_a_read() -> None:
    run_python("-c", READS)


def test_commit_needs_no_greenlet() -> None:
    hidden = "import sys; sys.modules['greenlet'] = None"
    run_python("-c", f"{hidden}; {CLIENT}; {ENGINE}; {ORM}{FIRST_LOCK}")
