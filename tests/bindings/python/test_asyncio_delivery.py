"""How results reach asyncio tasks: during the call, through the loop's reader, or from a thread."""

import asyncio
import contextlib
import contextvars
import gc
import itertools
import os
import socket
import sys
import threading
import time
import traceback
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from python_binding import PACKAGE, is_free, pawl, run_python, with_client

from cases import HANG_TIMEOUT_S, await_true
from redis_format import n_waiters

# A call gets its result before it returns only after a few quick ones, and not every time.
ROUNDS = 200


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    """Like the default event loop of Windows."""

    def add_reader(self, *_: object) -> None:
        raise NotImplementedError


def new_uvloop() -> Any:
    import uvloop

    return uvloop.new_event_loop()


WATCHING = [asyncio.new_event_loop, pytest.param(new_uvloop, marks=pytest.mark.slow)]
WATCHING_LOOPS = pytest.mark.parametrize("loop", WATCHING, indirect=True)


@pytest.fixture(params=[*WATCHING, LoopWithoutReaders])
def loop(request: Any) -> Iterator[asyncio.AbstractEventLoop]:
    with contextlib.closing(request.param()) as opened:
        yield opened


@pytest.fixture
def nearby() -> Iterator[Any]:
    """A client whose store replies at once, even on a slow machine."""
    with pawl.Client("memory://") as opened:
        yield opened


@pytest.fixture
def other(redis: Any) -> Iterator[Any]:
    with pawl.Client(redis.url) as opened:
        yield opened


async def use(client: Any, name: str = "warm-up", times: int = 3) -> None:
    for _ in range(times):
        async with client.lock(name, wait=HANG_TIMEOUT_S):
            pass


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        await asyncio.sleep(0.005)


async def until_standby(client: Any) -> None:
    """Return once the dispatch thread has left the results to the running loop."""
    connection = client._connector.connection()
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while not isinstance(asyncio.get_running_loop(), LoopWithoutReaders):
        await use(client, times=1)
        connection._wake()
        await asyncio.sleep(0.02)
        if connection._sleeps_until_woken:
            return
        assert time.monotonic() < deadline


async def start_waiting(client: Any, redis: Any) -> asyncio.Task[None]:
    await until_standby(client)
    task = asyncio.create_task(use(client, "k", times=1))
    await until(lambda: n_waiters(redis) == 1)
    return task


def count_event_descriptors() -> int:
    links = []
    for path in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            links.append(os.readlink(path))
    return links.count("anon_inode:[eventfd]")


# ---- A result that arrives during the call ----


def test_busy_task_gets_results_without_waiting(nearby: Any, loop: Any) -> None:
    results_in_time = []

    suspend = pawl._connection.waiters.TaskWaiter.__await__

    def record(waiter: Any) -> Any:
        results_in_time.append(waiter._is_done)
        return suspend(waiter)

    deadline = time.monotonic() + HANG_TIMEOUT_S
    with mock.patch.object(pawl._connection.waiters.TaskWaiter, "__await__", record):
        while results_in_time[-6:] != [True] * 6:
            assert time.monotonic() < deadline
            loop.run_until_complete(use(nearby, times=10))


def test_each_acquire_and_release_lets_other_tasks_run(nearby: Any, loop: Any) -> None:
    async def main() -> None:
        steps: list[str] = []
        for _ in range(ROUNDS):
            loop.call_soon(steps.append, "other")
            async with nearby.lock("k"):
                steps.append("acquired")
                loop.call_soon(steps.append, "other")
            steps.append("released")
        assert steps == ["other", "acquired", "other", "released"] * ROUNDS

    loop.run_until_complete(main())


@pytest.mark.parametrize("name", ["k", ""], ids=["granted", "refused at once"])
def test_busy_task_starves_neither_timers_nor_io(nearby: Any, loop: Any, name: str) -> None:
    async def main() -> None:
        reader, writer = await asyncio.open_connection(sock=near)
        loop.call_later(0.02, far.send, b"x")
        received = asyncio.create_task(reader.read(1))
        deadline = time.monotonic() + HANG_TIMEOUT_S
        while not received.done():
            assert time.monotonic() < deadline
            with contextlib.suppress(pawl.InvalidLockName):
                await use(nearby, name)
        writer.close()
        await writer.wait_closed()

    near, far = socket.socketpair()
    with far:
        loop.run_until_complete(main())


@contextlib.asynccontextmanager
async def canceled_task() -> AsyncIterator[None]:
    task: Any = asyncio.current_task()
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        yield


@contextlib.asynccontextmanager
async def expired_timeout() -> AsyncIterator[None]:
    if sys.version_info < (3, 11):
        pytest.skip("Python 3.10 has no asyncio.timeout()")
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0):
            yield


@contextlib.asynccontextmanager
async def canceled_scope() -> AsyncIterator[None]:
    import anyio

    with anyio.CancelScope() as scope:
        scope.cancel()
        yield


@pytest.mark.parametrize(
    "canceled",
    [canceled_task, expired_timeout, pytest.param(canceled_scope, marks=pytest.mark.slow)],
)
def test_pending_cancellation_stops_each_call_and_leaks_nothing(nearby: Any, canceled: Any) -> None:
    async def main() -> None:
        for _ in range(ROUNDS):
            await use(nearby, "k")
            async with canceled(), nearby.lock("k"):
                pytest.fail("the block has run")
            handle = await nearby.lock("k", wait=HANG_TIMEOUT_S).acquire_async()
            async with canceled():
                await handle.release_async()
                pytest.fail("the release has not raised")
        await use(nearby, "k")

    asyncio.run(main())


@WATCHING_LOOPS
def test_tasks_that_resume_together_send_their_requests_together(
    client: Any, loop: Any, monkeypatch: Any
) -> None:
    real_cork = pawl._native.client_cork
    states: list[int] = []

    def record(pointer: object, corked: int) -> Any:
        states.append(corked)
        return real_cork(pointer, corked)

    async def main() -> None:
        await use(client, times=ROUNDS)
        assert not states, "a lone task has no other request to wait for"
        deadline = time.monotonic() + HANG_TIMEOUT_S
        while not states:
            assert time.monotonic() < deadline
            await asyncio.gather(*(use(client, f"name-{i}") for i in range(32)))

    monkeypatch.setattr(pawl._native, "client_cork", record)
    loop.run_until_complete(main())
    assert states == [1, 0] * (len(states) // 2)


def test_context_and_reentry_stay_with_the_task(nearby: Any) -> None:
    variable: contextvars.ContextVar[int] = contextvars.ContextVar("variable")

    async def main() -> None:
        for number in range(ROUNDS):
            variable.set(number)
            async with nearby.lock("k") as outer:
                async with nearby.lock("k") as inner:
                    assert (inner.hold_count, variable.get()) == (2, number)
                assert pawl.current_handle() is outer
                assert await asyncio.create_task(nearby.lock("k").try_acquire_async()) is None

    asyncio.run(main())


def test_results_of_one_dispatch_keep_their_own_error_details(client: Any, redis: Any) -> None:
    async def fail(name: str, **options: Any) -> str:
        with pytest.raises(pawl.Error) as error:
            await client.lock(name, wait=0, **options).acquire_async()
        return str(error.value)

    async def main() -> None:
        alone = [await fail("busy"), await fail("permits", limit=3)]
        await until_standby(client)
        tasks = [asyncio.create_task(each) for each in (fail("busy"), fail("permits", limit=3))]
        await asyncio.sleep(0)
        is_free(client, "unrelated")  # blocks the loop until the store has replied to both
        assert await asyncio.gather(*tasks) == alone

    with client.lock("busy").acquire(), client.lock("permits", limit=2).acquire():
        asyncio.run(main())


@pytest.mark.parametrize("store", ["memory", "redis"])
def test_timer_signal_in_a_busy_task_is_never_swallowed(redis: Any, store: str) -> None:
    code = """
import asyncio, random, time

def interrupt(_, frame):
    # Raise only under pawl's code in the task. asyncio's own code does not survive an exception.
    if frame.f_globals["__name__"].startswith("pawl") and asyncio.current_task():
        raised.append(True)
        raise KeyboardInterrupt
    signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 1e-4))

async def main():
    lock = client.lock("k", wait=20)
    for _ in range(300):
        try:
            signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 3e-3))
            while not raised:
                async with lock as handle:
                    assert handle.hold_count == 1
            sys.exit("the exception was swallowed")
        except KeyboardInterrupt as error:
            tracebacks.append(error)
        raised.clear()
        client.lock("k", wait=20, owner=pawl.Owner()).acquire().release()

raised, tracebacks = [], []
signal.signal(signal.SIGALRM, interrupt)
asyncio.run(main())
"""
    output = run_python(*with_client(redis.url if store == "redis" else "memory://", code))
    assert "Exception ignored" not in output


# ---- The loop's reader ----


@WATCHING_LOOPS
def test_loop_receives_a_late_result_without_another_thread(
    client: Any, other: Any, redis: Any, loop: Any, monkeypatch: Any
) -> None:
    connection = client._connector.connection()
    is_stopped, may_continue = threading.Event(), threading.Event()

    def stop_the_thread() -> None:
        is_stopped.set()
        may_continue.wait()

    async def main() -> None:
        await until_standby(client)
        monkeypatch.setattr(connection, "_stand_by", stop_the_thread)
        connection._wake()
        await until(is_stopped.is_set)
        with other.lock("k").acquire():
            task = asyncio.create_task(use(client, "k", times=1))
            await until(lambda: n_waiters(redis) == 1)
        await until(task.done)
        task.result()

    try:
        loop.run_until_complete(main())
    finally:
        monkeypatch.undo()
        may_continue.set()


def test_exception_at_any_line_of_the_reader_loses_no_result(client: Any) -> None:
    errors: list[BaseException] = []

    def interrupt_at(step: int) -> Any:
        steps = itertools.count()

        def trace(frame: Any, event: str, _: object) -> Any:
            callers = (each.f_code.co_name for each, _ in traceback.walk_stack(frame))
            if "_dispatch_in_loop" not in callers or PACKAGE not in frame.f_code.co_filename:
                return None
            if event in ("call", "line") and next(steps) == step:
                raise InterruptedError
            return trace

        return trace

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))
        await until_standby(client)
        previous = sys.gettrace()
        for step in range(80):
            sys.settrace(interrupt_at(step))
            try:
                await asyncio.gather(use(client, "a"), use(client, "b"))
            finally:
                sys.settrace(previous)

    gc.collect()  # a later collection could run the finalizers of other tests' clients
    asyncio.run(main())
    assert {type(error) for error in errors} == {InterruptedError}
    assert is_free(client, "a", "b")


def test_loops_and_threads_of_one_client_exclude_each_other(client: Any) -> None:
    holders: list[None] = []

    async def in_task() -> None:
        for _ in range(30):
            async with client.lock("k", wait=HANG_TIMEOUT_S):
                holders.append(None)
                await asyncio.sleep(0)
                assert holders.pop() is None and not holders

    async def in_loop() -> None:
        await asyncio.gather(in_task(), in_task())

    def in_thread() -> None:
        for _ in range(60):
            with client.lock("k", wait=HANG_TIMEOUT_S):
                assert not holders

    with ThreadPoolExecutor(5) as pool:
        loops = [pool.submit(asyncio.run, in_loop()) for _ in range(3)]
        for worker in [*loops, pool.submit(in_thread), pool.submit(in_thread)]:
            worker.result(HANG_TIMEOUT_S)


@WATCHING_LOOPS
def test_blocked_loop_delays_no_other_caller(client: Any, loop: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(pawl._connection.connection, "_STANDBY_S", 10 * HANG_TIMEOUT_S)

    def acquire() -> None:
        client.lock("k", wait=3).acquire().release()  # a short wait goes through the queue

    async def main() -> None:
        for call in (acquire, lambda: asyncio.run(use(client))):
            await until_standby(client)
            pool.submit(call).result(HANG_TIMEOUT_S)
        await until_standby(client)
        acquire()

    with ThreadPoolExecutor() as pool:
        loop.run_until_complete(main())


def test_loss_reaches_a_task_while_the_dispatch_thread_stands_by(client: Any, loop: Any) -> None:
    async def main() -> None:
        await until_standby(client)
        async with client.lock("k", lease=1, renew=False):
            await asyncio.Event().wait()

    with pytest.raises(pawl.LockLost):
        loop.run_until_complete(main())


def test_stopped_loop_gets_its_result_when_it_runs_again(
    client: Any, other: Any, redis: Any, loop: Any
) -> None:
    with other.lock("k").acquire():
        task = loop.run_until_complete(start_waiting(client, redis))
    asyncio.run(use(client))
    loop.run_until_complete(task)
    assert is_free(other, "k")


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_closed_loop_does_not_keep_the_lock_that_it_waited_for(
    client: Any, other: Any, redis: Any, loop: Any
) -> None:
    with other.lock("k").acquire():
        task = weakref.ref(loop.run_until_complete(start_waiting(client, redis)))
        loop.close()
    await_true(lambda: (gc.collect(), task())[1] is None, "the task to be freed")
    other.lock("k", wait=HANG_TIMEOUT_S).acquire().release()


@WATCHING_LOOPS
def test_grant_that_is_canceled_as_its_loop_ends_is_released(
    client: Any, other: Any, redis: Any, loop: Any, monkeypatch: Any
) -> None:
    monkeypatch.setattr(pawl._connection.connection, "_STANDBY_S", 10 * HANG_TIMEOUT_S)
    acquire = client.lock("k", wait=HANG_TIMEOUT_S).acquire_async()

    async def main() -> None:
        await until_standby(client)
        acquire.send(None)

    with other.lock("k").acquire():
        loop.run_until_complete(main())
        await_true(lambda: n_waiters(redis) == 1, "the waiter")
    await_true(lambda: client.stats().held == 1, "the grant")
    acquire.close()
    other.lock("k", wait=HANG_TIMEOUT_S).acquire().release()


def test_close_fails_pending_calls_and_leaves_the_loop_usable(
    other: Any, redis: Any, loop: Any
) -> None:
    async def main() -> None:
        for _ in range(2):  # the second client gets the descriptor numbers of the first
            with other.lock("k").acquire():
                with pawl.Client(redis.url) as client:
                    task = await start_waiting(client, redis)
                    watch = client._connector.connection()._watch
                with pytest.raises(pawl.UsageError, match="closed"):
                    await task
            await until(lambda watch=watch: watch() is None)  # type: ignore[misc]

    loop.run_until_complete(main())


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_ended_loops_leave_no_descriptor_open(client: Any) -> None:
    before = count_event_descriptors()
    for _ in range(20):
        asyncio.run(use(client))
    await_true(lambda: count_event_descriptors() <= before, "the descriptors to close")


def test_reader_does_not_keep_the_context_of_the_first_task(client: Any, loop: Any) -> None:
    variable: contextvars.ContextVar[object] = contextvars.ContextVar("variable")

    async def request() -> Any:
        variable.set(value := threading.Event())
        await use(client)
        return weakref.ref(value)

    value = loop.run_until_complete(request())
    await_true(lambda: (gc.collect(), value())[1] is None, "the context to be freed")


def test_loop_does_not_watch_the_file_store_whose_dispatch_can_block(tmp_path: Path) -> None:
    async def main() -> None:
        with mock.patch.object(asyncio.get_running_loop(), "add_reader") as add_reader:
            await use(client)
        add_reader.assert_not_called()

    with pawl.Client(tmp_path.as_uri()) as client:
        asyncio.run(main())


def test_forked_child_and_its_parent_receive_their_own_results(redis: Any) -> None:
    code = """
import asyncio

async def use(name):
    for _ in range(100):
        async with client.lock(name, wait=20):
            pass

loop = asyncio.new_event_loop()
loop.run_until_complete(use("parent"))
if os.fork() == 0:
    asyncio.run(use("k"))
    os._exit(0)
loop.run_until_complete(use("k"))
assert os.wait()[1] == 0
if os.fork() == 0:  # a daemon goes on with the loop of its parent
    loop.run_until_complete(use("k"))
    os._exit(0)
assert os.wait()[1] == 0
"""
    run_python(*with_client(redis.url, code))


def test_endless_recursion_raises_and_leaks_nothing() -> None:
    code = """
import asyncio

async def recurse():
    async with client.lock("k"):
        pass
    await recurse()

async def main():
    for limit in range(100, 120):
        sys.setrecursionlimit(limit)
        try:
            await recurse()
        except RecursionError:
            client.lock("k", wait=20).acquire().release()

signal.alarm(60)
asyncio.run(main())
"""
    assert "Exception ignored" not in run_python(*with_client("memory://", code))
