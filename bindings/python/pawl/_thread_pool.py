"""Keeps waiters from using up AnyIO's thread pool, on which FastAPI runs synchronous code.

A holder needs another thread after its endpoint has returned, to validate the response or to commit.
If waiters blocked all threads, the holder and all other endpoints would wait until they gave up.
So the pool grows by one thread for each waiter, and the number of waiters is limited.
"""

import asyncio
import collections
import contextlib
import threading
from collections.abc import Iterator
from typing import Any

from ._connection import call_in_loop

_WAITERS_MAX = 400
_WAITERS_PER_NAME_MAX = 200  # a crowd on one name leaves room for the others
# A former waiter does its work on the extra thread, although the pool has shrunk again.
_SURPLUS_THREADS_MAX = 40
_GROW_AFTER_S = 0.02  # a free lock needs no extra thread

_mutex = threading.Lock()
_waiters: collections.Counter[str | None] = collections.Counter()  # by name; None counts all


class ThreadPool:
    """The pool of the running event loop. `limiter` is AnyIO's default CapacityLimiter."""

    def __init__(self, limiter: Any) -> None:
        self._loop, self._limiter = asyncio.get_running_loop(), limiter

    @contextlib.contextmanager
    def waiting_for(self, names: tuple[str, ...]) -> Iterator[bool]:
        """Surrounds a blocking acquire. Yields False if the caller may only try."""
        if not type(threading.current_thread()).__module__.startswith("anyio."):
            yield True
            return
        extra = _ExtraThread(self._limiter)
        with _counted(names) as may_wait:
            if may_wait:
                call_in_loop(self._loop, extra.add_later)
            try:
                yield may_wait
            finally:
                call_in_loop(self._loop, extra.remove)


@contextlib.contextmanager
def _counted(names: tuple[str, ...]) -> Iterator[bool]:
    global _waiters
    own = collections.Counter([None, *names])
    with _mutex:
        has_room = _waiters[None] < _WAITERS_MAX and all(
            _waiters[name] < _WAITERS_PER_NAME_MAX for name in names
        )
        _waiters += own
    try:
        yield has_room
    finally:
        with _mutex:
            _waiters -= own


class _ExtraThread:
    """Its methods run in the event loop."""

    def __init__(self, limiter: Any) -> None:
        self._limiter = limiter
        self._timer: asyncio.TimerHandle | None = None
        self._is_added = False

    def add_later(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_GROW_AFTER_S, self._add)

    def remove(self) -> None:
        if self._is_added:
            self._limiter.total_tokens -= 1
        elif self._timer:
            self._timer.cancel()

    def _add(self) -> None:
        if self._limiter.available_tokens <= -_SURPLUS_THREADS_MAX:
            return self.add_later()
        self._limiter.total_tokens += 1
        self._is_added = True
        # AnyIO 3 wakes a task but leaves it in the queue, where it would block all later tasks.
        queue = getattr(self._limiter, "_wait_queue", None)
        while isinstance(queue, dict) and queue and queue[first := next(iter(queue))].is_set():
            del queue[first]
