"""Lets an asyncio event loop receive a client's results itself, without the dispatch thread."""

from __future__ import annotations

import asyncio
import contextvars
import os
from collections.abc import Callable

from .. import _native as native


class _Descriptor(int):
    __del__ = native.finalizer(os.close)


class LoopWatch:
    """A reader of an event loop for the client's completion descriptor.

    Only the loop keeps this object alive, so closing the loop frees it. It watches a duplicate of
    the descriptor. Another thread can close the client at any time, and the loop would confuse the
    original with the next file that gets the same number.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, fd: int, on_ready: Callable[[LoopWatch], None]
    ) -> None:
        self.loop = loop
        self._fd = _Descriptor(os.dup(fd))
        # In the caller's context, the reader would keep that task's context variables alive.
        contextvars.Context().run(loop.add_reader, self._fd, on_ready, self)

    def stop(self) -> None:
        """Remove the reader. Only the loop's own thread may call this."""
        self.loop.remove_reader(self._fd)
