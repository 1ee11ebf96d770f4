"""Re-entry under Trio and Twisted: a nested call re-enters, and a child task does not."""

import asyncio

import pytest
from python_binding import pawl

pytestmark = pytest.mark.slow  # needs Trio and Twisted


@pytest.fixture
def can_enter(client):
    def attempt(**options):
        try:
            with client.lock("k", wait=0, **options):
                return True
        except pawl.LockBusy:
            return False

    return attempt


def test_only_the_holding_task_of_trio_reenters(client, can_enter):
    import trio

    results = {}

    async def record(name, **options):
        await trio.lowlevel.checkpoint()
        results[name] = can_enter(**options)

    async def main():
        with client.lock("k") as handle:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(record, "child")
                nursery.start_soon(lambda: record("child with the owner", owner=handle.owner))
                await record("nested")
            results["thread"] = await trio.to_thread.run_sync(can_enter)

    trio.run(main)
    assert results == {
        "nested": True,
        "child with the owner": True,
        "child": False,
        "thread": False,
    }


def run_twisted(start):
    """Return the result of the Deferred of start(pause). pause() returns to the event loop."""
    from twisted.internet import task

    clock, outcome = task.Clock(), []
    start(lambda: task.deferLater(clock, 1, lambda: None)).addBoth(outcome.append)
    clock.pump([1] * 20)
    return outcome[0]


def test_only_the_holding_coroutine_of_twisted_reenters(client, can_enter):
    from twisted.internet.defer import ensureDeferred, gatherResults, succeed

    async def attempt(pause=None):
        if pause:
            await pause()
        return can_enter()

    async def main(pause):
        with client.lock("k"):
            children = [ensureDeferred(attempt()), ensureDeferred(attempt(pause))]
            nested = [await attempt(), await attempt(pause)]
            nested += await gatherResults(succeed(can_enter()) for _ in range(1))
            return nested, await gatherResults(children)

    assert run_twisted(lambda pause: ensureDeferred(main(pause))) == ([True] * 3, [False] * 2)


def test_inline_callbacks_function_is_a_task_of_its_own(client, can_enter):
    from twisted.internet.defer import inlineCallbacks

    @inlineCallbacks
    def child(pause, **options):
        yield pause()
        return can_enter(**options)

    @inlineCallbacks
    def main(pause):
        with client.lock("k") as handle:
            children = (yield child(pause)), (yield child(pause, owner=handle.owner))
            try:
                yield pause().addCallback(lambda _: 1 / 0)
            except ZeroDivisionError:  # Twisted resumes a generator from elsewhere after an error
                return can_enter(), children

    assert run_twisted(main) == (True, (False, True))


def test_twisted_and_asyncio_inside_each_other_keep_their_tasks_apart(client, can_enter):
    from twisted.internet.defer import ensureDeferred

    async def attempt():
        return can_enter()

    async def in_asyncio():
        async with client.lock("k"):
            twisted_child = run_twisted(lambda _: ensureDeferred(attempt()))
            return await attempt(), await asyncio.create_task(attempt()), twisted_child

    async def in_twisted():
        return asyncio.run(in_asyncio())

    assert run_twisted(lambda _: ensureDeferred(in_twisted())) == (True, False, False)
