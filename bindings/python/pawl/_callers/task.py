"""Identifies the running task, thread or greenlet. Only the one that holds a lock re-enters it."""

import asyncio
import contextlib
import inspect
import sys
import threading
import weakref
from collections.abc import Iterator
from types import FrameType

# The modules of Twisted that resume a coroutine or generator as a task of its own.
_TWISTED_RUNNERS = {"twisted.internet.defer", "twisted.internet.task", "twisted.python.failure"}
_RESUMABLE = inspect.CO_COROUTINE | inspect.CO_GENERATOR


def current_task() -> object:
    """The running task of Twisted, asyncio or Trio, or else the id of the thread or greenlet."""
    # Ask Twisted first. It runs the first step of a new coroutine inside the code that starts it,
    # which can be an asyncio task.
    if "twisted.internet.defer" in sys.modules and (frame := _twisted_task()):
        return frame
    # Despite its underscore, asyncio exports this function. If no loop is running, it returns None,
    # which is cheaper than the exception of get_running_loop().
    loop = asyncio._get_running_loop()
    return (loop and asyncio.current_task(loop)) or _trio_task() or threading.get_ident()


def task_key(task: object) -> object:
    """Return a value that identifies a result of current_task(), but does not keep it alive."""
    if isinstance(task, int):
        return task
    return id(task) if isinstance(task, FrameType) else weakref.ref(task)


def frames_from(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame and its callers, innermost first."""
    while frame:
        yield frame
        frame = frame.f_back


def _trio_task() -> object:
    if lowlevel := sys.modules.get("trio.lowlevel"):
        # RuntimeError: this thread runs no Trio task. AttributeError: Trio is still being imported.
        with contextlib.suppress(RuntimeError, AttributeError):
            return lowlevel.current_task()
    return None


def _twisted_task() -> FrameType | None:
    """The frame of the coroutine or generator that Twisted has resumed. It has no task objects."""
    frame = sys._getframe(1)
    while caller := frame.f_back:
        # A generator expression is no task, even in gatherResults(f(x) for x in items).
        if frame.f_code.co_flags & _RESUMABLE and frame.f_code.co_name != "<genexpr>":
            module = str(caller.f_globals.get("__name__"))
            if module in _TWISTED_RUNNERS:
                return frame
            if module.startswith(("asyncio.", "trio.")):  # another event loop runs inside the task
                return None
        frame = caller
    return None
