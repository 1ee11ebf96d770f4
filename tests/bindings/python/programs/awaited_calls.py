"""Checks which calls in other threads re-enter the lock of the task or thread that awaits them."""

import asyncio
import contextlib
import sys
import threading
import unittest
from collections.abc import Awaitable, Callable
from typing import Any

from asgiref.sync import async_to_sync, sync_to_async
from starlette.concurrency import run_in_threadpool

import pawl

HANG_TIMEOUT_S = 60
# How long a test gives a call that must wait the chance to get in.
CHANCE_S = 0.05
Bridge = Callable[[Callable[[], Any]], Awaitable[Any]]
BRIDGES: dict[str, Bridge] = {
    "to_thread": asyncio.to_thread,
    "sync_to_async": lambda function: sync_to_async(function)(),
    "any thread": lambda function: sync_to_async(function, thread_sensitive=False)(),
    "run_in_threadpool": run_in_threadpool,
}
locks = pawl.Client("memory://", wait=HANG_TIMEOUT_S)
lock = locks.lock("k")


def enter(**options: Any) -> int:
    """Return the hold count inside the lock, or 0 if it is busy."""
    with contextlib.suppress(pawl.LockBusy), locks.lock("k", **{"wait": 0, **options}) as handle:
        return handle.hold_count
    return 0


async def enter_async() -> int:
    with contextlib.suppress(pawl.LockBusy):
        async with locks.lock("k", wait=0) as handle:
            return handle.hold_count
    return 0


async def until(event: threading.Event) -> None:
    while not event.is_set():
        await asyncio.sleep(0.001)


def for_each_bridge(test: Callable[[Any, Bridge], Awaitable[None]]) -> Callable[[Any], None]:
    async def run_test(self: unittest.TestCase, bridge: Bridge) -> None:
        await test(self, bridge)

    def run(self: unittest.TestCase) -> None:
        for name, bridge in BRIDGES.items():
            with self.subTest(name):
                asyncio.run(run_test(self, bridge))
                self.assertIsNone(locks.inspect("k"))

    return run


class Work:
    """A locked function that stays inside the lock until it is told to leave."""

    def __init__(self) -> None:
        self.entered, self.may_leave = threading.Event(), threading.Event()
        self.inside = self.most_inside = 0

    def __call__(self) -> int:
        with lock as handle:
            self.inside += 1
            self.most_inside = max(self.most_inside, self.inside)
            self.entered.set()
            self.may_leave.wait(HANG_TIMEOUT_S)
            self.inside -= 1
            return handle.hold_count

    async def end_soon(self) -> None:
        await until(self.entered)
        await asyncio.sleep(CHANCE_S)
        self.may_leave.set()


class Awaited(unittest.TestCase):
    @for_each_bridge
    async def test_awaited_call_reenters_without_a_wait(self, bridge: Bridge) -> None:
        async with lock:
            self.assertEqual([await bridge(enter) for _ in range(50)], [2] * 50)
            self.assertEqual(await asyncio.wait_for(bridge(enter), HANG_TIMEOUT_S), 2)
            self.assertEqual(await asyncio.shield(bridge(enter)), 2)
            self.assertEqual(await bridge(lock(enter)), 3)
            if sys.version_info >= (3, 11):
                async with asyncio.TaskGroup() as group:
                    child = group.create_task(asyncio.wait_for(bridge(enter), HANG_TIMEOUT_S))
                self.assertEqual(child.result(), 2)

    @for_each_bridge
    async def test_either_acquire_can_forbid_it(self, bridge: Bridge) -> None:
        async with lock:
            self.assertEqual(await bridge(lambda: enter(reentrant=False)), 0)
        async with locks.lock("k", reentrant=False):
            self.assertEqual(await bridge(enter), 0)
        async with locks.lock("k", limit=1):
            self.assertEqual(await bridge(lambda: enter(limit=1)), 0)

    @for_each_bridge
    async def test_started_call_waits_for_the_release(self, bridge: Bridge) -> None:
        work = Work()
        work.may_leave.set()
        async with lock:
            attempt = asyncio.ensure_future(bridge(enter))
            while not attempt.done():
                await asyncio.sleep(0.001)
            started = asyncio.ensure_future(bridge(work))
            await asyncio.to_thread(threading.Event().wait, CHANCE_S)
            self.assertFalse(work.entered.is_set())
        self.assertEqual((attempt.result(), await started), (0, 1))

    @for_each_bridge
    async def test_started_call_reenters_once_it_is_awaited(self, bridge: Bridge) -> None:
        async with lock:
            started = asyncio.ensure_future(bridge(lambda: enter(wait=HANG_TIMEOUT_S)))
            await asyncio.sleep(CHANCE_S)
            self.assertEqual(await started, 2)

    @for_each_bridge
    async def test_gathered_calls_take_turns(self, bridge: Bridge) -> None:
        work = Work()
        async with lock:
            counts = await asyncio.gather(*(bridge(work) for _ in range(4)), work.end_soon())
        self.assertEqual((counts[:4], work.most_inside), ([2] * 4, 1))

    @for_each_bridge
    async def test_returned_handle_keeps_its_turn(self, bridge: Bridge) -> None:
        async with lock:
            handle = await bridge(lock.acquire)
            self.assertEqual((await bridge(enter), enter()), (0, 3))
            handle.release()
            self.assertEqual(await bridge(enter), 2)

    @for_each_bridge
    async def test_gathered_readers_overlap(self, bridge: Bridge) -> None:
        reader, both = locks.lock("k", shared=True), threading.Barrier(2)
        read = reader(lambda: both.wait(HANG_TIMEOUT_S))
        async with reader:
            self.assertCountEqual(
                await asyncio.gather(bridge(read), asyncio.to_thread(read)), [0, 1]
            )

    @for_each_bridge
    async def test_canceled_holder_resumes_after_the_call_has_left(self, bridge: Bridge) -> None:
        work = Work()

        async def hold() -> int:
            async with lock:
                with contextlib.suppress(asyncio.CancelledError):
                    await bridge(work)
                return work.inside

        holder = asyncio.create_task(hold())
        await until(work.entered)
        holder.cancel()
        await work.end_soon()
        self.assertEqual(await holder, 0)

    @for_each_bridge
    async def test_holder_does_not_work_beside_a_call_that_it_gave_up(self, bridge: Bridge) -> None:
        work = Work()
        timeout = asyncio.create_task(until(work.entered))
        end = asyncio.create_task(work.end_soon())
        async with lock:
            call = asyncio.ensure_future(bridge(work))
            await asyncio.wait([call, timeout], return_when=asyncio.FIRST_COMPLETED)
            self.assertEqual(work.inside, 0)
        await asyncio.gather(call, end)

    async def _give_up_before_the_acquire(self, bridge: Bridge) -> int:
        began, may_enter, counts = threading.Event(), threading.Event(), []

        def late() -> None:
            began.set()
            may_enter.wait(HANG_TIMEOUT_S)
            counts.append(enter())

        call = asyncio.ensure_future(bridge(late))
        await asyncio.wait([call, asyncio.create_task(until(began))], return_when="FIRST_COMPLETED")
        call.cancel()
        may_enter.set()
        while not counts:
            await asyncio.sleep(0.001)
        return counts[0]

    @for_each_bridge
    async def test_call_that_is_no_longer_awaited_does_not_reenter(self, bridge: Bridge) -> None:
        async with lock:
            self.assertEqual(await self._give_up_before_the_acquire(bridge), 0)

    def test_loss_resumes_the_holder_of_a_hung_call(self) -> None:
        work = Work()

        async def hold() -> None:
            with self.assertRaises(pawl.LockLost):
                async with lock:
                    await asyncio.to_thread(work)
            self.assertEqual(work.inside, 1)
            work.may_leave.set()

        async def main() -> None:
            holder = asyncio.create_task(hold())
            await until(work.entered)
            locks.force_release("k", now=True)
            await holder

        asyncio.run(main())

    @for_each_bridge
    async def test_call_gets_no_new_grant_after_a_loss(self, bridge: Bridge) -> None:
        counts = []
        with self.assertRaises(pawl.LockLost):
            async with locks.lock("k", cancel_on_loss=False):
                locks.force_release("k", now=True)
                counts.append(await bridge(enter))
        self.assertEqual(counts, [])

    @for_each_bridge
    async def test_nested_bridges_reenter(self, bridge: Bridge) -> None:
        async def innermost() -> tuple[int, int]:
            return await enter_async(), min([await asyncio.to_thread(enter) for _ in range(20)])

        async with lock:
            self.assertEqual(await bridge(lambda: async_to_sync(innermost)()), (2, 2))
            self.assertEqual(await bridge(lock(lambda: async_to_sync(innermost)())), (3, 3))

    def test_async_to_sync_reenters_but_its_child_task_does_not(self) -> None:
        async def main() -> list[int]:
            counts = [await enter_async(), enter(), await asyncio.create_task(enter_async())]
            counts += [await bridge(enter) for bridge in BRIDGES.values()]
            async with lock:
                return counts + [await bridge(enter) for bridge in BRIDGES.values()]

        with lock:
            self.assertEqual(async_to_sync(main)(), [2, 2, 0, 2, 2, 2, 2, 3, 3, 3, 3])

    def test_holders_own_thread_takes_turns_with_other_threads(self) -> None:
        async def main(work: Work, first: Bridge, second: Bridge) -> None:
            async def follow() -> None:
                await until(work.entered)
                await second(work)

            await asyncio.gather(first(work), follow(), work.end_soon())

        own, other = BRIDGES["sync_to_async"], BRIDGES["to_thread"]
        for order in ((own, other), (other, own)):
            with lock:
                async_to_sync(main)(work := Work(), *order)
            self.assertEqual(work.most_inside, 1)


# After a failure, the lock can stay held, and each later test would wait for it.
unittest.main(failfast=True)
