"""Recognizes the routes of Flask, FastAPI and Starlette, and Celery's tasks, to name the right fix."""

import gc
import inspect
import sys
from collections.abc import Iterator, Sequence

from .._web.frameworks import FASTAPI_REPLACEMENT


def advice_for_route(layers: Sequence[object]) -> str | None:
    """Return how to lock a function that is a route or a task, or None if it is neither.

    `layers` has the function and its wrappers.
    """
    task = getattr(sys.modules.get("celery.app.task"), "Task", ())
    if any(isinstance(layer, task) for layer in layers):
        return "Put the lock decorator below the task's decorator"
    views = _registered_views()
    return next((fix for view, fix in views if any(view is layer for layer in layers)), None)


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
