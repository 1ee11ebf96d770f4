"""How threads and asyncio tasks wait for the result of an asynchronous libpawl call."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Generator, Iterable
from typing import Any, ClassVar

# Blocking waits wake up this often to let Python handle signals. On Windows, Ctrl-C does not
# interrupt a wait.
SIGNAL_CHECK_S = 0.2
# How long a task whose results arrive at once may keep its loop from polling for I/O and timers.
_TURN_S = 0.001


class ThreadWaiter:
    """Lets a thread or greenlet wait until an asynchronous libpawl call has completed.

    threading.Event is not used, because an exception from a signal handler could leave its internal
    lock locked.
    """

    loop = None

    def __init__(self, run_or_defer: Callable[[Callable[[], object]], None]) -> None:
        self._run_or_defer = run_or_defer
        # wait() polls this flag, so it returns even if a signal kills the greenlet that should
        # release _pending.
        self._is_done = False
        self._pending = threading.Lock()
        self._pending.acquire()

    def wake(self) -> None:
        self._is_done = True
        self._run_or_defer(self._release)

    def _release(self) -> None:
        with contextlib.suppress(RuntimeError):  # the waiter has been woken before
            self._pending.release()

    def wait(self) -> None:
        while not self._is_done:
            self._pending.acquire(timeout=SIGNAL_CHECK_S)


class TaskWaiter:
    """Lets an asyncio task await an asynchronous libpawl call. Only its loop's thread may use it."""

    _is_done = False
    _future: asyncio.Future[None] | None = None
    _turn: ClassVar[tuple[int, float]] = (0, 0)  # the id of a loop, and when it must run again

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()

    def wake(self) -> None:
        self._is_done = True
        if self._future and not self._future.done():
            self._future.set_result(None)

    def as_future(self) -> asyncio.Future[None]:
        self._future = self.loop.create_future()
        if self._is_done:
            self._future.set_result(None)
        return self._future

    def __await__(self) -> Generator[Any, None, None]:
        if not self._is_done:
            yield from self.as_future()
        elif self._must_suspend():
            yield
            TaskWaiter._turn = id(self.loop), time.monotonic() + _TURN_S

    def _must_suspend(self) -> bool:
        """Return whether the task must let its loop run, although its result has arrived.

        A nearby store can reply before the call has returned. A task that never waited would starve
        the other tasks, and would not receive a pending cancellation. The two private attributes
        only save needless iterations of the loop: without them, the task always suspends.
        """
        loop_id, ends_at = self._turn
        return bool(
            getattr(self.loop, "_ready", True)
            or getattr(asyncio.current_task(self.loop), "_must_cancel", True)
            or loop_id != id(self.loop)
            or time.monotonic() > ends_at
        )


Waiter = ThreadWaiter | TaskWaiter


def wake_all(waiters: Iterable[Waiter], own_loop: asyncio.AbstractEventLoop | None) -> None:
    """Wake each event loop only once, because a wakeup costs more than the rest of a completion.

    `own_loop` is the loop that is calling, which needs no wakeup. Waking a waiter again is safe.
    """
    by_loop: dict[asyncio.AbstractEventLoop, list[Waiter]] = {}
    for waiter in waiters:
        if waiter.loop is None or waiter.loop is own_loop:
            waiter.wake()
        else:
            by_loop.setdefault(waiter.loop, []).append(waiter)
    for loop, its_waiters in by_loop.items():
        call_in_loop(loop, wake_all, its_waiters, loop)


def call_in_loop(
    loop: asyncio.AbstractEventLoop, function: Callable[..., object], *arguments: object
) -> None:
    try:
        loop.call_soon_threadsafe(function, *arguments)
    except RuntimeError:  # the loop is closed
        return
