"""Who re-enters a lock, and which hold a block releases."""

import asyncio
import contextlib
import contextvars
import copy
import functools
import gc
import multiprocessing
import pickle
import queue
import sys
import threading
import weakref
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from unittest import mock

import pytest
from python_binding import ENVIRONMENT, is_free, pawl, run_python, with_client

from cases import await_true


def count_grants(lock, tries=4):
    handles = [lock.try_acquire() for _ in range(tries)]
    for handle in filter(None, handles):
        handle.release()
    return tries - handles.count(None)


def test_block_lends_its_owner_only_for_its_own_names(client):
    with client.lock("leader"):
        assert count_grants(client.lock("leader")) == 4
        assert count_grants(client.lock("job")) == 1
        assert count_grants(client.lock("leader", "job")) == 0
        client.lock("job").acquire()
        with pytest.raises(pawl.LockBusy), client.lock("job", wait=0):
            pass


def test_block_does_not_lend_its_owner_to_another_client(client):
    with pawl.Client("memory://other") as other, client.lock("k"):
        assert count_grants(other.lock("k")) == 1


def test_released_block_no_longer_lends_its_owner(client):
    with client.lock("k") as handle:
        handle.release()
        assert count_grants(client.lock("k")) == 1


def test_handle_lends_its_owner_only_as_a_block(client):
    handle = client.lock("k").acquire()
    assert count_grants(client.lock("k")) == 0
    with handle:
        assert count_grants(client.lock("k")) == 4
    with pytest.raises(pawl.LockLost), handle:
        pass
    assert is_free(client, "k")


def test_multi_key_blocks_reenter_the_names_that_are_held(client):
    with client.lock("a"), client.lock("a", "b", wait=0), client.lock("b", wait=0) as inner:
        assert inner.hold_count == 2
    with client.lock("a"), client.lock("b"), client.lock("a", "b", wait=0) as both:
        assert both.hold_count == 2
    with pawl.owner(), client.lock("a"), client.lock("b"), client.lock("a", "b", wait=0):
        pass


def test_each_acquire_of_a_semaphore_takes_a_permit(client):
    permits = client.lock("s", limit=3)
    with permits:
        assert count_grants(permits) == 2
    with pawl.owner("request"), permits as handle:
        assert count_grants(permits) == 2
        assert handle.owner.label == "request"
        assert count_grants(client.lock("s", limit=3, owner=handle.owner)) == 4


def test_thread_with_a_copy_of_the_context_does_not_reenter(client):
    with client.lock("k"), ThreadPoolExecutor() as pool:
        error = pool.submit(
            contextvars.copy_context().run, client.lock("k", wait=0).acquire
        ).exception()
    assert isinstance(error, pawl.LockBusy) and "owner=handle.owner" in str(error)


def test_child_tasks_reenter_only_inside_an_owner_scope(client):
    async def can_enter():
        with contextlib.suppress(pawl.LockBusy):
            async with client.lock("k", wait=0):
                return True
        return False

    async def main():
        async with client.lock("k"):
            assert await can_enter()
            assert await asyncio.gather(can_enter(), can_enter()) == [False, False]
        with pawl.owner("request-1"):
            held = await client.lock("k").acquire_async()
            assert await asyncio.gather(can_enter(), can_enter()) == [True, True]
            outlives_scope = asyncio.create_task(can_enter())
        assert not await outlives_scope
        assert held.owner.label == "request-1"

    asyncio.run(main())


@pytest.mark.parametrize("noticed", [True, False])
def test_nested_acquire_after_a_loss_gets_no_new_grant(client, redis, noticed):
    with pytest.raises(pawl.LockLost), client.lock("k") as outer:
        if noticed:
            client.force_release("k", now=True)
        else:
            redis("DEL", "k")
        for owner in (None, outer.owner):
            with pytest.raises(pawl.LockLost):
                client.lock("k", owner=owner, renew=False).acquire()
    await_true(lambda: is_free(client, "k"), "the release")


def test_thread_that_outlives_its_block_keeps_that_handle(client):
    with client.lock("leader") as leader:
        with client.lock("job") as job:
            context = contextvars.copy_context()
        with ThreadPoolExecutor() as pool:
            assert pool.submit(context.run, pawl.current_handle).result() is job
            assert (
                pool.submit(contextvars.copy_context().run, pawl.current_handle).result() is leader
            )


def test_handle_serves_one_block(client):
    with client.lock("k").acquire() as handle:
        with pytest.raises(pawl.UsageError, match="only one block"), handle:
            pass
        assert handle.held
    with contextlib.ExitStack() as stack:
        stack.push(client.lock("k").acquire())
    assert is_free(client, "k")


def test_collected_generator_holds_its_lock_until_its_block_ends(client):
    held_in_cleanup = []

    def stream(cycle):
        with client.lock("k") as handle:
            try:
                yield
            finally:
                held_in_cleanup.append(handle.held)

    cycle = []
    cycle.append(stream(cycle))
    next(cycle[0])
    del cycle
    gc.collect()
    assert held_in_cleanup == [True]
    await_true(lambda: is_free(client, "k"), "the release")


def sell(client, wrap=lambda lock: lock):
    with wrap(client.lock("k", wait=0)):
        yield


@contextlib.contextmanager
def passing_on(lock):
    with lock:
        yield


@pytest.mark.parametrize("wrap", [lambda lock: lock, passing_on], ids=["plain", "contextmanager"])
def test_two_suspended_generators_exclude_each_other(client, wrap):
    first, second = sell(client, wrap), sell(client, wrap)
    next(first)
    with pytest.raises(pawl.LockBusy, match="A suspended generator holds it"):
        next(second)
    first.close()


def test_two_suspended_async_generators_exclude_each_other(client):
    async def stream():
        async with client.lock("k", wait=0):
            yield

    async def main():
        async with contextlib.aclosing(stream()) as first:
            await anext(first)
            with pytest.raises(pawl.LockBusy, match="A suspended generator holds it"):
                await anext(stream())

    asyncio.run(main())


def test_code_that_cannot_take_turns_with_a_generator_reenters_its_lock(client):
    def recurse(depth):
        with client.lock("k", wait=0) as handle:
            yield from recurse(depth - 1) if depth else [handle.hold_count]

    def consume():
        for _ in sell(client):
            with client.lock("k", wait=0) as handle:
                count = handle.hold_count
            yield count

    assert list(recurse(2)) == [3]
    assert list(consume()) == [2]
    for _ in sell(client):
        with passing_on(client.lock("k", wait=0)), client.lock("k", wait=0) as handle:
            assert handle.hold_count == 3
    with passing_on(client.lock("k")):
        assert list(sell(client)) == [None]


@pytest.fixture
def locked_client(client):
    with client.lock("k"):
        yield client


def test_generator_reenters_the_lock_of_a_fixture(locked_client):
    assert list(sell(locked_client)) == [None]


# ---- Deep re-entry ----


def count_python_calls(function):
    calls = []
    sys.setprofile(lambda *_: calls.append(None))
    try:
        function()
    finally:
        sys.setprofile(None)
    return len(calls)


NESTINGS = {
    "one name": lambda client, level: client.lock("k"),
    "two names in turn": lambda client, level: client.lock("ab"[level % 2]),
    "multi-key": lambda client, level: client.lock(*"ab"[: 2 - level % 2]),
    "readers under a writer": lambda client, level: client.lock("k", shared=level > 0),
    "handles": lambda client, level: client.lock("k").acquire(),
}


@pytest.mark.parametrize("nesting", NESTINGS)
def test_work_of_a_reentry_does_not_grow_with_its_depth(client, nesting):
    with contextlib.ExitStack() as stack:

        def enter(level):
            stack.enter_context(NESTINGS[nesting](client, level))

        calls = [count_python_calls(lambda: enter(level)) for level in range(100)]
    assert calls[-1] < 2 * calls[9]


def test_deep_reentry_notices_that_an_outer_block_has_lost_another_name(client):
    with pytest.raises(pawl.LockLost), client.lock("a"), client.lock("a", "b"):
        with client.lock("a"), client.lock("a"), client.lock("a") as innermost:
            client.force_release("b")
            assert innermost.held
            with pytest.raises(pawl.LockLost) as lost:
                client.lock("a").acquire()
    assert lost.value.names == ("a", "b")


@pytest.mark.parametrize("held", range(5))
def test_deep_reentry_finds_the_only_block_that_still_holds_the_lock(client, held):
    with contextlib.ExitStack() as stack:
        handles = [stack.enter_context(client.lock("k")) for _ in range(5)]
        for handle in handles[:held] + handles[held + 1 :]:
            handle.release()
        with client.lock("k", wait=0) as inner:
            assert inner.token == handles[held].token


def test_deep_reentry_finds_a_reader_behind_the_readers_of_another_owner(client):
    reader = functools.partial(client.lock, "k", shared=True)
    with reader(reentrant=False), reader() as first, reader() as repeated:
        with reader(reentrant=False), reader(reentrant=False):
            repeated.release()
            with reader() as inner:
                assert inner.owner == first.owner


# ---- The options reentrant and label ----


@pytest.mark.parametrize("scope", [contextlib.nullcontext, pawl.owner])
@pytest.mark.parametrize("outer, inner", [(False, True), (True, False), (False, False)])
def test_either_acquire_can_forbid_reentry(client, scope, outer, inner):
    with scope(), client.lock("k", reentrant=outer) as handle:
        with pytest.raises(pawl.LockBusy, match="reentrant=False"):
            client.lock("k", wait=0, reentrant=inner).acquire()
        assert count_grants(client.lock("k", owner=handle.owner)) == 4


def test_lock_that_is_not_reentrant_shares_no_owner(client):
    with pawl.owner():
        assert count_grants(client.lock("k", reentrant=False)) == 1
    with pytest.raises(pawl.UsageError, match="reentrant=False"):
        client.lock("k", reentrant=False, owner=pawl.Owner())


def test_owner_of_a_lost_lock_that_is_not_reentrant_gets_no_new_grant(client):
    with pytest.raises(pawl.LockLost), client.lock("k", reentrant=False) as outer:
        client.force_release("k", now=True)
        with pytest.raises(pawl.LockLost):
            client.lock("k", owner=outer.owner, renew=False).acquire()


def test_busy_error_does_not_blame_a_block_that_has_lost_the_lock(client, redis):
    with pytest.raises(pawl.LockLost), client.lock("k", reentrant=False):
        client.force_release("k", now=True)
        redis("SET", "k", "another holder")
        with pytest.raises(pawl.LockBusy) as busy:
            client.lock("k", wait=0).acquire()
    assert "enclosing block" not in str(busy.value)


@pytest.mark.parametrize("options", [{}, {"reentrant": False}, {"limit": 1}])
def test_label_is_shown_and_shares_no_owner(client, options):
    lock = client.lock("k", label="订单", **options)
    assert count_grants(lock) == 1
    assert lock(lambda: pawl.current_handle().owner.label)() == "订单"
    lock.acquire_detached()
    assert client.inspect("k").holders[0].owner.endswith(":订单")


def test_label_does_not_replace_an_existing_owner(client):
    with client.lock("k", label="outer"), client.lock("k", label="inner", wait=0) as handle:
        assert handle.owner.label == "outer"
    with pawl.owner("request"):
        with client.lock("k", label="job") as handle:
            assert handle.owner.label == "request"
        with client.lock("s", label="job", limit=2) as permit:
            assert permit.owner.label == "job"


@pytest.mark.parametrize("label", ["x" * 97, "two\nlines", "a\0b"])
def test_invalid_label_is_refused_before_any_acquire(client, label):
    with pytest.raises(pawl.UsageError, match="label"):
        client.lock("k", label=label)


def test_decorator_refuses_an_owner(client):
    with pytest.raises(pawl.UsageError, match="share one owner"):
        client.lock("k", owner=pawl.Owner())(lambda: None)


# ---- A Lock with an owner ----


@pytest.mark.parametrize("options", [{}, {"limit": 2}])
@pytest.mark.parametrize("method", ["acquire", "try_acquire", "acquire_detached", "__enter__"])
def test_lock_with_an_owner_refuses_a_second_thread(client, options, method):
    lock = client.lock("k", owner=pawl.Owner(), **options)
    with ThreadPoolExecutor(1) as pool:
        with lock, lock:
            with pytest.raises(pawl.UsageError, match="would let both in"):
                pool.submit(getattr(lock, method)).result()
        assert pool.submit(count_grants, lock).result() == 4


def test_lock_with_an_owner_refuses_a_second_task(client):
    lock = client.lock("k", owner=pawl.Owner())

    async def enter():
        async with lock:
            await asyncio.sleep(0)

    async def main():
        first, second = await asyncio.gather(enter(), enter(), return_exceptions=True)
        assert first is None and isinstance(second, pawl.UsageError)
        await enter()

    asyncio.run(main())


def test_lock_with_an_owner_stays_in_use_after_its_thread_has_ended(client):
    lock, outcomes = client.lock("k", owner=pawl.Owner()), []
    for _ in range(3):  # each thread can get the id of the previous one
        with ThreadPoolExecutor(1) as pool:
            outcomes.append(pool.submit(lock.acquire))
    assert [bool(outcome.exception()) for outcome in outcomes] == [False, True, True]


def test_failed_acquire_does_not_keep_a_lock_with_an_owner_in_use(client):
    lock = client.lock("k", owner=pawl.Owner(), wait=0)
    with client.lock("k"), pytest.raises(pawl.LockBusy) as _kept_with_its_handle:
        lock.acquire()
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(count_grants, lock).result() == 4


def test_readers_may_share_a_lock_with_an_owner(client):
    lock = client.lock("k", owner=pawl.Owner(), shared=True)
    with lock, ThreadPoolExecutor(1) as pool:
        assert pool.submit(count_grants, lock).result() == 4


def test_lock_with_an_owner_refuses_a_forked_child(redis):
    code = """
lock = client.lock("k", owner=pawl.Owner())
with lock as handle:
    owner = handle.owner
    if os.fork() == 0:
        try:
            lock.acquire()
        except pawl.UsageError as error:
            print(error)
        with client.lock("k", owner=owner, wait=0):
            print("shared on purpose", flush=True)
        os._exit(0)
    os.wait()"""
    output = run_python(*with_client(redis.url, code))
    assert "would let both in" in output and "shared on purpose" in output


# ---- Chains of overlapping blocks ----

ROUNDS = 50


def chain_of_tasks(client, on_round):
    async def step(number, tasks):
        async with client.lock("k") as handle:
            if on_round(number, handle):
                tasks.append(asyncio.create_task(step(number + 1, tasks)))

    async def main():
        tasks = []
        await step(0, tasks)
        while tasks:
            await tasks.pop(0)

    asyncio.run(main())


def chain_of_threads(client, on_round):
    def step(number):
        with client.lock("k") as handle:
            if on_round(number, handle):
                calls.append(pool.submit(contextvars.copy_context().run, step, number + 1))

    calls = []
    with ThreadPoolExecutor(2) as pool:
        step(0)
        while calls:
            calls.pop(0).result()


def chain_of_blocks(client, on_round, name=str):
    previous = contextlib.ExitStack()
    for number in range(ROUNDS + 1):
        with previous:
            previous = contextlib.ExitStack()
            on_round(number, previous.enter_context(client.lock(name(number))))
    previous.close()


def chain_of_reentries(client, on_round):
    chain_of_blocks(client, on_round, name=lambda _: "k")


@pytest.mark.parametrize(
    "chain", [chain_of_tasks, chain_of_threads, chain_of_blocks, chain_of_reentries]
)
def test_chain_of_overlapping_blocks_frees_its_old_handles(client, chain):
    handles, n_alive = weakref.WeakSet(), []

    def on_round(number, handle):
        handles.add(handle._hold)
        if number == ROUNDS:
            gc.collect()
            n_alive.append(len(handles))
        return number < ROUNDS

    chain(client, on_round)
    assert n_alive[0] < 10


def test_work_started_under_a_scoped_lock_stays_background_work_after_an_inner_block(client):
    from pawl._web.request import RequestScope

    view = client.lock("k")
    view._settings = view._settings._replace(guards_endpoint=True)  # as for a Django view
    request = RequestScope(lambda *_: False)
    with request.entered(), ThreadPoolExecutor(1) as pool:
        with view:
            task = contextvars.copy_context()

        def start_background_work():
            with client.lock("other"):
                return contextvars.copy_context()

        background = pool.submit(task.run, start_background_work).result()
        assert pool.submit(background.run, count_grants, client.lock("k")).result() == 0
        assert count_grants(client.lock("k")) == 1
    request.close()


# ---- A shared Lock ----


def hold_in_statement(lock):
    with lock as handle:
        yield handle


def hold_in_exit_stack(lock):
    with contextlib.ExitStack() as stack:
        yield stack.enter_context(lock)


@pytest.mark.parametrize("hold", [hold_in_statement, hold_in_exit_stack])
@pytest.mark.parametrize("on_other_thread", [False, True])
def test_block_releases_its_own_hold_in_any_order(client, hold, on_other_thread):
    lock = client.lock("s", limit=3)
    blocks = [hold(lock) for _ in range(3)]
    handles = [next(block) for block in blocks]
    with ThreadPoolExecutor() as pool:
        for index, still_held in [
            (1, [True, False, True]),
            (0, [False, False, True]),
            (2, [False, False, False]),
        ]:
            if on_other_thread:
                pool.submit(next, blocks[index], None).result()
            else:
                next(blocks[index], None)
            assert [handle.held for handle in handles] == still_held


def test_async_exit_stacks_release_their_own_holds(client):
    async def main():
        lock, stacks = client.lock("s", limit=2), [contextlib.AsyncExitStack() for _ in range(2)]
        handles = [await stack.enter_async_context(lock) for stack in stacks]
        await asyncio.create_task(stacks[0].aclose())
        assert [handle.held for handle in handles] == [False, True]
        await stacks[1].aclose()

    asyncio.run(main())


def test_second_direct_enter_is_refused_before_it_acquires(client):
    lock = client.lock("s", limit=3)
    for _ in range(2):
        handle = lock.__enter__()
        with pytest.raises(pawl.UsageError, match="in use"):
            lock.__enter__()
        with lock:
            assert client.inspect("s").holder_count == 2
        assert handle.held
        lock.__exit__(None, None, None)
        assert client.inspect("s") is None


def enter_inside_try(lock):
    try:
        lock.__enter__()
    finally:
        lock.__exit__(None, None, None)


def push_before_enter(lock):
    with contextlib.ExitStack() as stack:
        stack.push(lock)
        lock.__enter__()


@pytest.mark.parametrize("intrude", [enter_inside_try, push_before_enter])
def test_exit_after_a_refused_enter_does_not_end_the_block_of_another_thread(client, intrude):
    lock = client.lock("k")
    with ThreadPoolExecutor(max_workers=1) as pool:
        handle = lock.__enter__()
        assert isinstance(pool.submit(intrude, lock).exception(), pawl.UsageError)
        assert handle.held
        lock.__exit__(None, None, None)
        pool.submit(intrude, lock).result()  # the refused thread can still end its own blocks
    assert is_free(client, "k")


@contextlib.contextmanager
def worker_of_a_pool():
    with ThreadPoolExecutor(1) as pool:
        yield lambda *call: pool.submit(*call).exception()


@contextlib.contextmanager
def worker_with_its_own_loop():
    calls, errors = queue.Queue(), queue.Queue()

    def work():
        for function, *arguments in iter(calls.get, None):
            try:
                function(*arguments)
                errors.put(None)
            except pawl.UsageError as error:
                errors.put(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield lambda *call: calls.put(call) or errors.get()
    finally:
        calls.put(None)
        thread.join()


@pytest.mark.parametrize("worker", [worker_of_a_pool, worker_with_its_own_loop])
def test_thread_that_was_refused_in_an_earlier_job_can_end_a_later_block(client, worker):
    lock = client.lock("k")
    with worker() as error_of:
        handle = lock.__enter__()
        assert isinstance(error_of(lock.__enter__), pawl.UsageError)
        assert isinstance(error_of(lock.__exit__, None, None, None), pawl.UsageError)
        assert handle.held
        lock.__exit__(None, None, None)
        for _ in range(2):
            lock.__enter__()
            assert error_of(lock.__exit__, None, None, None) is None
            assert is_free(client, "k")


def exit_in_finally(lock, meanwhile):
    try:
        lock.__enter__()
    finally:
        meanwhile()
        lock.__exit__(None, None, None)


def exit_after_ignoring_the_refusal(lock, meanwhile):
    def try_enter():
        with contextlib.suppress(pawl.UsageError):
            lock.__enter__()

    try_enter()
    meanwhile()
    lock.__exit__(None, None, None)


@pytest.mark.parametrize("intrude", [exit_in_finally, exit_after_ignoring_the_refusal])
def test_exit_after_a_refused_enter_does_not_end_a_later_block(client, intrude):
    lock, handles = client.lock("k"), []

    def replace_block():
        lock.__exit__(None, None, None)
        handles.append(lock.__enter__())

    with ThreadPoolExecutor(1) as holder:
        holder.submit(lock.__enter__).result()
        with pytest.raises(pawl.UsageError, match="after a refused __enter__"):
            contextvars.Context().run(intrude, lock, lambda: holder.submit(replace_block).result())
    assert handles[0].held


def test_direct_enter_can_end_on_another_thread(client):
    lock = client.lock("k")
    lock.__enter__()
    with ThreadPoolExecutor() as pool:
        pool.submit(lock.__exit__, None, None, None).result()
    assert is_free(client, "k")


def hold_with_late_lookup(lock):
    """The order of a `with` statement that Nuitka has compiled."""
    handle = lock.__enter__()
    leave = lock.__exit__
    yield handle
    leave(None, None, None)


def hold_with_late_lookup_on_class(lock):
    handle = lock.__enter__()
    leave = type(lock).__exit__
    yield handle
    leave(lock, None, None, None)


def hold_with_push(lock):
    with contextlib.ExitStack() as stack:
        handle = lock.__enter__()
        stack.push(lock)
        yield handle


LATE_LOOKUPS = pytest.mark.parametrize(
    "hold", [hold_with_late_lookup, hold_with_late_lookup_on_class, hold_with_push]
)


@LATE_LOOKUPS
def test_late_lookup_of_exit_releases_its_own_lock(client, hold):
    blocks = [hold(client.lock(name)) for name in "abc"]
    handles = [next(block) for block in blocks]
    for ended, block in enumerate(blocks):
        next(block, None)
        assert [handle.held for handle in handles] == [index > ended for index in range(3)]


@LATE_LOOKUPS
def test_late_lookup_of_exit_refuses_a_second_block(client, hold):
    lock = client.lock("s", limit=2)
    for _ in range(2):
        first = hold(lock)
        next(first)
        with pytest.raises(pawl.UsageError, match="in use"):
            next(hold(lock))
        assert client.inspect("s").holder_count == 1
        next(first, None)
        assert client.inspect("s") is None


def test_wrapper_that_keeps_one_exit_function_refuses_a_second_block(client):
    lock, wrapper = client.lock("s", limit=2), mock.MagicMock()
    wrapper.__enter__.side_effect, wrapper.__exit__.side_effect = lock.__enter__, lock.__exit__
    with wrapper, pytest.raises(pawl.UsageError, match="in use"):
        wrapper.__enter__()
    assert client.inspect("s") is None


def test_pushed_exit_is_not_paired_with_a_later_enter_in_contextlib(client):
    first, second = client.lock("a"), client.lock("b")

    class Wrapper:
        """Like a proxy that is written in C, it calls __enter__ without a stack frame."""

        __enter__ = staticmethod(functools.partial(next, iter(second.__enter__, None)))

        def __exit__(self, *error):
            second.__exit__(*error)

    with contextlib.ExitStack() as outer:
        with contextlib.ExitStack() as inner:
            first.__enter__()
            inner.push(first)
            outer.enter_context(Wrapper())
        assert [info.name for info in client.list_locks()] == ["b"]


def test_async_blocks_release_their_own_holds_if_the_lookup_precedes_the_await(client):
    async def enter(lock):
        """The order of an `async with` statement that Nuitka has compiled."""
        entering = lock.__aenter__()
        return lock.__aexit__, await entering

    async def main():
        lock = client.lock("s", limit=2)
        (leave_first, first), (leave_second, second) = await enter(lock), await enter(lock)
        await leave_first(None, None, None)
        assert (first.held, second.held) == (False, True)
        await leave_second(None, None, None)

    asyncio.run(main())


def test_wrapper_that_yields_before_aenter_does_not_take_the_block_of_another_task(client):
    class Delayed(pawl.Lock):
        async def __aenter__(self):
            await asyncio.sleep(0)
            return await super().__aenter__()

    async def hold(lock, may_leave):
        async with lock as handle:
            await may_leave.wait()
            return handle.held

    async def main():
        lock, may_leave = client.lock("s", limit=2), asyncio.Event()
        lock.__class__ = Delayed
        first = asyncio.create_task(hold(lock, may_leave))
        await asyncio.sleep(0)  # both tasks look up __aexit__ before either one acquires
        with pytest.raises(pawl.UsageError, match="in use"):
            async with lock:
                pass
        may_leave.set()
        assert await first

    asyncio.run(main())
    assert client.inspect("s") is None


def test_caller_without_bytecode_can_look_up_exit(client):
    lock = client.lock("k")
    lock.__enter__()
    compiled = mock.Mock(f_code=mock.Mock(co_code=b""), f_lasti=-1)  # as Nuitka's on Python 3.10
    with mock.patch("pawl._blocks.manager.sys", _getframe=lambda _: compiled):
        leave = lock.__exit__
    leave(None, None, None)
    assert is_free(client, "k")


def test_exit_stack_accepts_locks_that_were_entered_directly(client):
    first, second = client.lock("a"), client.lock("b")
    with contextlib.ExitStack() as stack:
        first.__enter__()
        stack.push(first)
        second.__enter__()
    assert [info.name for info in client.list_locks()] == ["b"]


def test_dropped_exit_stack_keeps_the_lock(client):
    with contextlib.ExitStack() as stack:
        handle = stack.enter_context(client.lock("k"))
        stack.pop_all()
    assert handle.held


def test_dropped_async_exit_stack_keeps_the_lock(client):
    async def main():
        async with contextlib.AsyncExitStack() as stack:
            handle = await stack.enter_async_context(client.lock("k"))
            stack.pop_all()
        assert handle.held

    asyncio.run(main())


def test_exit_function_that_is_dropped_outside_a_statement_keeps_the_lock(client):
    lock = client.lock("k")
    leave = lock.__exit__
    handle = lock.__enter__()
    del leave
    assert handle.held


def test_unused_lookup_of_exit_does_not_disturb_a_direct_enter(client):
    lock = client.lock("k")
    assert hasattr(lock, "__exit__")
    lock.__enter__()
    lock.__exit__(None, None, None)
    assert is_free(client, "k")


def test_late_task_does_not_release_the_next_holder(client, redis):
    lock = client.lock("k")

    async def late(entered, replaced):
        async with lock:
            redis("DEL", "k")
            entered.set()
            await replaced.wait()

    async def main():
        entered, replaced = asyncio.Event(), asyncio.Event()
        task = asyncio.create_task(late(entered, replaced))
        await entered.wait()
        async with lock:
            replaced.set()
            with pytest.raises(pawl.LockLost):
                await task
            assert redis("EXISTS", "k") == 1

    asyncio.run(main())


# ---- Other processes ----


def test_owner_reenters_in_a_spawned_worker(client, redis, monkeypatch):
    monkeypatch.setenv("PAWL_LIBRARY", ENVIRONMENT["PAWL_LIBRARY"])
    code = "__import__('pawl').Client(url).lock('k', owner=owner, wait=20).acquire().token"
    with client.lock("k", owner=pawl.Owner("订单")) as handle:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            token = pool.submit(eval, code, {"url": redis.url, "owner": handle.owner}).result()
        assert token == handle.token
        assert copy.deepcopy(handle.owner) == handle.owner


@pytest.mark.parametrize("duplicate", [pickle.dumps, copy.copy, copy.deepcopy])
def test_objects_with_pointers_cannot_be_pickled_or_copied(client, duplicate):
    with client.lock("k") as handle:
        for value in (client, client.lock("k"), handle):
            with pytest.raises(TypeError, match="cannot pickle"):
                duplicate(value)
