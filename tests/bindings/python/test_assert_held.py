"""A transaction checks a lock that is stored in its own PostgreSQL database."""

import asyncio
import contextlib

import pytest

import stores
from cases import await_true
from python_binding import examples, pawl, run_python
from stores.postgresql import PostgreSQL

psycopg2 = pytest.importorskip("psycopg2", reason="python3-psycopg2 is not installed")


@pytest.fixture(scope="module")
def server():
    with stores.create("postgresql") as server:
        yield server


@pytest.fixture
def prefix(request):
    """It would break SQL or a driver's placeholders, were names not encoded."""
    return f"{request.node.name}'%s\\:订单 ;"


@pytest.fixture
def client(server, prefix):
    with pawl.Client(server.url, prefix=prefix, wait=30) as client:
        yield client


@pytest.fixture
def db(server):
    with contextlib.closing(psycopg2.connect(server.url)) as connection:
        yield connection


def delete_grant(server, token):
    """The holder does not notice this before its next renewal, as if it had been paused."""
    server.sql(f"DELETE FROM pawl.entry WHERE token = {token}")


def is_free(client, name):
    try:
        client.lock(name, wait=0).acquire().release()
    except pawl.LockBusy:
        return False
    return True


def test_every_name_stays_locked_until_the_transaction_ends(client, db):
    with client.lock("a", b"b\xff") as handle:
        handle.assert_held(db.cursor())
    assert [is_free(client, name) for name in ("a", b"b\xff", "c")] == [False, False, True]
    db.commit()
    await_true(lambda: is_free(client, "a") and is_free(client, b"b\xff"), "the release")


@pytest.mark.parametrize("name", ["a", "b"])
def test_losing_any_name_raises(server, client, db, name):
    with contextlib.suppress(pawl.LockLost), client.lock("a", "b") as handle:
        delete_grant(server, handle.token_for(name))
        with pytest.raises(pawl.LockLost, match="does not see its grant") as error:
            handle.assert_held(db.cursor())
        with pytest.raises(pawl.LockLost, match="does not see its grant"):
            handle.check()
    assert (error.value.reason, error.value.__cause__.pgcode) == ("fenced", "PW001")


def test_old_snapshot_allows_a_retry(client, db):
    assert is_free(client, "a")  # creates pawl's schema
    db.isolation_level = "REPEATABLE READ"
    db.cursor().execute("SELECT 1")
    with client.lock("a", b"b\xff") as handle:
        with pytest.raises(pawl.LockLost), db:
            handle.assert_held(db.cursor())
        with db:
            handle.assert_held(db.cursor())


@pytest.mark.parametrize(
    "options", [{}, {"shared": True}, {"limit": 2}], ids=["mutex", "reader", "permit"]
)
def test_nested_and_concurrent_holders_pass(client, db, options):
    with client.lock("a", **options), client.lock("a", **options) as inner, db:
        inner.assert_held(db.cursor())


def test_work_past_its_maximum_hold_time_fails_although_the_grant_exists(client, db):
    handle = client.lock("a", max_hold=0.3, grace=30).acquire()
    await_true(lambda: not handle.held, "the maximum hold time")
    with pytest.raises(pawl.LockLost) as error:
        handle.assert_held(db.cursor())
    assert error.value.reason == "max_hold"


def test_autocommit_is_a_usage_error(client, db):
    db.autocommit = True
    with client.lock("a") as handle, pytest.raises(pawl.UsageError, match="autocommit"):
        handle.assert_held(db.cursor())


def test_another_store_or_database_is_a_usage_error(server, client, db):
    with pawl.Client("memory://") as other, other.lock("a") as handle:
        with pytest.raises(pawl.UsageError, match="in memory; use a fencing token"):
            handle.assert_held(db.cursor())
    with contextlib.closing(psycopg2.connect(server.url, dbname="template1")) as other:
        with client.lock("a") as handle, pytest.raises(pawl.UsageError, match="not the one"):
            handle.assert_held(other.cursor())


def test_serialization_failure_passes_through(server, client, db):
    db.isolation_level = "REPEATABLE READ"
    with contextlib.suppress(pawl.LockLost), client.lock("a") as handle:
        db.cursor().execute("SELECT 1")
        delete_grant(server, handle.token)
        with pytest.raises(psycopg2.Error) as error:
            handle.assert_held(db.cursor())
    assert error.value.pgcode == "40001"


@contextlib.asynccontextmanager
async def asyncpg_transaction(url):
    connection = await pytest.importorskip("asyncpg").connect(url)
    try:
        async with connection.transaction():
            yield connection
    finally:
        await connection.close()


@contextlib.asynccontextmanager
async def psycopg_transaction(url):
    async with await pytest.importorskip("psycopg").AsyncConnection.connect(url) as connection:
        yield connection


@contextlib.asynccontextmanager
async def sqlalchemy_transaction(url):
    pytest.importorskip("asyncpg")
    engine = pytest.importorskip("sqlalchemy.ext.asyncio").create_async_engine(
        url.replace("postgresql:", "postgresql+asyncpg:")
    )
    try:
        async with engine.begin() as connection:
            yield connection
    finally:
        await engine.dispose()


@pytest.mark.parametrize(
    "begin", [asyncpg_transaction, psycopg_transaction, sqlalchemy_transaction]
)
def test_asynchronous_drivers(server, client, prefix, begin):
    async def main():
        async with begin(server.url) as connection:
            async with client.lock("a") as handle:
                with pytest.raises(pawl.UsageError, match="assert_held_async"):
                    handle.assert_held(connection)
                await handle.assert_held_async(connection)
            # Through the same client, the try would enter the lock that SQLAlchemy keeps.
            with pawl.Client(server.url, prefix=prefix) as rival:
                assert not await asyncio.to_thread(is_free, rival, "a")
        with pytest.raises(pawl.LockLost, match="does not see its grant"):
            async with client.lock("a") as handle, begin(server.url) as connection:
                delete_grant(server, handle.token)
                await handle.assert_held_async(connection)
        with pytest.raises(pawl.LockLost, match="does not see its grant"):
            handle.check()

    asyncio.run(main())


def test_documented_test_passes_under_the_test_runner_of_django(server, tmp_path):
    pytest.importorskip("django", reason="python3-django is not installed")
    [code] = (code for code in examples("docs/fencing.md") if "TestCase" in code)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "shop",
        "USER": "pawl",
        "PASSWORD": server.password,
        "HOST": "127.0.0.1",
        "PORT": server.port,
    }
    (tmp_path / "tests.py").write_text(code)
    url = server.url_of(server, database="{name}")
    (tmp_path / "settings.py").write_text(
        f"SECRET_KEY = 'k'\nDATABASES = dict(default={database})\nPAWL_URL = {url!r}"
    )
    assert "Ran 1 test" in run_python("-m", "django", "test", "--settings=settings", cwd=tmp_path)


@pytest.mark.slow
def test_pool_that_is_shared_with_transactions_is_named_as_the_cause(caplog):
    with contextlib.ExitStack() as stack:
        pooled = stack.enter_context(PostgreSQL(pooler=True))
        url = f"{pooled.url}?connect_timeout=1s&command_timeout=500ms"
        running = stack.enter_context(pawl.Client(url))
        running.wait_ready(30)
        for _ in range(20):  # PgBouncer's default_pool_size
            db = stack.enter_context(contextlib.closing(psycopg2.connect(pooled.url)))
            db.cursor().execute("SELECT 1")
        for client in (running, stack.enter_context(pawl.Client(url))):
            with pytest.raises(pawl.StoreError, match="a direct address or its own pool"):
                client.lock("k", wait=1).acquire()
        db.commit()
        running.wait_ready(30)
    assert caplog.text.count("is behind a pooler") == 1
