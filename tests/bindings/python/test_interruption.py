"""Loss, the maximum hold time, cancellation, signals, shutdown and fork."""

import asyncio
import contextlib
import contextvars
import gc
import importlib
import itertools
import logging
import queue
import signal
import subprocess
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest
from python_binding import PACKAGE, is_free, pawl, run_python, start_python, with_client

from cases import await_true
from pawl_cli import pawl as command
from redis_format import n_waiters
from stores.redis import RedisServer

ENDS = pytest.mark.parametrize("reason", ["taken", "max_hold"])


def ending_lock(client, reason, **options):
    return client.lock("k", lease=2, max_hold=2 if reason == "max_hold" else 60, **options)


# ---- Loss ----


@ENDS
def test_synchronous_work_is_notified_once_and_raises_at_its_end(client, redis, reason):
    losses = queue.Queue()

    @ending_lock(client, reason, on_lost=losses.put)
    def work():
        if reason == "taken":
            redis("DEL", "k")
        assert losses.get(timeout=20).reason == reason
        with pytest.raises(pawl.LockLost):
            pawl.current_handle().check()

    with pytest.raises(pawl.LockLost) as lost:
        work()
    assert (lost.value.reason, lost.value.names) == (reason, ("k",))
    assert losses.empty() and is_free(client, "k")


def test_loss_does_not_replace_the_exception_of_the_work(client):
    with pytest.raises(KeyError), client.lock("k"):
        client.force_release("k")
        raise KeyError


@ENDS
@pytest.mark.parametrize("depth", [1, 3])
def test_async_work_is_canceled_and_then_raises(client, redis, reason, depth):
    @ending_lock(client, reason)
    async def work(depth):
        if depth > 1:
            await work(depth - 1)
        elif reason == "taken":
            redis("DEL", "k")
        await asyncio.Event().wait()

    async def main():
        with pytest.raises(pawl.LockLost) as lost:
            await work(depth)
        assert lost.value.reason == reason
        await asyncio.sleep(0.01)  # the task is usable again
        if sys.version_info >= (3, 11):
            assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


@pytest.mark.parametrize("cancel_on_loss", [True, False])
def test_async_work_that_continues_after_a_loss_still_raises(client, cancel_on_loss):
    canceled = []

    async def main():
        async with client.lock("k", cancel_on_loss=cancel_on_loss):
            client.force_release("k")
            try:
                await asyncio.sleep(0.01)
            except asyncio.CancelledError:
                canceled.append(True)

    with pytest.raises(pawl.LockLost):
        asyncio.run(main())
    assert bool(canceled) == cancel_on_loss


@pytest.mark.skipif(sys.version_info < (3, 11), reason="Python 3.10 does not count cancellations")
def test_loss_does_not_swallow_another_cancellation(client):
    async def main():
        async with client.lock("k"):
            client.force_release("k")
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())


def test_loss_cancels_nothing_after_the_block(client):
    async def main():
        with pytest.raises(pawl.LockLost):
            async with client.lock("k"):
                client.force_release("k")
        await asyncio.sleep(0.01)

    asyncio.run(main())


def test_handle_that_is_lost_before_its_block_is_canceled(client):
    async def main():
        handle = await client.lock("k").acquire_async()
        client.force_release("k")
        async with handle:
            await asyncio.Event().wait()

    with pytest.raises(pawl.LockLost):
        asyncio.run(main())


def test_on_lost_does_not_pass_blocked_signals_to_its_subprocesses(client):
    masks = queue.Queue()
    client.lock(
        "k",
        lease=1,
        renew=False,
        on_lost=lambda _: masks.put(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
    ).acquire()
    assert signal.SIGTERM not in masks.get(timeout=20)


@pytest.mark.parametrize("blocker", ["on_lost", "log handler"])
def test_blocked_callback_does_not_delay_on_lost(client, redis, monkeypatch, blocker):
    blocked, unblock, losses = threading.Event(), threading.Event(), queue.Queue()

    def block(_):
        blocked.set()
        unblock.wait()

    if blocker == "log handler":
        monkeypatch.setattr(logging.getLogger("pawl"), "handle", block)
    client.lock("slow", lease=2, on_lost=block if blocker == "on_lost" else None).acquire()
    client.lock("k", lease=2, on_lost=losses.put).acquire()
    try:
        redis("DEL", "slow")
        assert blocked.wait(20)
        redis("DEL", "k")
        assert losses.get(timeout=20).reason == "taken"
    finally:
        unblock.set()


# ---- Cancellation and signals ----


def test_cancellation_at_any_await_leaks_nothing(client):
    async def use(in_body):
        async with client.lock("k", wait=20):
            in_body()

    async def main():
        for step in range(120):
            if step % 3 == 0:  # while leaving
                task = asyncio.create_task(use(lambda: task.cancel()))
            else:
                task = asyncio.create_task(use(lambda: None))
                for _ in range(step):
                    await asyncio.sleep(0)
                if not (task.cancel() and task.cancel()):
                    continue
            with pytest.raises(asyncio.CancelledError) as keeps_frames_alive:
                await task
            await use(lambda: keeps_frames_alive)

    asyncio.run(main())


class Interrupt(BaseException):
    """Stands for the exception of a signal handler."""


@contextlib.contextmanager
def interrupt_at_step(step):
    """Raise Interrupt when the package enters a function or a line for the step-th time."""
    steps = itertools.count()

    def trace(frame, event, _):
        # An exception in a callback of the event loop belongs to the loop, not to the task.
        if not frame.f_code.co_filename.startswith(PACKAGE) or not asyncio.current_task():
            return None
        if event in ("call", "line") and next(steps) == step:
            raise Interrupt
        return trace

    previous = sys.gettrace()
    gc.disable()  # it would run the finalizers of other tests' clients
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(previous)
        gc.enable()
    assert next(steps) <= step, "the exception was swallowed"


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("style", ["with", "with, short wait", "decorator", "async with"])
def test_exception_at_any_line_leaks_nothing(client, style):
    lock = client.lock("k", wait=3 if "short" in style else 20)
    decorated = lock(lambda: None)

    async def use(step):
        with interrupt_at_step(step):
            if style == "decorator":
                decorated()
            elif style == "async with":
                async with lock:
                    pass
            else:
                with lock:
                    pass

    async def main():
        tracebacks = []  # an application may keep them, so the cleanup must not depend on them
        for step in itertools.count():
            try:
                await use(step)
            except Interrupt as error:
                tracebacks.append(error)
            else:
                return step
            with pytest.raises(pawl.UsageError):
                pawl.current_handle()
            client.lock("k", wait=20).acquire().release()

    assert contextvars.Context().run(asyncio.run, main()) > 100  # without blocks of other tests
    gc.collect()  # while the warning is filtered


def test_timer_signal_is_never_swallowed_and_leaks_nothing(redis):
    output = run_python(
        *with_client(
            redis.url,
            """
import random
signal.signal(signal.SIGALRM, signal.default_int_handler)
lock, tracebacks = client.lock("k", wait=20), []
for _ in range(1000):
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 5e-4))
        while True:
            with lock as handle:
                assert handle.hold_count == 1
    except KeyboardInterrupt as error:
        tracebacks.append(error)
    client.lock("k", wait=20, owner=pawl.Owner()).acquire().release()
""",
        )
    )
    assert "Exception ignored" not in output


def test_ctrl_c_ends_a_wait_and_leaves_the_queue(client, redis):
    code = """
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    client.lock("k", wait=None).acquire()
except KeyboardInterrupt:
    sys.exit(int(input()))
"""
    with (
        client.lock("k"),
        start_python(*with_client(redis.url, code), stdin=subprocess.PIPE) as child,
    ):
        await_true(lambda: n_waiters(redis) == 1, "the waiter")
        child.send_signal(signal.SIGINT)
        await_true(lambda: n_waiters(redis) == 0, "an empty queue")
        child.communicate("7\n")
    assert child.returncode == 7


# ---- Shutdown ----


def test_close_ends_pending_waits(client, redis):
    with pawl.Client(redis.url) as other, other.lock("k"), ThreadPoolExecutor() as pool:
        waiting = pool.submit(client.lock("k", wait=None).acquire)
        await_true(lambda: n_waiters(redis) == 1, "the waiter")
        client.close()
        assert isinstance(waiting.exception(20), pawl.UsageError)
    for call in (client.lock("k").acquire, client.stats, lambda: client.inspect("k")):
        with pytest.raises(pawl.UsageError, match="closed"):
            call()


def test_calls_that_end_together_wake_each_event_loop_only_a_few_times(client, redis):
    n_tasks = 100

    async def wait_in_tasks():
        loop = asyncio.get_running_loop()
        with mock.patch.object(
            loop, "call_soon_threadsafe", wraps=loop.call_soon_threadsafe
        ) as wake:
            waits = [client.lock("k", wait=None).acquire_async() for _ in range(n_tasks)]
            return await asyncio.gather(*waits, return_exceptions=True), wake.call_count

    with pawl.Client(redis.url) as other, other.lock("k"), ThreadPoolExecutor() as pool:
        loops = [pool.submit(asyncio.run, wait_in_tasks()) for _ in range(2)]
        await_true(lambda: client.stats().waiting == 2 * n_tasks, "the waiters")
        client.close()
        for errors, n_wakeups in (loop.result(20) for loop in loops):
            assert {type(error) for error in errors} == {pawl.UsageError}
            assert n_wakeups < n_tasks / 2


def test_close_leaves_a_held_lock_to_expire_and_notifies_its_holder(client, redis, caplog):
    losses = queue.Queue()
    lock = client.lock("report", on_lost=losses.put)
    released = lock.acquire()
    released.release()
    with pytest.raises(pawl.LockLost, match="closed"), lock:
        client.close()
        assert losses.get(timeout=20).reason == "closed"
    released.release()
    assert losses.empty() and redis("PTTL", "report") > 0
    assert '"report" is still held at shutdown' in caplog.text


def test_close_cancels_async_work(redis):
    async def work(client, entered):
        async with client.lock("k"):
            entered.set()
            await asyncio.Event().wait()

    async def main():
        entered = asyncio.Event()
        async with pawl.Client(redis.url) as client:
            await client.wait_ready_async(20)
            task = asyncio.create_task(work(client, entered))
            await entered.wait()
        await task

    with pytest.raises(pawl.LockLost, match="closed"):
        asyncio.run(main())


def test_exit_does_not_free_the_lock_of_a_running_daemon_thread(redis):
    output = run_python(
        *with_client(
            redis.url,
            """
import threading
entered = threading.Event()
@client.lock("report", on_lost=lambda _: os._exit(1))
def work():
    entered.set()
    threading.Event().wait()
threading.Thread(target=work, daemon=True).start()
entered.wait()
""",
        )
    )
    assert redis("PTTL", "report") > 0
    assert '"report" is still held at shutdown' in output
    assert "has exited" in command(redis, "show", "report", code=0).out


@pytest.mark.parametrize(
    "register",
    ["atexit.register(finish)", "weakref.finalize(sys, finish)"],
    ids=["hook", "finalizer"],
)
def test_exit_code_that_was_registered_before_the_import_can_use_locks(redis, register):
    program = f"""
import atexit, sys, weakref
def finish():
    handle.release()
    with client.lock("last"):
        print("finished")
{register}
import pawl
client = pawl.Client({redis.url!r}, wait=20)
handle, forgotten = client.lock("k").acquire(), client.lock("forgotten").acquire()
"""
    output = run_python("-c", program)
    assert "finished" in output and '"forgotten" is still held at shutdown' in output
    assert redis("EXISTS", "k", "last") == 0


def test_signal_handler_can_close_the_client_during_a_call(redis):
    redis.kill()
    run_python(
        *with_client(
            redis.url,
            """
signal.signal(signal.SIGALRM, lambda *_: sys.exit(client.close()))
signal.setitimer(signal.ITIMER_REAL, 0.1)
client.wait_ready(60)
""",
        )
    )


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_pending_calls_fail_if_the_dispatch_thread_dies(client, redis, monkeypatch):
    with ThreadPoolExecutor() as pool:
        client.lock("k").acquire()
        waiting = pool.submit(client.lock("k", wait=None).acquire)
        await_true(lambda: n_waiters(redis) == 1, "the waiter")
        monkeypatch.setattr(pawl._native, "client_dispatch", None)
        client._connector.connection()._wake()  # ends the running dispatch call
        assert isinstance(waiting.exception(20), pawl.UsageError)


def test_unreferenced_handle_lives_until_it_is_released_or_lost(client, redis):
    with contextlib.suppress(ImportError):
        importlib.import_module("sqlalchemy")  # pawl then also records what runs under each lock
    released = weakref.ref(client.lock("a").try_acquire())
    lost = weakref.ref(asyncio.run(client.lock("b", lease=2).acquire_async()))
    gc.collect()
    assert not is_free(client, "a") and lost().held
    released().release()
    redis("DEL", "b")
    await_true(lambda: not (released() or lost()), "the handles are freed")


def test_temporary_client_lives_as_long_as_its_lock(redis):
    with pawl.Client(redis.url).lock("k") as handle:
        gc.collect()
        assert handle.held
    del handle
    await_true(lambda: redis("CLIENT", "LIST").count(b"\n") == 1, "the client to close")


# ---- Fork ----


def test_forked_child_reconnects_and_neither_inherits_nor_releases_a_lock(redis):
    run_python(
        *with_client(
            redis.url,
            """
with pawl.owner(), client.lock("k") as handle:
    if os.fork() == 0:
        assert not handle.held and client.lock("k").try_acquire() is None
        with client.lock("other", wait=3):
            pass
        sys.exit(0)
    assert os.wait()[1] == 0
    assert client.inspect("k") and not client.inspect("other")
""",
        )
    )


def test_fork_waits_for_a_running_credentials_callback(redis):
    redis("CONFIG", "SET", "requirepass", "secret")
    run_python(
        "-c",
        f"""
import os, sys, threading, time, pawl
cache, entered = threading.Lock(), threading.Event()
def token():
    with cache:
        entered.set()
        time.sleep(0.2)
        return "secret"
client = pawl.Client({redis.url!r}, credentials=token, wait=20)
entered.wait()
if os.fork() == 0:
    client.lock("k").acquire().release()
    sys.exit(0)
assert os.wait()[1] == 0
""",
    )


def test_workers_that_fork_while_a_large_ca_file_loads_can_use_tls():
    with RedisServer("--tls-auth-clients", "no", tls=True) as redis:
        bundle = Path(redis.path("bundle.crt"))
        bundle.write_text(Path(redis.path("ca.crt")).read_text() * 600)
        url = f"rediss://localhost:{redis.tls_port}?ca_file={bundle}&connect_timeout=60s"
        run_python(
            *with_client(
                url,
                """
import time
for _ in range(4):
    time.sleep(0.005)  # spread the forks over the time of the load
    if os.fork() == 0:
        signal.alarm(100)
        with client.lock("k", wait=60):
            pass
        sys.exit(0)
assert [os.wait()[1] for _ in range(4)] == [0] * 4
""",
            )
        )
