"""Checks acquire_for_transaction() outside a request. Argument: the store's URL."""

import contextvars
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import django
from django.conf import settings
from django.db import IntegrityError, connection, connections, transaction

import pawl
from pawl.django import acquire_for_transaction

settings.configure(
    DATABASES={
        alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{alias}.db"}
        for alias in ("default", "other")
    }
)
django.setup()
locks, others = pawl.Client(sys.argv[1], wait=0, lease=180), pawl.Client(sys.argv[1])


def run(sql):
    with connection.cursor() as cursor:
        return cursor.execute(sql).fetchall()


def held():
    return [info.name for info in others.list_locks()]


@transaction.atomic
def sell(*names):
    handle = acquire_for_transaction(locks.lock(*names))
    run("INSERT INTO sales DEFAULT VALUES")
    return handle


class Transactions(unittest.TestCase):
    def setUp(self):
        run("DROP TABLE IF EXISTS sales")
        run(
            "CREATE TABLE sales (id INTEGER PRIMARY KEY, "
            "parent REFERENCES sales DEFERRABLE INITIALLY DEFERRED)"
        )

    def assert_ended(self, sales):
        self.assertEqual((len(run("SELECT * FROM sales")), held()), (sales, []))

    def test_overlapping_names_are_held_until_after_the_outermost_commit(self):
        seen, commit = [], connection.commit

        def observed_commit():
            commit()
            seen.append(held())

        with mock.patch.object(connection, "commit", observed_commit), transaction.atomic():
            for cart in (["a", "b"] * 200, ["c"], ["c", "a", "d"], ["c"]):
                sell(*cart)
            with locks.lock("b", "c"):
                transaction.on_commit(lambda: seen.append(held()))
        self.assertEqual(seen, [["a", "b", "c", "d"], []])
        self.assert_ended(sales=4)

    def test_lock_outlasts_an_enclosing_block_and_a_savepoint(self):
        with transaction.atomic():
            with locks.lock("a") as outer, transaction.atomic():
                sell("a", "b")
                self.assertIs(pawl.current_handle(), outer)
                transaction.set_rollback(True)
            self.assertRaises(transaction.TransactionManagementError, transaction.commit)
            self.assertEqual(held(), ["a", "b"])
            sell("a")
        self.assert_ended(sales=1)

    def test_lock_that_is_not_reentrant_is_shared_only_by_the_transaction(self):
        with pawl.owner(), transaction.atomic():
            for names in ("a", "b", "ab"):
                acquire_for_transaction(locks.lock(*names, reentrant=False))
            self.assertIsNone(locks.lock("a").try_acquire())
        self.assert_ended(sales=0)

    def test_another_thread_does_not_reenter(self):
        with transaction.atomic(), ThreadPoolExecutor() as pool:
            sell("a")
            other = pool.submit(contextvars.copy_context().run, sell, "a")
            self.assertRaises(pawl.LockBusy, other.result)
        self.assert_ended(sales=1)

    def test_rollback_and_closed_connection_release(self):
        for end in (lambda: transaction.set_rollback(True), lambda: connection.close()):
            with transaction.atomic():
                sell("a")
                end()
            self.assert_ended(sales=0)

    def test_failed_commit_releases(self):
        with self.assertRaises(IntegrityError), transaction.atomic():
            sell("a")
            run("UPDATE sales SET parent = 99")
        self.assert_ended(sales=0)

    def test_known_loss_rolls_back(self):
        with self.assertRaises(pawl.LockLost), transaction.atomic():
            sell("a")
            transaction.on_commit(self.fail)
            locks.force_release("a")
        self.assert_ended(sales=0)

    def test_loss_that_the_release_finds_is_logged_and_counted(self):
        before = locks.stats().lost_taken
        with self.assertLogs("pawl", "ERROR"), transaction.atomic():
            sell("a")
            others.force_release("a", now=True)
        self.assertEqual(locks.stats().lost_taken, before + 1)
        self.assert_ended(sales=1)

    def test_loss_after_the_commit_does_not_stop_another_database(self):
        with self.assertLogs("pawl", "ERROR"), transaction.atomic(using="other"):
            with transaction.atomic():
                sell("a")
                others.force_release("a", now=True)
        self.assert_ended(sales=1)

    def test_caught_loss_stops_every_open_transaction_but_no_later_one(self):
        with self.assertRaises(pawl.LockLost), transaction.atomic(using="other"):
            with self.assertRaises(pawl.LockLost), transaction.atomic():
                with self.assertRaises(pawl.LockLost), locks.lock("b"):
                    sell("a")
                    locks.force_release("b")
            sell("b")
        self.assert_ended(sales=1)

    def test_caught_expiry_rolls_back(self):
        with self.assertRaises(pawl.LockLost), locks.lock("a", lease=2, renew=False) as handle:
            while held():
                time.sleep(0.05)
            for find_loss in (handle.check, locks.lock("a").acquire):
                with self.assertRaises(pawl.LockLost), transaction.atomic():
                    sell("b")
                    self.assertRaises(pawl.LockLost, find_loss)
        self.assert_ended(sales=0)

    def test_caught_loss_from_extend_rolls_back(self):
        with self.assertRaises(pawl.LockLost), locks.lock("a") as handle, transaction.atomic():
            sell("b")
            others.force_release("a", now=True)
            self.assertRaises(pawl.LockLost, handle.extend, 180)
        self.assert_ended(sales=0)

    def test_use_of_a_released_handle_does_not_stop_the_commit(self):
        released = sell("a")
        with transaction.atomic():
            sell("b")
            self.assertRaises(pawl.LockLost, released.check)
            self.assertRaises(pawl.LockLost, released.extend, 5)
        self.assert_ended(sales=2)

    def test_unused_database_needs_no_driver(self):
        with mock.patch.dict(connections.settings, unused={"ENGINE": "not_installed"}):
            with self.assertRaises(pawl.LockLost), locks.lock("a"):
                locks.force_release("a")

    def test_the_chosen_database_needs_a_transaction(self):
        with transaction.atomic(using="other"):
            with self.assertRaisesRegex(pawl.UsageError, "'default' has no open transaction"):
                acquire_for_transaction(locks.lock("a"))
            acquire_for_transaction(locks.lock("a"), using="other")
            sell("b")
            self.assertEqual(held(), ["a"])
        self.assert_ended(sales=1)

    def test_client_can_be_a_mock(self):
        with transaction.atomic():
            acquire_for_transaction(mock.create_autospec(pawl.Client, instance=True).lock("a"))
            sell("a")
        self.assert_ended(sales=1)


locks.wait_ready(60)
unittest.main(__name__, argv=sys.argv[:1])
