"""Refuses the lock decorator above a decorator that has registered the function.

A signal, a route or a scheduler calls the function that its decorator received, so a lock that is
added afterwards never runs. The function shows no trace of that, but the registry refers to it. A
decorator that only wraps or marks the function leaves no reference outside of its own result.
"""

import dis
import functools
import inspect
import itertools
import sys
from collections.abc import Iterator
from types import CodeType, FrameType
from typing import Any

from .._callers.task import frames_from
from .._errors import UsageError
from .references import Definition, is_held_elsewhere
from .routes import advice_for_route

# The number of frames between a `def` and the lock decorator, which the application may have wrapped.
_MAX_DEPTH = 5
_CALLS = ("PRECALL", "CALL", "CALL_FUNCTION", "EXTENDED_ARG")
_DEFINITIONS = ("MAKE_FUNCTION", "SET_FUNCTION_ATTRIBUTE")
# A search takes milliseconds, so it is not repeated for a statement that runs in every request.
_accepted: set[object] = set()


class _Probe:
    """Measures how many references the interpreter has to a function that it is decorating."""

    def __call__(self, function: object) -> int:
        return sys.getrefcount(function)

    def measure(self) -> int:
        @self
        def function() -> None: ...

        return function


_REFERENCES_OF_A_CALL = _Probe().measure()


def refuse_if_registered(function: Any, references: int, caller: FrameType) -> None:
    """Raise UsageError if the locked function is about to replace one that is registered.

    A locked copy is allowed, as for a job that shares its code with a view.

    Args:
        function: What the lock decorator has received.
        references: Its sys.getrefcount() at the start of Lock.__call__().
        caller: The frame that has called the lock decorator.
    """
    definition = _find_definition(caller)
    if not definition:
        _refuse_replaced_route(function, caller)
        return
    frame = definition.frame
    if definition.helpers and frame.f_lasti not in _targets(frame.f_code):
        return
    if is_held_elsewhere(function, references - _REFERENCES_OF_A_CALL, definition):
        raise _refusal(definition.code.co_name, advice_for_route(_layers(function)))


def _refusal(name: str, advice: str | None) -> UsageError:
    return UsageError(
        f"{name} would run without the lock, because another decorator registered it before the "
        "lock decorator was applied. "
        + (
            advice
            or "Put the lock decorator below that decorator. If nothing calls the registered "
            f"function, write `{name} = locks.lock(...)({name})` after the definition instead"
        )
    )


def _refuse_replaced_route(function: Any, frame: FrameType) -> None:
    """Refuse `view = lock(view)` for a route. Other references to such a function prove nothing."""
    if not sys.modules.keys() & {"flask", "starlette.routing", "celery"}:
        return
    layers = _layers(function)
    inner = getattr(layers[-1], "__func__", layers[-1])  # a Celery task can have a method
    if not inspect.isfunction(inner) or (inner.__code__, len(layers)) in _accepted:
        return
    for each in _frames(frame):
        is_own_module = each.f_globals is inner.__globals__
        if is_own_module and _targets(each.f_code).get(each.f_lasti) == inner.__name__:
            if advice := advice_for_route(layers):
                raise _refusal(inner.__name__, advice)
            _accepted.add((inner.__code__, len(layers)))
            return


def _layers(function: Any) -> list[Any]:
    layers: list[Any] = []
    inner = inspect.unwrap(function, stop=layers.append)
    return [*layers, inner]


def _frames(frame: FrameType) -> list[FrameType]:
    return list(itertools.islice(frames_from(frame), _MAX_DEPTH))


def _find_definition(caller: FrameType) -> Definition | None:
    frames = _frames(caller)
    for depth, frame in enumerate(frames):
        line = frame.f_lineno or 0
        # The first line of a decorated function is that of its first decorator.
        begun = [code for code in _functions_in(frame.f_code) if code.co_firstlineno <= line]
        code = max(begun, key=lambda each: each.co_firstlineno, default=None)
        if code and any((last or 0) >= line for *_, last in code.co_lines()):
            return Definition(code, frame, frames[:depth])
    return None


def _functions_in(code: CodeType) -> Iterator[CodeType]:
    for each in code.co_consts:
        if isinstance(each, CodeType) and each.co_flags & inspect.CO_OPTIMIZED:
            if each.co_name.startswith("<generic parameters"):
                yield from _functions_in(each)
            elif each.co_name.isidentifier() and each.co_name != "__annotate__":
                yield each


@functools.lru_cache
def _targets(code: CodeType) -> dict[int, object]:
    """Map the offsets of the calls in `code` to the name to which their result is assigned.

    The decorator directly above a `def` is left out, because nothing has registered its function.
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
