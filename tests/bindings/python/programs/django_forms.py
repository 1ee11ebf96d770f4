"""Programs that lock around or inside atomic(), each with real commits and in a TestCase.

Arguments: the URLs of the store and of the database.
"""

import asyncio
import contextlib
import logging
import sys
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from asgiref.sync import sync_to_async
from django.db import Error, connection, transaction
from django.test import TestCase
from database_settings import run, statement_that_kills_connection

import pawl

locks, others = pawl.Client(sys.argv[1], wait=0), pawl.Client(sys.argv[1], wait=0)
logs: list[str] = []


class Recorder(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        logs.append(record.getMessage())


def sell() -> None:
    run("INSERT INTO orders DEFAULT VALUES")


def in_thread(function: Callable[[], Any]) -> Any:
    with ThreadPoolExecutor() as pool:
        return pool.submit(function).result()


class Forms(unittest.TestCase):
    def setUp(self) -> None:
        self.name = self.id()
        run("DELETE FROM orders")
        logs.clear()

    def lock(self, **options: Any) -> pawl.Lock:
        return locks.lock(self.name, **options)

    def assert_ended(self, orders: int) -> None:
        self.assertEqual(run("SELECT count(*) FROM orders"), orders)
        self.assertIsNone(others.inspect(self.name))

    @contextlib.contextmanager
    def after_block(self, **options: Any) -> Iterator[pawl.Handle]:
        with transaction.atomic():
            with self.lock(**options) as handle:
                sell()
            yield handle

    def test_long_transaction_commits_while_nobody_waits(self) -> None:
        with self.after_block(max_hold=1.5):
            with locks.lock(f"{self.name}:2", lease=1.5, renew=False):
                sell()
            time.sleep(2.2)
            with self.lock(max_hold=1.5):
                sell()
        self.assert_ended(orders=3)

    def test_waiter_ends_the_lock_of_a_hung_transaction(self) -> None:
        with self.assertRaisesRegex(pawl.LockLost, "rolled back"), self.after_block(max_hold=1):
            in_thread(lambda: others.lock(self.name, wait=60).acquire().release())
        self.assert_ended(orders=0)
        self.assertNotIn("work has ended, and may", "".join(logs))

    def test_loop_is_paced_by_its_minimum_hold(self) -> None:
        starts = []
        with transaction.atomic():
            for min_hold in (0.2, 0.2, 30):
                starts.append(time.monotonic())
                with self.lock(min_hold=min_hold, wait=20):
                    sell()
            self.assertRaises(pawl.LockBusy, self.lock(wait=0.05).acquire)
            self.assertTrue(0.4 <= time.monotonic() - starts[0] < 20)
        self.assertEqual(run("SELECT count(*) FROM orders"), 3)
        time.sleep(0.2)
        self.assertIsNone(others.lock(self.name).try_acquire())

    def test_handle_is_not_held_after_its_release(self) -> None:
        with self.after_block() as handle:
            self.assertFalse(handle.held)
        self.assert_ended(orders=1)

    def test_kept_lock_is_busy_for_a_thread_and_a_detached_hold(self) -> None:
        with self.after_block():
            self.assertIsNotNone(locks.inspect(self.name))
            self.assertIsNone(in_thread(self.lock().try_acquire))
            self.assertRaises(pawl.LockBusy, self.lock().acquire_detached)
        self.assert_ended(orders=1)

    def test_kept_locks_with_two_labels_can_be_combined(self) -> None:
        with self.after_block(label="first"):
            locks.lock("b", label="second").acquire().release()
            with locks.lock(self.name, "b"):
                sell()
        self.assert_ended(orders=2)
        self.assertIsNone(others.inspect("b"))

    def test_kept_lock_can_be_combined_with_a_block_around_the_transaction(self) -> None:
        with locks.lock("b"):
            with self.after_block(), locks.lock(self.name, "b"):
                sell()
            self.assert_ended(orders=2)
        self.assertIsNone(others.inspect("b"))

    def test_force_release_of_a_kept_lock_rolls_back(self) -> None:
        with self.assertRaises(pawl.LockLost), self.after_block():
            locks.force_release(self.name)
        self.assert_ended(orders=0)
        self.assertNotIn("work has ended, and may", "".join(logs))

    def test_exception_releases(self) -> None:
        with self.assertRaises(KeyError), self.after_block():
            raise KeyError
        self.assert_ended(orders=0)

    def test_known_loss_stops_a_transaction_inside_the_block(self) -> None:
        @transaction.atomic
        def work() -> None:
            sell()
            locks.force_release(self.name)

        for options in ({}, {"shared": True}):
            self.assertRaisesRegex(pawl.LockLost, "rolled back", self.lock(**options)(work))
            self.assert_ended(orders=0)
        self.assertRaises(pawl.LockLost, self.lock(outlast_transaction=False)(work))
        self.assert_ended(orders=1)

    def test_lost_lock_of_somebody_else_stops_no_commit(self) -> None:
        forgotten = self.lock().acquire()
        with transaction.atomic():
            sell()
            locks.force_release(self.name)
        self.assertRaises(pawl.LockLost, forgotten.release)
        with self.assertRaises(pawl.LockLost), self.lock():
            locks.force_release(self.name)
        transaction.atomic(sell)()
        self.assert_ended(orders=2)


class FormsInTestCase(Forms, TestCase):
    @classmethod
    def setUpTestData(cls) -> None:
        locks.lock("fixture").acquire().release()

    def test_transaction_of_the_test_keeps_nothing(self) -> None:
        with self.lock():
            sell()
        self.assert_ended(orders=1)
        self.assertIsNone(others.inspect("fixture"))


class RealCommits(unittest.TestCase):
    def test_failed_commit_or_rollback_releases(self) -> None:
        for must_roll_back in (False, True):
            with contextlib.suppress(Error), transaction.atomic():
                locks.lock("a").acquire().release()
                kill = statement_that_kills_connection()
                in_thread(lambda: (run(kill), connection.close()))
                transaction.set_rollback(must_roll_back)
            connection.close()
            self.assertIsNone(others.inspect("a"))

    def test_thread_does_not_commit_after_a_loss_has_canceled_its_holder(self) -> None:
        is_canceled = threading.Event()

        @transaction.atomic
        def work() -> None:
            run("DELETE FROM orders")
            locks.force_release("a")
            self.assertTrue(is_canceled.wait(60))

        async def main() -> None:
            with self.assertRaises(pawl.LockLost):
                async with locks.lock("a"):
                    await asyncio.to_thread(work)
            is_canceled.set()

        sell()
        asyncio.run(main())  # waits for the thread
        self.assertTrue(run("SELECT count(*) FROM orders"))

    def test_background_task_commits_after_its_parent_has_lost_a_lock(self) -> None:
        async def main() -> None:
            with self.assertRaises(pawl.LockLost):
                async with locks.lock("a", cancel_on_loss=False):
                    locks.force_release("a")
                    task = asyncio.create_task(sync_to_async(transaction.atomic(sell))())
                    while not task.done():
                        await asyncio.sleep(0.01)
            await task

        run("DELETE FROM orders")
        asyncio.run(main())
        self.assertEqual(run("SELECT count(*) FROM orders"), 1)


logging.getLogger("pawl").addHandler(Recorder())
run("CREATE TABLE IF NOT EXISTS orders (id serial)")
for client in (locks, others):
    client.lock("ready", wait=60).acquire().release()
unittest.main(__name__, argv=[sys.argv[0], *sys.argv[3:]])
