"""Refuses the lock decorator above the decorator of a Flask, FastAPI or Starlette route, or a Celery task.

A route's decorator registers the function that it receives, and returns it unchanged. A lock that is
added afterwards never runs for a request. The function itself shows no trace of the registration, so
this module searches the routes that exist in the process.
"""

import dis
import functools
import gc
import inspect
import sys
from collections.abc import Callable, Iterator
from types import CodeType, FrameType
from typing import Any

from ._errors import UsageError
from ._frameworks import FASTAPI_REPLACEMENT

# The number of frames between a `def` and the lock decorator, which the application may have wrapped.
_MAX_DEPTH = 5
_CALLS = ("PRECALL", "CALL", "CALL_FUNCTION", "EXTENDED_ARG")
_DEFINITIONS = ("MAKE_FUNCTION", "SET_FUNCTION_ATTRIBUTE")
# A search takes milliseconds, so it is not repeated for a `def` that runs in every request.
_accepted: set[object] = set()


def refuse_above_route(function: Callable[..., Any], caller: FrameType | None) -> None:
    """Raise UsageError if the locked function is about to replace a route's function or a task.

    A locked copy under another name is allowed, as for a job that shares its code with a view.
    """
    if not sys.modules.keys() & {"flask", "starlette.routing", "celery"}:
        return
    layers: list[object] = []
    inner = inspect.unwrap(function, stop=layers.append)
    inner = getattr(inner, "__func__", inner)  # a Celery task with bind=True has a method
    if not inspect.isfunction(inner) or not _is_being_replaced(inner, caller):
        return
    task = getattr(sys.modules.get("celery.app.task"), "Task", ())
    if any(isinstance(layer, task) for layer in layers):
        raise UsageError(
            f"a worker would run the task {inner.__name__} without the lock, because it was "
            "registered before the lock decorator was applied. Put the lock decorator below the "
            "task's decorator"
        )
    place = (inner.__code__.co_filename, inner.__code__, len(layers))
    if place in _accepted:
        return
    for view, fix in _registered_views():
        if view is inner or any(view is layer for layer in layers):
            raise UsageError(
                f"the route of {inner.__name__} would run without the lock, because it was "
                f"registered before the lock decorator was applied. {fix}"
            )
    _accepted.add(place)


def _is_being_replaced(function: Any, frame: FrameType | None) -> bool:
    """Return whether the function's module will assign the running call's result to its name."""
    for _ in range(_MAX_DEPTH):
        if frame:
            is_own_module = frame.f_globals is function.__globals__
            if is_own_module and _targets(frame.f_code).get(frame.f_lasti) == function.__name__:
                return True
            frame = frame.f_back
    return False


@functools.lru_cache
def _targets(code: CodeType) -> dict[int, object]:
    """Map the offsets of the calls in `code` to the name to which their result is assigned.

    The decorator directly above a `def` is left out, because no route can have its function yet.
    """
    targets: dict[int, object] = {}
    start, is_definition = None, False
    for instruction in dis.get_instructions(code):
        if instruction.opname not in _CALLS:
            if start is not None and instruction.opname.startswith("STORE_"):
                targets |= dict.fromkeys(range(start, instruction.offset, 2), instruction.argval)
            start, is_definition = None, instruction.opname in _DEFINITIONS
        elif is_definition:
            is_definition = not instruction.opname.startswith("CALL")
        elif start is None:
            start = instruction.offset
    return targets


def _registered_views() -> Iterator[tuple[object, str]]:
    """Yield the function of every route in the process, and the advice for its framework."""
    move = "Put the lock decorator below the route's decorator"
    routes = _classes("starlette.routing", "BaseRoute")
    apps, blueprints = _classes("flask", "Flask"), _classes("flask", "Blueprint")
    classes = routes + apps + blueprints
    # Each call of get_referrers() walks the whole heap, so make only one.
    for each in gc.get_referrers(*classes) if classes else ():
        if type(each) in routes:
            yield getattr(each, "endpoint", None), FASTAPI_REPLACEMENT
        elif type(each) in apps:
            for view in list(getattr(each, "view_functions", {}).values()):
                yield view, move
        elif type(each) in blueprints:
            # Until a blueprint is registered, its routes exist only as closures.
            for deferred in getattr(each, "deferred_functions", ()):
                if inspect.isfunction(deferred) and "view_func" in deferred.__code__.co_freevars:
                    yield inspect.getclosurevars(deferred).nonlocals["view_func"], move


def _classes(module: str, name: str) -> list[type]:
    """Return a class and its subclasses, or [] if its module is not imported."""
    base = getattr(sys.modules.get(module), name, None)
    classes = [base] if isinstance(base, type) else []
    for each in classes:
        classes += type.__subclasses__(each)
    return classes
