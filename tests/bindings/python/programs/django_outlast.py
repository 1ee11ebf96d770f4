"""Checks locks that would end inside atomic(). Arguments: the store's URL, and optional test names."""

import asyncio
import contextlib
import contextvars
import io
import os
import sys
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import django
import redis
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import connection, connections, models, transaction
from django.http import FileResponse, StreamingHttpResponse
from django.test import RequestFactory, TestCase
from django.utils.functional import SimpleLazyObject

import pawl
from pawl.django import ErrorMiddleware, acquire_for_transaction

settings.configure(
    DATABASES={
        alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{name}.db"}
        for alias, name in {"default": "default", "same": "default", "other": "other"}.items()
    }
)
django.setup()
locks, others = pawl.Client(sys.argv[1], wait=0), pawl.Client(sys.argv[1], wait=0)


class Sale(models.Model):
    id = models.AutoField(primary_key=True)

    class Meta:
        app_label = "shop"


def held() -> str:
    return "".join(name for name in "abcd" if others.inspect(name))


def sell() -> None:
    Sale.objects.create()


# ---- Ways to sell under a lock ----


def in_block(lock: pawl.Lock) -> None:
    with lock:
        sell()


def in_decorator(lock: pawl.Lock) -> None:
    lock(sell)()


def with_release(lock: pawl.Lock) -> None:
    handle = lock.acquire()
    sell()
    handle.release()
    handle.release()


def with_try(lock: pawl.Lock) -> None:
    with lock.try_acquire():
        sell()


def with_release_on_another_thread(lock: pawl.Lock) -> None:
    handle = lock.acquire()
    sell()
    with ThreadPoolExecutor() as pool:
        pool.submit(handle.release).result()


def in_savepoint_that_fails(lock: pawl.Lock) -> None:
    with contextlib.suppress(KeyError), transaction.atomic(), lock:
        sell()
        raise KeyError
    sell()


async def sell_async(lock: pawl.Lock) -> None:
    async with lock:
        await sync_to_async(sell)()


@async_to_sync
async def with_async_release(lock: pawl.Lock) -> None:
    handle = await lock.acquire_async()
    await sync_to_async(sell)()
    await handle.release_async()


WAYS: list[Callable[[pawl.Lock], None]] = [
    in_block,
    in_decorator,
    with_release,
    with_try,
    with_release_on_another_thread,
    in_savepoint_that_fails,
    async_to_sync(sell_async),
    with_async_release,
]


class Outlast(unittest.TestCase):
    def assert_ended(self, sales: int) -> None:
        self.assertEqual((Sale.objects.all().delete()[0], held()), (sales, ""))

    def test_lock_is_held_until_after_the_commit(self) -> None:
        seen, commit = [], connection.commit
        for way in WAYS:
            with self.subTest(way):
                seen.clear()
                with mock.patch.object(
                    connection, "commit", lambda: seen.append(held()) or commit()
                ):
                    with transaction.atomic():
                        way(locks.lock("a"))
                        self.assertIsNone(others.lock("a").try_acquire())
                        transaction.on_commit(lambda: seen.append(held()))
                self.assertEqual(seen, ["a", ""])
                self.assert_ended(sales=1)

    def test_transaction_takes_the_name_again_without_adding_holds(self) -> None:
        for first in WAYS:
            with self.subTest(first):
                with transaction.atomic():
                    for way in (first, *WAYS):
                        way(locks.lock("a", reentrant=False))
                    with locks.lock("a") as handle:
                        self.assertEqual(handle.hold_count, 2)
                self.assert_ended(sales=1 + len(WAYS))

    def test_query_that_would_miss_a_change_under_a_kept_lock_is_refused(self) -> None:
        @async_to_sync
        async def count_in_thread() -> None:
            async with locks.lock("a"):
                await sync_to_async(Sale.objects.count, thread_sensitive=False)()

        count_there = locks.lock("a")(Sale.objects.using("same").count)
        with transaction.atomic():
            self.assertEqual([count_there(), count_there(), held()], [0, 0, "a"])
            in_block(locks.lock("a"))
            for count in (count_there, count_in_thread):
                self.assertRaisesRegex(pawl.UsageError, "would read old data", count)
            with locks.lock("a"):
                self.assertEqual(
                    [Sale.objects.count(), Sale.objects.using("other").count()], [1, 0]
                )
        self.assertEqual(count_there(), 1)
        self.assert_ended(sales=1)

    def test_lock_without_a_statement_ends_with_its_block(self) -> None:
        with transaction.atomic():
            sell()
            with locks.lock("a"):
                pass
            locks.lock("b").acquire().release()
            self.assert_ended(sales=1)

    def test_opt_out_releases_at_once(self) -> None:
        for way in WAYS:
            with self.subTest(way), transaction.atomic():
                way(locks.lock("a", outlast_transaction=False))
                self.assert_ended(sales=1)

    def test_readers_and_permits_are_released_at_once(self) -> None:
        with transaction.atomic():
            in_block(locks.lock("a", shared=True))
            in_block(locks.lock("b", limit=2))
            self.assert_ended(sales=2)

    def test_names_of_kept_locks_can_be_combined_and_read(self) -> None:
        with transaction.atomic():
            in_block(locks.lock("a"))
            with_release(locks.lock("b"))
            acquire_for_transaction(locks.lock("c"))
            with_release(locks.lock("a", "b", "d"))
            in_block(locks.lock("a", "c", "d"))
            in_block(locks.lock("b", outlast_transaction=False))
            with locks.lock("a", shared=True).acquire(), locks.lock("a", shared=True):
                self.assertEqual(held(), "abcd")
        self.assert_ended(sales=5)

    def test_holders_in_one_transaction_still_exclude_each_other(self) -> None:
        with transaction.atomic():
            for _ in ("a new lock", "a kept lock"):
                handle = locks.lock("a").acquire()
                self.assertIsNone(locks.lock("a").try_acquire())
                self.assertRaises(pawl.LockBusy, acquire_for_transaction, locks.lock("a"))
                with locks.lock("b"):
                    self.assertRaises(pawl.LockBusy, in_block, locks.lock("a", "b"))
                handle.release()
                with locks.lock("a", reentrant=False):
                    self.assertIsNone(locks.lock("a").try_acquire())
        with locks.lock("a"), transaction.atomic():
            in_block(locks.lock("a"))
            self.assertIsNone(locks.lock("a", reentrant=False).try_acquire())
        self.assert_ended(sales=1)

    def test_any_block_from_before_the_transaction_excludes_its_other_holders(self) -> None:
        lock = locks.lock("a")
        with lock as outermost, lock, lock as innermost, transaction.atomic():
            in_block(lock)
            outermost.release()
            innermost.release()
            self.assertIsNone(locks.lock("a", reentrant=False).try_acquire())
        self.assert_ended(sales=1)

    def test_acquire_for_transaction_reenters_from_a_copy_of_the_context(self) -> None:
        with transaction.atomic():
            for _ in range(2):
                contextvars.copy_context().run(acquire_for_transaction, locks.lock("a"))
        self.assert_ended(sales=0)

    def test_another_thread_or_a_forked_child_waits(self) -> None:
        with transaction.atomic(), ThreadPoolExecutor() as pool:
            in_block(locks.lock("a"))
            if os.fork() == 0:
                with locks.lock("b", wait=20):
                    pass
                os._exit(held() != "a" or locks.lock("a").try_acquire() is not None)
            self.assertEqual(os.wait()[1], 0)
            other = pool.submit(contextvars.copy_context().run, locks.lock("a").try_acquire)
            self.assertIsNone(other.result())
        self.assert_ended(sales=1)

    def test_tasks_of_one_transaction_take_turns(self) -> None:
        inside = []

        @locks.lock("a", wait=20)
        async def work(number: int) -> None:
            inside.append(number)
            await sync_to_async(sell)()
            self.assertIsNone(await locks.lock("a", reentrant=False).try_acquire_async())
            self.assertEqual(inside, [number])
            inside.clear()

        async def main() -> None:
            await asyncio.gather(*map(work, range(3)))

        with transaction.atomic():
            async_to_sync(main)()
            self.assertEqual(held(), "a")
        self.assert_ended(sales=3)

    def test_minimum_hold_rejects_a_duplicate_of_the_same_transaction(self) -> None:
        with transaction.atomic():
            in_block(locks.lock("once", min_hold=20))
            with self.assertRaisesRegex(pawl.LockBusy, "transaction keeps it"):
                in_block(locks.lock("once", min_hold=20))
        self.assert_ended(sales=1)

    def test_label_is_shown(self) -> None:
        with transaction.atomic():
            in_block(locks.lock("a"))
            with locks.lock("b", label="import") as handle:
                self.assertEqual(handle.owner.label, "import")
        self.assert_ended(sales=1)

    def test_lock_from_before_the_transaction_is_kept(self) -> None:
        handle = locks.lock("a").acquire()
        with transaction.atomic():
            Sale.objects.count()
            handle.release()
            self.assertEqual(held(), "a")
            in_block(locks.lock("a"))
        self.assert_ended(sales=1)

    def test_lock_of_an_abandoned_generator_is_kept(self) -> None:
        def rows() -> Iterator[int]:
            with locks.lock("a"):
                yield Sale.objects.count()

        with transaction.atomic():
            for _ in rows():
                break
            self.assertIsNone(others.lock("a", wait=0.2).try_acquire())
        self.assert_ended(sales=0)

    def test_lock_outlasts_every_open_database(self) -> None:
        for outer, inner in (("default", "other"), ("other", "default")):
            with transaction.atomic(using=outer):
                with transaction.atomic(using=inner):
                    in_block(locks.lock("a"))
                self.assertEqual(held(), "a")
                with transaction.atomic(using=inner):
                    in_block(locks.lock("b"))
                in_block(locks.lock("a", "b"))
            self.assert_ended(sales=3)

    def test_client_closes_after_the_transactions_that_keep_its_lock(self) -> None:
        async def close_async(client: pawl.Client) -> None:
            await sell_async(client.lock("b"))
            await client.close_async()

        for close, names in ((pawl.Client.close, "a"), (async_to_sync(close_async), "ab")):
            client = pawl.Client(sys.argv[1], wait=20)
            with transaction.atomic(using="other"):
                with transaction.atomic():
                    in_block(client.lock("a"))
                    close(client)
                self.assertEqual(held(), names)
            self.assert_ended(sales=len(names))
            self.assertRaisesRegex(pawl.Error, "closed", in_block, client.lock("a"))

    def test_commit_does_not_wait_for_a_store_that_does_not_reply(self) -> None:
        with (
            pawl.Client(sys.argv[1], wait=20) as client,
            redis.Redis.from_url(sys.argv[1].removeprefix("redis+")) as server,
        ):
            with transaction.atomic():
                for name in "xyz":
                    in_block(client.lock(name))
                server.client_pause(5000)
                started = time.monotonic()
            self.assertLess(time.monotonic() - started, 4)
            server.ping()  # returns when the pause has ended
        self.assert_ended(sales=3)

    def test_lock_outlasts_atomic_if_autocommit_is_off(self) -> None:
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        with transaction.atomic():
            in_block(locks.lock("a"))
        in_block(locks.lock("a"))
        self.assertEqual(held(), "a")
        transaction.commit()
        self.assertEqual(held(), "")
        self.assert_ended(sales=2)
        transaction.commit()

    def test_rollback_and_closed_connection_release(self) -> None:
        for end in (lambda: transaction.set_rollback(True), lambda: connection.close()):
            with transaction.atomic():
                in_block(locks.lock("a"))
                self.assertEqual(held(), "a")
                end()
            self.assert_ended(sales=0)

    def test_fence_works_inside_and_after_the_block(self) -> None:
        with transaction.atomic(), connection.cursor() as cursor:
            pawl.Fence.create_table(cursor)
            with locks.lock("a") as handle:
                pawl.Fence(handle).claim(cursor)
                sell()
            pawl.Fence(handle).check(cursor)
            handle.check()
        self.assert_ended(sales=1)

    def test_only_a_loss_in_the_store_stops_the_commit(self) -> None:
        with transaction.atomic():
            in_block(locks.lock("a"))
            in_block(locks.lock("a", "b"))
        self.assert_ended(sales=2)
        with self.assertRaises(pawl.LockLost), transaction.atomic():
            in_block(locks.lock("a", "b"))
            others.force_release("b", now=True)
        self.assert_ended(sales=0)

    def test_lost_lock_is_not_taken_again(self) -> None:
        for way in WAYS:
            with self.subTest(way):
                with self.assertRaises(pawl.LockLost), transaction.atomic():
                    in_block(locks.lock("a"))
                    locks.force_release("a", now=True)
                    self.assertRaises(pawl.LockLost, way, locks.lock("a"))
                self.assert_ended(sales=0)

    def test_test_case_keeps_a_lock_only_for_an_atomic_of_its_own(self) -> None:
        seen = []

        class Inner(TestCase):
            def runTest(self) -> None:
                for way in WAYS:
                    way(locks.lock("b"))
                    with transaction.atomic():
                        way(locks.lock("a"))
                        seen.append(held())
                    seen.append(held())

        unittest.TestSuite([Inner()]).run(unittest.TestResult())
        self.assertEqual(seen, ["a", ""] * len(WAYS))

    def test_only_an_unevaluated_query_is_refused_as_a_result(self) -> None:
        call = locks.lock("a")(lambda result: result)
        for query in (Sale.objects.all(), Sale.objects.values(), Sale.objects.raw("SELECT 1 id")):
            self.assertRaisesRegex(pawl.UsageError, "QuerySet.*list", call, query)
            len(query)
            self.assertIs(call(query), query)
        self.assertRaises(pawl.UsageError, call, Sale.objects.iterator())
        self.assertEqual(list(call(Sale.objects.none())), [])

    def test_streamed_generator_is_refused_unless_the_request_keeps_the_lock(self) -> None:
        @locks.lock("a")
        def stream() -> StreamingHttpResponse:
            return StreamingHttpResponse(held() for _ in range(2))

        view = locks.lock("a")(lambda request: stream())
        request = RequestFactory().get("/")
        self.assertRaisesRegex(pawl.UsageError, "generator", view, request)
        self.assertEqual(b"".join(ErrorMiddleware(view)(request)), b"aa")
        self.assertEqual(b"".join(locks.lock("a")(lambda: FileResponse(io.BytesIO(b"x")))()), b"x")

    def test_lazy_object_in_a_result_is_not_evaluated(self) -> None:
        locks.lock("a")(lambda: {"user": SimpleLazyObject(sell)})()
        self.assert_ended(sales=0)


for alias in ("default", "other"):
    with connections[alias].schema_editor() as editor:
        editor.create_model(Sale)
for client in (locks, others):
    client.lock("ready", wait=60).acquire().release()
unittest.main(__name__, argv=[sys.argv[0], *sys.argv[2:]])
