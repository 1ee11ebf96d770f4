"""Identifies the code that uses a SQLAlchemy session, which, unlike Django's, has no fixed thread."""

import asyncio
import contextvars
import weakref
from collections.abc import Hashable
from typing import Any

from ..._callers.awaiting import current_call, task_awaiting
from ..._callers.task import current_task, task_key

# One asyncio task, one call of `await to_thread(f)` or `pool.submit(f)`, or else one thread. The id
# of a thread is not enough: a pool's thread may run another request while the transaction of its
# previous call is still open.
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


def future_of(flow: Flow) -> object:
    """Return the task, or the future of the call. Return None for a thread, or if it is freed."""
    return flow() if isinstance(flow, weakref.ref) else None


def request_of(flow: Flow) -> Flow:
    """Inside `await anyio.to_thread.run_sync(f)`, return the awaiting task. Otherwise return `flow`.

    Starlette runs the `def` endpoint and the background tasks of one request that way.
    """
    future = future_of(flow)
    if not isinstance(future, asyncio.Future) or isinstance(future, asyncio.Task):
        return flow
    task = task_awaiting(future)
    request = task_key(task) if task else flow
    hash(request)
    return request


def is_abandoned(flow: Flow) -> bool:
    """Return whether the task or call is canceled. The thread of a call may still be running."""
    future = future_of(flow)
    return asyncio.isfuture(future) and future.cancelled()


def has_returned(flow: Flow) -> bool:
    """Return whether the task or call has ended, and not by a cancellation."""
    future: Any = future_of(flow)
    return isinstance(flow, weakref.ref) and (
        not future or future.done() and not future.cancelled()
    )
