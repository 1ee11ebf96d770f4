"""Identifies the code that uses a SQLAlchemy session, which, unlike Django's, has no fixed thread."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import gc
import inspect
import itertools
import sys
import weakref
from collections.abc import Hashable, Iterator
from types import FrameType, ModuleType, SimpleNamespace
from typing import Any, cast

from ._awaiting import current_call, task_awaiting
from ._task import current_task, task_key

# How many of the application's innermost functions objects_of_caller() searches.
_MAX_FRAMES = 8
_MAX_ATTRIBUTES = 100
_HEAP_TYPE = 1 << 9  # the flag of a class that is defined in Python
_OPAQUE = (type, ModuleType, dict, list, set, tuple)

# Identifies a task, a call in a thread pool, or else a thread. The id of a thread is not enough: a
# pool's thread may run another request while the transaction of its previous call is still open.
Flow = Hashable
_context_id: contextvars.ContextVar[object] = contextvars.ContextVar("context_id", default=None)


def current_flow() -> Flow:
    task = current_task()
    if not isinstance(task, int):
        flow = task_key(task)
    elif call := current_call():
        flow = weakref.ref(call.future)
    else:
        if not _context_id.get():
            _context_id.set(object())
        flow = task, _context_id.get()
    hash(flow)  # a weak reference stays hashable only if it was hashed while its target existed
    return flow


def is_running(flow: Flow) -> bool:
    """Return True for a task or call that has not returned, and False if that is not known."""
    future = flow() if isinstance(flow, weakref.ref) else None
    is_future = isinstance(future, concurrent.futures.Future) or asyncio.isfuture(future)
    return is_future and not cast(Any, future).done()


def request_of(flow: Flow) -> Flow:
    """Return the task that awaits the running flow if that is a call of AnyIO, or else the flow.

    Starlette runs the `def` endpoint and the background tasks of a request as such calls.
    """
    future = flow() if isinstance(flow, weakref.ref) else None
    if not isinstance(future, asyncio.Future) or isinstance(future, asyncio.Task):
        return flow
    task = task_awaiting(future)
    return task_key(task) if task else flow


def is_abandoned(flow: Flow) -> bool:
    """Return whether the flow is a canceled call, whose thread may still be running."""
    future = flow() if isinstance(flow, weakref.ref) else None
    return asyncio.isfuture(future) and future.cancelled()


def has_ended(flow: Flow) -> bool:
    return isinstance(flow, weakref.ref) and flow() is None


def objects_of_caller() -> set[int]:
    """Return the ids of the caller's variables, of their attributes, and of the attributes of those.

    A session among them has been passed to the caller, as FastAPI passes the session of a dependency
    to an endpoint on another thread.
    """
    newest: dict[int, object] = {}
    for frame in itertools.islice(_application_frames(), _MAX_FRAMES):
        variables = frame.f_locals
        for name, value in variables.items():
            # A decorator has the arguments of its function only in these two collections.
            is_collection = name in ("args", "kwargs") and type(value) in (tuple, dict)
            for each in gc.get_referents(value) if is_collection else [value]:
                newest[id(each)] = each
    found = set(newest)
    for _ in range(2):
        parts = (part for value in newest.values() for part in _attributes_of(value))
        newest = {id(part): part for part in parts if id(part) not in found}
        found.update(newest)
    return found


def globals_of_caller() -> list[object]:
    """Return the global variables of the modules of the caller's innermost functions."""
    frames = itertools.islice(_application_frames(), _MAX_FRAMES)
    modules = {id(frame.f_globals): frame.f_globals for frame in frames}
    return [value for variables in modules.values() for value in variables.copy().values()]


def _application_frames() -> Iterator[FrameType]:
    frame: FrameType | None = sys._getframe(1)
    while frame and frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # all threads share a module
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        # Below these frames is the code that runs the event loop, and not the caller's task.
        if package in ("asyncio", "trio", "twisted"):
            return
        if package != __package__ or "args" in frame.f_code.co_varnames:
            yield frame
        frame = frame.f_back


def _attributes_of(value: object) -> list[object]:
    """Return the attributes of an instance, without running any code of its class."""
    kind = type(value)
    if not (kind.__flags__ & _HEAP_TYPE or kind is SimpleNamespace) or issubclass(kind, _OPAQUE):
        return []
    attributes = gc.get_referents(value)  # includes those in __slots__
    with contextlib.suppress(AttributeError):
        attributes += gc.get_referents(object.__getattribute__(value, "__dict__"))
    return attributes[:_MAX_ATTRIBUTES]
