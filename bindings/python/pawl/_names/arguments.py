"""Finds the arguments that a template names, also if other decorators add or replace some.

The lock decorator sees a call as it reaches the outermost wrapper. That wrapper often takes only
`*args` and `**kwargs`, so the names of the arguments must come from the layers below it.
"""

import functools
import inspect
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from .._errors import UsageError

_VARIADIC = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


def is_wrapper(function: object) -> bool:
    return hasattr(function, "__wrapped__") and not isinstance(function, functools.partial)


def changed_arguments(problem: str) -> UsageError:
    return UsageError(
        f"{problem}. The lock decorator sees the arguments before the decorators below it add or "
        "replace any. Put it below those decorators, or use arguments that the caller passes by "
        "keyword"
    )


class Parameters:
    """The signatures of a function and of its wrappers, outermost first."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._is_wrapper = is_wrapper(function)
        # Do not follow __wrapped__ for a partial. Django's method_decorator passes one whose wrapped
        # method still has the parameter `self`, which the calls do not supply.
        self._inner = inspect.signature(function, follow_wrapped=self._is_wrapper)
        layers: list[Any] = []
        # The wrappers of a bound method have `self` too.
        if self._is_wrapper and not inspect.ismethod(function):
            inspect.unwrap(function, stop=layers.append)
        self._wrappers = [
            inspect.signature(each, follow_wrapped=False)
            for each in layers
            if inspect.isfunction(each)
        ]

    def accepts(self, name: str) -> bool:
        """Return whether a call can have an argument of this name."""
        kinds = {parameter.kind for parameter in self._inner.parameters.values()}
        return (
            name in self._inner.parameters
            or self._is_declared(name)
            or (inspect.Parameter.VAR_KEYWORD in kinds and name.isidentifier())
        )

    def find(
        self, names: Collection[str], args: Sequence[object], kwargs: Mapping[str, object]
    ) -> dict[str, object]:
        """Return the values of these arguments in a call. A missing one of `**kwargs` is left out."""
        found: dict[str, object] = {}
        for signature in self._wrappers:
            if bound := _bind(signature, args, kwargs):
                for name in names:
                    if name in bound.arguments and _declares(signature, name):
                        found.setdefault(name, bound.arguments[name])
        if not self._is_wrapper:
            bound = self._inner.bind(*args, **kwargs)  # a wrong call raises TypeError
        else:
            bound = _bind(self._inner, args, kwargs)
        if bound:
            bound.apply_defaults()
            found = {**bound.arguments, **kwargs, **found}
            missing = [name for name in names if name not in found and self._is_declared(name)]
        else:
            # A decorator adds or removes arguments, so a position no longer identifies a parameter.
            defaults = {
                name: each.default
                for name, each in self._inner.parameters.items()
                if each.default is not each.empty and (not args or each.kind is each.KEYWORD_ONLY)
            }
            found = {**defaults, **kwargs, **found}
            missing = [name for name in names if name not in found]
        if missing:
            raise changed_arguments(f"lock name: the call has no argument named {min(missing)!r}")
        return found

    def _is_declared(self, name: str) -> bool:
        return any(_declares(signature, name) for signature in (*self._wrappers, self._inner))


def _declares(signature: inspect.Signature, name: str) -> bool:
    parameter = signature.parameters.get(name)
    return parameter is not None and parameter.kind not in _VARIADIC


def _bind(
    signature: inspect.Signature, args: Sequence[object], kwargs: Mapping[str, object]
) -> inspect.BoundArguments | None:
    """Return None unless the positions fit. A decorator may still add keyword-only arguments."""
    try:
        bound = signature.bind_partial(*args, **kwargs)
    except TypeError:
        return None
    is_complete = all(
        name in bound.arguments or parameter.default is not parameter.empty
        for name, parameter in signature.parameters.items()
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
    )
    return bound if is_complete else None
