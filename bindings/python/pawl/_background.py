"""Lets a background task of Starlette wait for the lock of its own request.

Those tasks run inside the request, and in most versions of FastAPI before a dependency commits. A task
that waited there would time out, and its exception would roll back a request that has already
responded. So once a task waits for that lock, the request goes on without it, commits and releases.
"""

import asyncio
import functools
import sys
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from ._connection import call_in_loop


class BackgroundWork:
    """The background tasks of one request. Create it in the event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_waiting = asyncio.Event()
        self._detached: list[asyncio.Task[None]] = []

    def adopt(self, arguments: Iterable[Any], result: Any) -> None:
        """Find the tasks of an endpoint that has returned. Thread-safe."""
        background, responses = map(
            sys.modules.get, ("starlette.background", "starlette.responses")
        )
        if not background or not responses:
            return
        if isinstance(result, responses.Response) and result.background:
            result.background = background.BackgroundTasks([result.background])
            arguments = [result.background]  # FastAPI then ignores the others
        for argument in arguments:
            if isinstance(argument, background.BackgroundTasks) and argument.tasks:
                argument.tasks = [
                    functools.partial(self._run, background.BackgroundTasks(argument.tasks))
                ]

    def note_wait(self) -> None:
        """An acquire is about to wait for the end of the request. Thread-safe."""
        call_in_loop(self._loop, self._is_waiting.set)

    async def finish(self) -> None:
        """Call it after the release. It raises the exception of a task."""
        await asyncio.gather(*self._detached)

    async def _run(self, tasks: Callable[[], Awaitable[None]]) -> None:
        work, waiting = (
            asyncio.ensure_future(tasks()),
            asyncio.ensure_future(self._is_waiting.wait()),
        )
        try:
            await asyncio.wait([work, waiting], return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            work.cancel()
            raise
        finally:
            waiting.cancel()
        if self._is_waiting.is_set():
            self._detached.append(work)
        else:
            work.result()
