"""Finds out which tasks and threads wait for a call in another thread, and keeps tasks waiting.

No public API tells who awaits a call. So this module finds the call's future on the stack of its
worker thread, and follows the callbacks of that future to the tasks that it will wake. If a library
changes these internals, no waiter is found, and the call waits for the lock like any other thread.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import inspect
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, NamedTuple

from .task import current_task, frames_from

# The modules whose run() method executes a call for a future.
_WORKERS = {
    "concurrent.futures.thread",
    "asgiref.current_thread_executor",
    "anyio._backends._asyncio",
}
# How long a thread waits for an event loop, which may itself be blocked on that thread.
_LOOP_TIMEOUT_S = 1.0
_RESUME_POLL_S = 0.002


class Call(NamedTuple):
    """A call that a thread pool runs, or the task of async_to_sync(), which has no `frame`."""

    future: Any
    frame: FrameType | None = None
    thread: int = 0

    def is_running(self) -> bool:
        # AnyIO's future can be canceled while its call still runs, so ask the thread's stack.
        return self.frame in _stack_of(self.thread) if self.frame else not self.future.done()


class Wait(NamedTuple):
    """A task, and the future on which it is suspended."""

    task: Any
    future: Any


def current_call() -> Call | None:
    """Return the running call, if it is of a kind that another task or thread can wait for."""
    caller = current_task()
    if isinstance(caller, int):
        return _innermost_call(sys._getframe(), caller)
    return Call(caller) if _coroutine_of_async_to_sync(caller) else None


def find_waits(call: Call, waiter: object) -> list[Wait] | None:
    """Return the suspended tasks through which `waiter` waits for the call, or None if it does not.

    `waiter` is a task, or the id of a thread. The tasks may resume until suspend() has succeeded.
    """
    paths: list[tuple[Any, list[Wait]]] = [(call.future, [])]
    seen = set()
    for future, waits in paths:
        if future is waiter:
            return waits
        if future in seen:
            continue
        seen.add(future)
        for callback, _ in _callbacks_of(future):
            if task := _task_woken_by(callback, future):
                paths.append((task, [*waits, Wait(task, future)]))
            else:
                paths += [(other, waits) for other in _futures_completed_by(callback)]
        for thread, frame in _threads_blocked_on(future):
            if thread == waiter:
                return waits
            if outer := _innermost_call(frame, thread):
                paths.append((outer.future, waits))
    return None


def is_awaited_by(waiter: object) -> bool:
    """Return whether a task or thread is waiting for the running call or task."""
    call = current_call() or Call(current_task())
    # A call in a thread pool can start before the waiter has begun to await it.
    if call.frame and find_waits(call, waiter) is None:
        settle(waiter)
    return find_waits(call, waiter) is not None


def tasks_awaiting_caller() -> list[Any]:
    """Return the tasks that are waiting for the running call or task, directly or through others."""
    found = [(current_call() or Call(current_task())).future]
    for future in found:
        for callback, _ in _callbacks_of(future):
            task = _task_woken_by(callback, future)
            waiting = [task] if task else _futures_completed_by(callback)
            found += [each for each in waiting if each not in found]
    return [each for each in found[1:] if hasattr(each, "get_coro")]


def context_of_caller(call: Call) -> contextvars.Context | None:
    """Return the context of the task that has submitted a call, or None if no task is known."""
    if asyncio.isfuture(call.future):  # AnyIO runs the call in a copy of that context
        return contextvars.copy_context()
    callbacks = (each for each, _ in _callbacks_of(call.future))
    futures = (future for each in callbacks for future in _futures_completed_by(each))
    return next((context for future in futures for _, context in _callbacks_of(future)), None)


def task_awaiting(future: asyncio.Future[Any]) -> Any:
    """Return the task that is suspended directly on the future of the running call, if any."""

    def find() -> Any:
        tasks = (_task_woken_by(callback, future) for callback, _ in _callbacks_of(future))
        return next(filter(None, tasks), None)

    if not find():  # the call can start before the task has begun to await it
        _run_on(future.get_loop(), bool)
    return find()


def is_working(waiter: object) -> bool:
    """Return whether a thread that waits in async_to_sync() runs a sync_to_async() call meanwhile."""
    if not isinstance(waiter, int):
        return False
    for frame in _stack_of(waiter):
        if _is_async_to_sync(frame):
            return False
        if future := _future_of_worker(frame):
            return not future.done()
    return True


def loop_of(waiter: object) -> asyncio.AbstractEventLoop | None:
    """Return the event loop of a task, or the one that a thread waits for in async_to_sync()."""
    if asyncio.isfuture(waiter):
        return waiter.get_loop()
    frames = _stack_of(waiter) if isinstance(waiter, int) else ()
    for frame in filter(_is_async_to_sync, frames):
        bridge, executor = frame.f_locals.get("self"), frame.f_locals.get("current_executor")
        loops = getattr(bridge, "loop_thread_executors", {}).copy()
        own = (loop for loop, each in loops.items() if each is executor)
        return next(own, getattr(bridge, "main_event_loop", None))
    return None


def settle(waiter: object) -> None:
    """Let a task that has just submitted a call for `waiter` run until it awaits that call."""
    waiters = [waiter]
    # A thread for which `waiter` waits can run an event loop of its own, in async_to_sync().
    for thread, frame in _calls_of_async_to_sync():
        if (call := _innermost_call(frame, thread)) and find_waits(call, waiter) is not None:
            waiters.append(thread)
    for loop in filter(None, map(loop_of, waiters)):
        _run_on(loop, bool)


def _run_on(loop: asyncio.AbstractEventLoop, function: Callable[[], bool]) -> bool:
    """Call `function` between two steps of the loop's tasks. Return False if the loop is stuck."""
    if loop is asyncio._get_running_loop():
        return function()
    reply: concurrent.futures.Future[bool] = concurrent.futures.Future()
    # RuntimeError: the loop is closed.
    with contextlib.suppress(RuntimeError, concurrent.futures.TimeoutError):
        loop.call_soon_threadsafe(lambda: reply.set_result(function()))
        return reply.result(_LOOP_TIMEOUT_S)
    return False


def suspend(wait: Wait, while_true: Callable[[], bool]) -> bool:
    """Keep a task from resuming, even after a timeout. Return False if it has already been woken."""

    def close_gate() -> bool:
        for callback, context in _callbacks_of(wait.future):
            if _task_woken_by(callback, wait.future) is wait.task:
                gate = callback
                if not isinstance(gate, _Gate):
                    gate = _Gate(callback, context)
                    wait.future.remove_done_callback(callback)
                    wait.future.add_done_callback(gate, context=context)
                gate.conditions = [*(each for each in gate.conditions if each()), while_true]
                return True
        return False

    return _run_on(wait.task.get_loop(), close_gate)


class _Gate:
    """Replaces the callback with which a future wakes a task, and delays that callback."""

    def __init__(self, wake: Any, context: contextvars.Context | None) -> None:
        self.__self__ = wake.__self__
        self.conditions: list[Callable[[], bool]] = []
        self._wake = wake
        self._context = context

    def __call__(self, future: asyncio.Future[Any]) -> None:
        if any(condition() for condition in self.conditions):
            future.get_loop().call_later(_RESUME_POLL_S, self, future)
        else:
            future.add_done_callback(self._wake, context=self._context)


def _callbacks_of(future: Any) -> list[tuple[Any, contextvars.Context | None]]:
    if isinstance(future, concurrent.futures.Future):
        return [(callback, None) for callback in getattr(future, "_done_callbacks", ())]
    return list(getattr(future, "_callbacks", None) or ())


def _task_woken_by(callback: object, future: object) -> Any:
    task = getattr(callback, "__self__", None)
    return task if asyncio.isfuture(task) and getattr(task, "_fut_waiter", None) is future else None


def _futures_completed_by(callback: Any) -> list[Any]:
    """Return the futures behind a callback of gather(), shield(), wait(), a TaskGroup and so on."""
    values: list[object] = []
    if isinstance(callback, functools.partial):
        callback, values = callback.func, list(callback.args)
    if not str(getattr(callback, "__module__", "")).startswith("asyncio."):
        return []
    if inspect.ismethod(callback):
        values += getattr(callback.__self__, "__dict__", {}).copy().values()
    for cell in getattr(callback, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # the variable is not set yet
            values.append(cell.cell_contents)
    # A callback can refer to a task, such as the parent of a TaskGroup, but cannot complete it.
    return [each for each in values if asyncio.isfuture(each) and not hasattr(each, "get_coro")]


def _coroutine_of_async_to_sync(task: Any) -> object:
    """Return the coroutine that async_to_sync() has created, if this task runs one."""
    coroutine = task.get_coro() if hasattr(task, "get_coro") else None
    frame = getattr(coroutine, "cr_frame", None)
    if not frame or frame.f_globals.get("__name__") != "asgiref.sync":
        return None
    if frame.f_code.co_name == "new_loop_wrap":
        return frame.f_locals.get("awaitable")
    return coroutine if frame.f_code.co_name == "main_wrap" else None


def _threads_blocked_on(task: object) -> Iterator[tuple[int, FrameType]]:
    """Yield the thread and the frame of the async_to_sync() call that runs this task, if any."""
    if coroutine := _coroutine_of_async_to_sync(task):
        for thread, frame in _calls_of_async_to_sync():
            if frame.f_locals.get("awaitable") is coroutine:
                yield thread, frame


def _calls_of_async_to_sync() -> Iterator[tuple[int, FrameType]]:
    for thread, innermost in sys._current_frames().items():
        yield from ((thread, each) for each in frames_from(innermost) if _is_async_to_sync(each))


def _is_async_to_sync(frame: FrameType) -> bool:
    code = frame.f_code
    is_in_asgiref = frame.f_globals.get("__name__") == "asgiref.sync"
    return is_in_asgiref and code.co_name == "__call__" and not code.co_flags & inspect.CO_COROUTINE


def _innermost_call(innermost: FrameType, thread: int) -> Call | None:
    for frame in frames_from(innermost):
        if frame.f_back and (future := _future_of_worker(frame.f_back)):
            return Call(future, frame, thread)
    return None


def _future_of_worker(frame: FrameType) -> Any:
    if frame.f_code.co_name != "run" or frame.f_globals.get("__name__") not in _WORKERS:
        return None
    variables = frame.f_locals
    return variables.get("future") or getattr(variables.get("self"), "future", None)


def _stack_of(thread: int) -> Iterator[FrameType]:
    return frames_from(sys._current_frames().get(thread))
