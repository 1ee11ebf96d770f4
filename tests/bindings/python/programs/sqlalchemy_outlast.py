"""Checks locks in SQLAlchemy's transactions. Arguments: the URLs of the store and the database."""

import asyncio
import contextlib
import contextvars
import gc
import logging
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from fastapi import BackgroundTasks, Depends, FastAPI
from fastapi.testclient import TestClient
from sqlalchemy import create_engine, event, exc, select, text
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from sqlalchemy_shop import (
    INSERT,
    IS_POSTGRESQL,
    URL,
    Audit,
    Item,
    Sale,
    count_sales,
    engine,
    new_async_engine,
    restock,
    sell,
)

import pawl
from pawl.asgi import ErrorMiddleware

locks, others = pawl.Client(sys.argv[1], wait=0), pawl.Client(sys.argv[1], wait=0)
OPENERS: list[Callable[[], Any]] = [lambda: Session(engine), engine.connect]
SessionLocal = sessionmaker(engine)


def held() -> str:
    return "".join(name for name in "abc" if others.inspect(name))


def reserve(target: Any, *names: str) -> None:
    with locks.lock(*names or "a"):
        target.execute(INSERT)


def is_free_here() -> bool:
    handle = locks.lock("a").try_acquire()
    if handle:
        handle.release()
    return bool(handle)


def in_thread(function: Callable[..., Any], *arguments: object) -> Any:
    with ThreadPoolExecutor() as pool:
        return pool.submit(contextvars.copy_context().run, function, *arguments).result()


def await_release() -> None:
    others.lock("a", wait=20, outlast_transaction=False).acquire().release()


def kill_connection_of(target: Any) -> None:
    if IS_POSTGRESQL:
        kill = (
            f"SELECT pg_terminate_backend({target.scalar(text('SELECT pg_backend_pid()'))}, 60000)"
        )
    else:
        kill = f"KILL {target.scalar(text('SELECT connection_id()'))}"
    with engine.connect() as connection:
        connection.execute(text(kill))


class Case(unittest.TestCase):
    def setUp(self) -> None:
        restock(10)

    def assert_ended(self, sales: int) -> None:
        self.assertEqual((count_sales(), held()), (sales, ""))
        restock(10)


class Keeping(Case):
    def test_any_change_keeps_the_lock_until_after_the_commit(self) -> None:
        changes = [
            sell,
            lambda session: session.add(Sale()),
            lambda session: session.execute(INSERT),
            lambda session: session.delete(session.get(Item, 1)),
            lambda session: setattr(session.get(Item, 1), "stock", 0),
        ]
        for change in changes:
            restock(10)
            seen: list[str] = []
            with Session(engine) as session:
                event.listen(session, "after_commit", lambda _, seen=seen: seen.append(held()))
                with locks.lock("a"):
                    change(session)
                session.commit()
                self.assertEqual([*seen, held()], ["a", ""])

    def test_every_end_releases_and_the_next_transaction_starts_afresh(self) -> None:
        for open_target in OPENERS:
            for end in ("commit", "rollback", "close", "invalidate"):
                with self.subTest(end), open_target() as target:
                    reserve(target)
                    self.assertEqual(held(), "a")
                    getattr(target, end)()
                    self.assert_ended(sales=int(end == "commit"))
                    if end in ("commit", "rollback"):
                        with locks.lock("a"):
                            target.scalar(text("SELECT 1"))
                        self.assert_ended(sales=0)

    def test_commit_of_a_transaction_object_releases(self) -> None:
        with engine.connect() as connection:
            for _ in range(2):
                transaction = connection.begin()
                reserve(connection)
                transaction.commit()
            await_release()
        with engine.begin() as connection:
            reserve(connection)
        self.assert_ended(sales=3)

    def test_failed_commit_rollback_or_statement_releases(self) -> None:
        for open_target in OPENERS:
            for end in (lambda t: t.commit(), lambda t: t.rollback(), lambda t: t.execute(INSERT)):
                with open_target() as target:
                    reserve(target)
                    kill_connection_of(target)
                    self.assertRaises(exc.DBAPIError, end, target)
                    self.assert_ended(sales=0)

    def test_rejected_commit_releases(self) -> None:
        for open_target in OPENERS:
            with open_target() as target:
                target.execute(text("CREATE TEMP TABLE t (id int UNIQUE INITIALLY DEFERRED)"))
                target.execute(text("INSERT INTO t VALUES (1), (1)"))
                reserve(target)
                self.assertRaises(exc.IntegrityError, target.commit)
                self.assert_ended(sales=0)

    def test_forgotten_session_or_connection_releases(self) -> None:
        for open_target in OPENERS:
            reserve(open_target())
            gc.collect()
            await_release()
            self.assert_ended(sales=0)

    def test_savepoint_does_not_release(self) -> None:
        for open_target in OPENERS:
            with open_target() as target, target.begin():
                with target.begin_nested():
                    reserve(target, "a")
                with contextlib.suppress(KeyError), target.begin_nested():
                    reserve(target, "b")
                    raise KeyError
                self.assertEqual(held(), "ab")
            self.assert_ended(sales=1)

    def test_session_that_has_joined_a_connection_commits_nothing(self) -> None:
        with engine.begin() as connection:
            with Session(connection) as session, session.begin(), locks.lock("a"):
                sell(session)
            self.assertEqual(held(), "a")
        self.assert_ended(sales=1)

    def test_lock_outlasts_every_session(self) -> None:
        with Session(engine) as first, Session(engine) as second:
            with locks.lock("a"):
                first.add(Sale())
                second.add(Sale())
            first.commit()
            self.assertEqual(held(), "a")
            second.commit()
        self.assert_ended(sales=2)

    def test_lock_that_covers_no_change_is_released_at_once(self) -> None:
        with Session(engine) as session:
            with locks.lock("a"):
                item = session.get(Item, 1)
                item.stock = item.stock
            session.execute(INSERT)
            with locks.lock("b"):
                pass
            with locks.lock("c", outlast_transaction=False), locks.lock("a", shared=True):
                session.execute(INSERT)
            self.assert_ended(sales=0)

    def test_unflushed_objects_keep_only_a_lock_under_which_the_session_is_used(self) -> None:
        with Session(engine, autoflush=False) as session:
            item = session.get(Item, 1)
            item.stock -= 1
            session.add(sale := Sale())
            with locks.lock("a"):
                pass
            self.assertEqual(held(), "")
            with locks.lock("a"):
                item.stock -= 1
            with locks.lock("b"):
                sale.id = 7
            with locks.lock("c"):
                session.scalar(text("SELECT count(*) FROM sales"))
            self.assertEqual(held(), "abc")
            session.commit()
        self.assert_ended(sales=1)

    def test_bulk_import_keeps_only_a_lock_under_which_an_object_changes(self) -> None:
        changes: list[Callable[[], object]] = [
            lambda: setattr(item, "stock", 1),
            lambda: setattr(rows[0], "details", {}),
            lambda: session.delete(item),
        ]
        for change in changes:
            with Session(engine) as session:
                item = session.get(Item, 1)
                item.stock = 2
                session.add_all(rows := [Audit(details={"seats": []}) for _ in range(100)])
                with locks.lock("a"):
                    pass
                with locks.lock("b"):
                    change()
                self.assertEqual(held(), "b")

    def test_change_of_an_object_from_an_earlier_transaction_keeps_the_lock(self) -> None:
        with Session(engine, expire_on_commit=False) as session:
            item = session.get(Item, 1)
            session.commit()
            with locks.lock("a"):
                item.stock = 0
            self.assertEqual(held(), "a")
            session.commit()
        self.assert_ended(sales=0)

    def test_statement_that_may_write_keeps_the_lock_only_if_it_has_written(self) -> None:
        statements = {
            "SELECT sell_if(false)": "",
            "SELECT * FROM sell_if(false)": "",
            "UPDATE items SET stock = 0 WHERE id = 2": "",
            "SELECT sell_if(true)": "a",
            "DO 'BEGIN PERFORM sell_if(true); END'": "a",
        }
        for statement, kept in statements.items():
            with self.subTest(statement), Session(engine) as session:
                with locks.lock("a"):
                    session.execute(text(statement))
                self.assertEqual(held(), kept)
        with engine.connect() as connection:
            with locks.lock("a"):
                streaming = connection.execution_options(stream_results=True)
                streaming.execute(text("SELECT sell_if(generate_series(1, 9) = 9)")).all()
            self.assertEqual(held(), "a")

    def test_loop_over_many_rows_does_not_list_them_at_every_lock(self) -> None:
        with Session(engine) as session:
            session.add_all(rows := [Item(id=2 + row, stock=0) for row in range(200)])
            session.flush()
            dirty = mock.Mock(side_effect=vars(Session)["dirty"].fget)
            with mock.patch.object(Session, "dirty", property(dirty)):
                for row in rows:
                    with locks.lock(f"row:{row.id}"):
                        row.stock += 1
            self.assertLess(dirty.call_count, len(rows))
            self.assertTrue(all(others.inspect(f"row:{row.id}") for row in rows))
            session.flush()
            with locks.lock("a"):
                pass
            self.assertEqual(held(), "")

    def test_autocommit_keeps_nothing(self) -> None:
        for url in (URL, "sqlite://"):
            own = create_engine(url, future=True, isolation_level="AUTOCOMMIT")
            with own.connect() as connection:
                with locks.lock("a"):
                    connection.execute(text("CREATE TEMP TABLE t (id int)"))
                    connection.execute(text("DELETE FROM t"))
                self.assertEqual(held(), "")
            own.dispose()

    def test_long_transaction_commits_while_nobody_waits(self) -> None:
        with Session(engine) as session, session.begin():
            with locks.lock("a", max_hold=1.5):
                sell(session)
            time.sleep(2.2)
        self.assert_ended(sales=1)


class Reentry(Case):
    def test_transaction_acquires_its_names_again_and_combines_them(self) -> None:
        registry = scoped_session(sessionmaker(engine))
        for names in ("a", "a", "b", "ab", "abc"):
            reserve(registry, *names)
        with locks.lock("a", reentrant=False) as handle:
            self.assertEqual(handle.hold_count, 3)
        first = locks.lock("c").acquire()
        self.assertIsNone(locks.lock("c").try_acquire())
        first.release()
        registry.commit()
        self.assert_ended(sales=5)

    def test_another_thread_reenters_only_if_it_is_given_the_session(self) -> None:
        def reserve_in(target: Any) -> None:
            with locks.lock("a", transaction=target):
                target.execute(INSERT)

        for open_target in OPENERS:
            with open_target() as target:
                reserve(target)
                self.assertFalse(in_thread(is_free_here))
                with self.assertRaisesRegex(pawl.LockBusy, "pass transaction=session"):
                    in_thread(reserve, target)
                in_thread(reserve_in, target)
                in_thread(target.commit)
            self.assert_ended(sales=2)

    def test_call_with_a_lock_of_its_own_keeps_the_lock_of_its_caller(self) -> None:
        async def work(session: Session) -> None:
            async with locks.lock("a"):
                await asyncio.get_running_loop().run_in_executor(None, reserve, session, "b")
            self.assertEqual(held(), "ab")

        with Session(engine) as session:
            asyncio.run(work(session))
        with Session(engine) as session, ThreadPoolExecutor() as pool:
            with locks.lock("a"):
                pool.submit(reserve, session, "b").result()
            self.assertEqual(held(), "ab")
            with locks.lock("a"), self.assertRaisesRegex(pawl.UsageError, "old data"):
                count_sales()
        self.assert_ended(sales=0)

    def test_task_without_the_context_makes_the_callers_session_keep_the_lock(self) -> None:
        async def write(session: Session) -> None:
            session.execute(INSERT)

        async def work(session: Session) -> None:
            session.begin()
            async with locks.lock("a"):
                await contextvars.Context().run(asyncio.ensure_future, write(session))
            self.assertEqual(held(), "a")

        with Session(engine) as session:
            asyncio.run(work(session))
        await_release()

    def test_write_of_an_unrelated_thread_keeps_no_lock(self) -> None:
        with Session(engine) as own, Session(engine) as other, ThreadPoolExecutor() as pool:
            with locks.lock("a"):
                own.add(Sale())
                own.flush()
                pool.submit(other.execute, INSERT).result()
            own.rollback()
            self.assertEqual(held(), "")

    def test_forgotten_session_that_was_passed_to_the_lock_releases(self) -> None:
        session = Session(engine)
        with locks.lock("a", transaction=session):
            session.add(Sale())
        del session
        gc.collect()
        await_release()

    def test_next_call_of_a_pool_thread_does_not_reenter(self) -> None:
        with ThreadPoolExecutor(1) as pool, Session(engine) as session:
            pool.submit(reserve, session).result()
            self.assertFalse(pool.submit(is_free_here).result())
        self.assert_ended(sales=0)

    def test_loss_does_not_stop_the_commit_of_a_background_thread(self) -> None:
        turn = threading.Barrier(2, timeout=60)

        def work() -> None:
            with Session(engine) as session, session.begin():
                session.execute(INSERT)
                turn.wait()
                turn.wait()

        with self.assertRaises(pawl.LockLost), locks.lock("b"):
            thread = threading.Thread(target=contextvars.copy_context().run, args=[work])
            thread.start()
            turn.wait()
            locks.force_release("b")
            turn.wait()
            thread.join()
        self.assert_ended(sales=1)


class Combining(Case):
    """The transaction keeps the names of one acquire under different owners."""

    @staticmethod
    def keep_a_and_b(target: Any) -> list[int]:
        with locks.lock("b") as outer, locks.lock("a") as inner:
            target.execute(INSERT)
            return [inner.token, outer.token]

    def test_handle_covers_all_names(self) -> None:
        for open_target in OPENERS:
            with open_target() as target:
                tokens = self.keep_a_and_b(target)
                for names in ("ab", "ba", "abba", "cba", "abc"):
                    with locks.lock(*names) as handle:
                        self.assertEqual([*map(handle.token_for, "ab")], tokens)
                        self.assertEqual((handle.name, handle.token), ("a", tokens[0]))
                        for nested in ("a", "b", "ab"):
                            reserve(target, *nested)
                self.assertEqual(held(), "abc")
                target.commit()
                self.assert_ended(sales=16)

    def test_holders_in_the_transaction_still_exclude_each_other(self) -> None:
        with Session(engine) as session:
            self.keep_a_and_b(session)
            handle = locks.lock("a", "b").acquire()
            self.assertEqual([locks.lock(name).try_acquire() for name in "ab"], [None, None])
            handle.release()
        self.assert_ended(sales=0)

    def test_commit_inside_the_block_releases_no_name(self) -> None:
        for sells_again in (False, True):
            with Session(engine) as session:
                self.keep_a_and_b(session)
                with locks.lock("a", "b"):
                    session.commit()
                    for nested in ("a", "b", "ab"):
                        with locks.lock(*nested):
                            pass
                    self.assertEqual(held(), "ab")
                    if sells_again:
                        session.execute(INSERT)
                self.assertEqual(held(), "ab" if sells_again else "")
                session.commit()
            self.assert_ended(sales=1 + sells_again)

    def test_loss_of_any_name_is_reported(self) -> None:
        for name in "ab":
            with Session(engine) as session:
                self.keep_a_and_b(session)
                with self.assertRaises(pawl.LockLost), locks.lock("a", "b") as handle:
                    session.commit()
                    locks.force_release(name, now=True)
                    self.assertFalse(handle.held)
            self.assert_ended(sales=1)
            with Session(engine) as session:
                self.keep_a_and_b(session)
                reserve(session, "a", "b", "c")
                others.force_release(name, now=True)
                self.assertRaises(pawl.LockLost, session.commit)
            self.assert_ended(sales=0)

    def test_loss_of_any_name_cancels_the_task(self) -> None:
        async def work(session: Session, name: str) -> None:
            async with locks.lock("a", lease=3), locks.lock("b", lease=3):
                session.execute(INSERT)
            async with locks.lock("a", "b", lease=3):
                others.force_release(name, now=True)
                await asyncio.Event().wait()

        for name in "ab":
            with Session(engine) as session, self.assertRaises(pawl.LockLost):
                asyncio.run(asyncio.wait_for(work(session, name), 60))
            self.assert_ended(sales=0)

    def test_busy_name_releases_no_kept_name(self) -> None:
        with Session(engine) as session, others.lock("c", outlast_transaction=False):
            self.keep_a_and_b(session)
            self.assertIsNone(locks.lock("a", "b", "c").try_acquire())
            self.assertEqual(held(), "abc")
        self.assert_ended(sales=0)


class OtherConnections(Case):
    """Code that has re-entered a kept lock uses another connection than the transaction's."""

    def refused(self) -> Any:
        return self.assertRaisesRegex(pawl.UsageError, "would read old data")

    def test_query_that_would_miss_a_change_is_refused(self) -> None:
        changes = [
            sell,
            lambda s: (sell(s), s.flush()),
            lambda s: s.scalar(text("SELECT sell_if(true)")),
        ]
        queries = [
            select(Item),
            select(Audit.id, Sale.id).join(Sale, Sale.id == Audit.id),
            Item.__table__.update().values(stock=1),
            text("SELECT * FROM some_view"),
            text("SELECT sell_if(false)"),
            text("INSERT INTO audit (id) SELECT id FROM sales"),
        ]
        for change in changes:
            with Session(engine) as session:
                with locks.lock("a"):
                    change(session)
                for query in queries:
                    for open_other in OPENERS:
                        with locks.lock("a"), open_other() as other, self.refused():
                            other.execute(query)
                with locks.lock("a", shared=True).acquire(), self.refused():
                    count_sales()
                session.commit()
            self.assert_ended(sales=1)

    def test_query_that_misses_nothing_runs(self) -> None:
        for is_flushed in (False, True):
            with Session(engine) as session, tempfile.TemporaryDirectory() as folder:
                with locks.lock("a"):
                    sell(session)
                    if is_flushed:
                        session.flush()
                with locks.lock("a"), Session(engine) as other:
                    other.add_all([Audit(), Audit(), Sale()])
                    other.commit()
                    with create_engine(f"sqlite:///{folder}/db", future=True).begin() as elsewhere:
                        Item.__table__.create(elsewhere)
                        elsewhere.execute(text("SELECT * FROM items"))
                with locks.lock("a", outlast_transaction=False):
                    self.assertEqual(count_sales(), 1)
                with locks.lock("b"):
                    self.assertEqual(count_sales(), 1)
                with locks.lock("a"):
                    self.assertEqual(session.scalar(select(Item.stock)), 9)
                    session.commit()
                    self.assertEqual(count_sales(), 2)
            self.assert_ended(sales=2)

    def test_query_of_an_awaited_thread_or_task_is_refused(self) -> None:
        async def count() -> int:
            return count_sales()

        async def work() -> None:
            with Session(engine) as session:
                reserve(session)
                for start in (
                    lambda: asyncio.to_thread(count_sales),
                    lambda: asyncio.create_task(count()),
                    lambda: asyncio.gather(count(), count()),
                    lambda: asyncio.wait_for(count(), 60),
                ):
                    with self.refused():
                        async with locks.lock("a"):
                            await start()
                unrelated = asyncio.create_task(count())
                async with locks.lock("a"):
                    self.assertEqual(await unrelated, 0)

        asyncio.run(work())

    def test_background_task_does_not_sell_the_same_stock(self) -> None:
        def database() -> Iterator[Session]:
            with Session(engine) as session:
                yield session
                session.commit()

        def sell_later() -> None:
            with self.refused(), locks.lock("a"), SessionLocal.begin() as own:
                sell(own)

        async def sell_later_async() -> None:
            with self.refused():
                async with locks.lock("a"), AsyncSession(other := new_async_engine()) as own:
                    await own.run_sync(sell)
            await other.dispose()

        def order(tasks: BackgroundTasks, session: Any = Depends(database)) -> None:
            with locks.lock("a"):
                sell(session)
            tasks.add_task(sell_later)
            tasks.add_task(sell_later_async)

        app = FastAPI()
        app.get("/")(order)
        TestClient(app).get("/")
        self.assert_ended(sales=1)


class Loss(Case):
    def test_known_loss_stops_the_commit_in_both_orders(self) -> None:
        for open_target in OPENERS:
            with self.assertRaisesRegex(pawl.LockLost, "rolled back"):
                with locks.lock("a"), open_target() as target, target.begin():
                    target.execute(INSERT)
                    locks.force_release("a")
            with self.assertLogs("pawl") as logs, open_target() as target:
                reserve(target)
                others.force_release("a", now=True)
                self.assertRaisesRegex(pawl.LockLost, "rolled back", target.commit)
            self.assertNotIn("may have overlapped", "".join(logs.output))
            # The next users of these pooled connections must not commit the refused changes.
            with contextlib.ExitStack() as stack:
                for _ in range(engine.pool.size()):
                    stack.enter_context(engine.begin()).execute(text("SELECT 1"))
            self.assert_ended(sales=0)

    def test_caught_loss_stops_only_a_transaction_with_changes(self) -> None:
        for work, sales in ((sell, 0), (lambda session: session.get(Item, 1), 1)):
            with Session(engine) as session:
                with self.assertRaises(pawl.LockLost), locks.lock("a"):
                    work(session)
                    locks.force_release("a")
                session.add(Sale())
                with contextlib.nullcontext() if sales else self.assertRaises(pawl.LockLost):
                    session.commit()
                session.rollback()
                self.assert_ended(sales)
                reserve(session)
                session.commit()
                self.assert_ended(sales=1)

    def test_known_loss_stops_a_two_phase_commit(self) -> None:
        with Session(engine, twophase=True) as session:
            reserve(session)
            locks.force_release("a")
            self.assertRaises(pawl.LockLost, session.commit)
        self.assert_ended(sales=0)


class Tasks(Case):
    def run_async(self, work: Callable[[Any], Any]) -> None:
        async def main() -> None:
            own = new_async_engine()
            try:
                await work(own)
            finally:
                await own.dispose()

        asyncio.run(main())

    @staticmethod
    async def reserve(target: Any) -> None:
        async with locks.lock("a"):
            await target.execute(INSERT)

    def test_every_end_releases(self) -> None:
        async def work(own: Any) -> None:
            for end in ("commit", "rollback", "close", "invalidate"):
                async with AsyncSession(own) as session:
                    await self.reserve(session)
                    self.assertEqual(held(), "a")
                    await getattr(session, end)()
                    self.assert_ended(sales=int(end == "commit"))
                async with own.connect() as connection:
                    await self.reserve(connection)
                    self.assertEqual(held(), "a")
                    await getattr(connection, end)()
                    await_release()
                    self.assert_ended(sales=int(end == "commit"))

        self.run_async(work)

    def test_another_task_enters_only_if_the_holder_awaits_it(self) -> None:
        async def work(own: Any) -> None:
            for target in (AsyncSession(own), own.connect()):
                async with target, target.begin():
                    async with locks.lock("a"):
                        await asyncio.create_task(target.execute(INSERT))
                    background = asyncio.create_task(locks.lock("a").try_acquire_async())
                    while not background.done():
                        await asyncio.sleep(0.01)
                    self.assertIsNone(background.result())
                    await asyncio.create_task(self.reserve(target))
                await_release()
                self.assert_ended(sales=2)

        self.run_async(work)

    def test_task_enters_after_its_child_has_returned(self) -> None:
        async def work(own: Any) -> None:
            async with AsyncSession(own) as session, session.begin():
                await asyncio.gather(self.reserve(session))
                await self.reserve(session)

        self.run_async(work)
        self.assert_ended(sales=2)

    def test_transaction_of_a_background_task_keeps_a_lock_under_which_it_wrote(self) -> None:
        async def work(own: Any) -> None:
            has_written, may_commit = asyncio.Event(), asyncio.Event()

            async def background() -> None:
                async with AsyncSession(own) as session, session.begin():
                    await session.execute(INSERT)
                    has_written.set()
                    await may_commit.wait()

            async with locks.lock("a"):
                task = asyncio.create_task(background())
                await has_written.wait()
            self.assertEqual(held(), "a")
            may_commit.set()
            await task

        self.run_async(work)
        self.assert_ended(sales=1)

    def test_known_loss_stops_the_commit_in_both_orders(self) -> None:
        async def work(own: Any) -> None:
            with self.assertRaisesRegex(pawl.LockLost, "rolled back"):
                async with locks.lock("a", cancel_on_loss=False), own.begin() as connection:
                    await connection.execute(INSERT)
                    locks.force_release("a")
            with self.assertRaisesRegex(pawl.LockLost, "rolled back"):
                async with AsyncSession(own) as session, session.begin():
                    await self.reserve(session)
                    others.force_release("a", now=True)
            async with own.begin() as connection:
                await connection.execute(text("SELECT 1"))

        self.run_async(work)
        self.assert_ended(sales=0)


class Requests(Case):
    def test_background_task_reenters_before_the_dependency_commits(self) -> None:
        def database() -> Iterator[Session]:
            with Session(engine) as session, session.begin():
                yield session

        def notify() -> None:
            with locks.lock("a"):
                seen.append("def")

        async def notify_async() -> None:
            async with locks.lock("a"):
                seen.append("async")

        def order(tasks: BackgroundTasks, session: Any = Depends(database)) -> None:
            reserve(session)
            seen.append(client.get("/other").json())
            tasks.add_task(notify)
            tasks.add_task(notify_async)

        seen: list[object] = []
        app = FastAPI()
        app.get("/")(order)
        app.get("/other")(is_free_here)
        with TestClient(app) as client:
            client.get("/")
        self.assertEqual(seen, [False, "def", "async"])
        self.assert_ended(sales=1)

    def test_request_keeps_nothing_for_the_transaction_of_a_test(self) -> None:
        def order() -> None:
            with locks.lock("a"), SessionLocal() as session:
                sell(session)
                session.commit()

        app = FastAPI()
        app.add_middleware(ErrorMiddleware)
        app.get("/")(order)
        with engine.connect() as connection, connection.begin() as transaction:
            SessionLocal.configure(bind=connection)
            for _ in range(3):
                self.assertEqual((TestClient(app).get("/").status_code, held()), (200, ""))
            SessionLocal.configure(bind=engine)
            transaction.rollback()
        self.assert_ended(sales=0)

    def test_session_of_a_dependency_keeps_a_deletion_and_a_handle(self) -> None:
        def database() -> Iterator[Session]:
            with Session(engine) as session:
                session.get(Item, 1)
                yield session
                seen.append(held())

        def locked(session: Any = Depends(database)) -> Iterator[Session]:
            handle = locks.lock("b").acquire()
            yield session
            handle.release()

        def delete(session: Any = Depends(database)) -> None:
            item = session.get(Item, 1)
            with locks.lock("a"):
                session.delete(item)

        seen: list[str] = []
        app = FastAPI()
        app.get("/delete")(delete)
        app.get("/sell")(lambda session=Depends(locked): sell(session))
        for path in ("/delete", "/sell"):
            TestClient(app).get(path)
        self.assertEqual(seen, ["a", "b"])

    def test_transaction_of_outer_middleware_never_commits_without_its_lock(self) -> None:
        async def unit_of_work(scope: Any, *rest: Any) -> None:
            with Session(engine) as session, session.begin():
                sessions.append(session)
                running = app(scope, *rest)
                await (asyncio.create_task(running) if scope["query_string"] else running)
                seen.append(held())

        seen: list[str] = []
        sessions: list[Session] = []
        app = FastAPI()
        app.add_middleware(ErrorMiddleware)
        app.get("/")(lambda: reserve(sessions[-1]))
        TestClient(unit_of_work).get("/")
        with self.assertRaisesRegex(pawl.LockLost, "middleware last"):
            TestClient(unit_of_work).get("/?in_another_task")
        self.assertEqual(seen, ["a", ""])
        self.assert_ended(sales=1)

    def test_dependency_and_endpoint_share_a_lock_whose_loss_fails_the_request(self) -> None:
        def database(lose: bool = False) -> Iterator[Session]:
            with Session(engine) as session, session.begin():
                yield session
                if lose:
                    others.force_release("a", now=True)

        def sign_in(session: Any = Depends(database)) -> Any:
            reserve(session)
            return session

        app = FastAPI()
        app.add_middleware(ErrorMiddleware)
        app.get("/")(lambda session=Depends(sign_in): reserve(session))
        self.assertEqual(TestClient(app).get("/").status_code, 200)
        self.assert_ended(sales=2)
        self.assertEqual(TestClient(app).get("/?lose=1").status_code, 503)
        self.assert_ended(sales=0)


if IS_POSTGRESQL:
    with engine.begin() as setup:
        setup.exec_driver_sql(
            "CREATE FUNCTION sell_if(wanted bool) RETURNS bool LANGUAGE plpgsql AS "
            "'BEGIN IF wanted THEN INSERT INTO sales DEFAULT VALUES; END IF; RETURN wanted; END'"
        )
logging.getLogger("pawl").addHandler(logging.NullHandler())
for client in (locks, others):
    client.lock("ready", wait=60).acquire().release()
unittest.main(__name__, argv=[sys.argv[0], *sys.argv[3:]])
