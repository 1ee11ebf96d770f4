"""Wraps a function so that each of its calls holds a lock. See Lock.__call__()."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

from .._blocks.block import blocks_with_names
from .._blocks.manager import BlockManager
from .._errors import UsageError
from .._handle import Handle, hold_of
from .._hold import Settings
from .._names.templates import compile_names
from .._options import Name, NameFunction
from .._web.request import current_scope
from .lazy import find_unfinished


def decorate(
    function: Callable[..., Any],
    names: tuple[Name | NameFunction, ...],
    settings: Settings,
    new_lock: Callable[[tuple[Name, ...], Settings], BlockManager[Handle]],
) -> Callable[..., Any]:
    """Return the locked function. Each call gets its own lock from `new_lock`."""
    # Look through other decorators, to also find a generator that @contextmanager has wrapped.
    inner = inspect.unwrap(function)
    if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        raise UsageError(f"{function!r} is a generator: use `with` inside it")
    if settings.owner:
        raise UsageError(
            f"all calls of {function!r} would share one owner, and would not exclude each "
            "other: remove `owner`. Pass `label` to describe the holder, or reentrant=False to "
            "forbid re-entry"
        )
    names_for = compile_names(names, function)

    def lock_for(*args: object, **kwargs: object) -> BlockManager[Handle]:
        own = settings
        if request := current_scope.get():
            own = settings._replace(guards_endpoint=request.is_endpoint(function, args))
        return new_lock(names_for(*args, **kwargs), own)

    def locked(*args: object, **kwargs: object) -> object:
        with lock_for(*args, **kwargs) as handle:
            result = function(*args, **kwargs)
            # Check before the release. Work that ends during the release was unprotected too.
            unfinished = find_unfinished(result, _lasts_for_request(handle))
        if unfinished is not None:
            raise _refusal_of(unfinished, function)
        return result

    async def locked_async(*args: object, **kwargs: object) -> object:
        async with lock_for(*args, **kwargs) as handle:
            result = await function(*args, **kwargs)
            unfinished = find_unfinished(result, _lasts_for_request(handle))
        if unfinished is not None:
            raise _refusal_of(unfinished, function)
        return result

    wrapper = locked_async if inspect.iscoroutinefunction(function) else locked
    return functools.update_wrapper(wrapper, function)


def _lasts_for_request(handle: Handle) -> bool:
    """Return whether the lock is scoped to the web request, by its own block or an outer one."""
    return current_scope.get() is not None and any(
        block.request_scope for block in blocks_with_names(hold_of(handle))
    )


def _refusal_of(unfinished: object, function: Callable[..., Any]) -> UsageError:
    if inspect.iscoroutine(unfinished):
        unfinished.close()
        # Usually another decorator has made an `async def` look synchronous.
        return UsageError(
            f"{unfinished.__name__} would run after the release: await it, or "
            "put the lock decorator directly above `async def`"
        )
    return UsageError(
        f"{function!r} returned an unfinished {type(unfinished).__name__}, whose work would run "
        "after the release: collect its items with list(), or wait for its result, before you "
        "return. If that work needs no lock, replace the decorator with a `with` block"
    )
