"""Computes lock names from the arguments of a decorated function."""

import itertools
import math
import re
import string
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from .. import _native as native
from .._errors import InvalidLockName, UsageError
from .._options import Name, NameFunction
from .arguments import Parameters, changed_arguments, is_wrapper
from .values import elements, format_value


def _look_up(field: str, arguments: Mapping[str, object]) -> object:
    try:
        return string.Formatter().get_field(field, (), arguments)[0]
    except (LookupError, AttributeError) as error:
        if isinstance(error, AttributeError) and error.obj is not None:
            raise  # a wrong attribute name is a bug in the template, not bad input
        raise InvalidLockName(f"{{{field}}} in a lock name has no value") from error


def _expand(template: str, arguments: Mapping[str, object]) -> list[str]:
    """Return one name for each combination of the elements of the template's collections."""
    choices: list[list[str]] = []
    for literal, field, format_spec, conversion in string.Formatter().parse(template):
        choices.append([literal])
        if field is not None:
            values = elements(_look_up(field, arguments))
            texts = {format_value(value, format_spec or "", conversion == "s") for value in values}
            choices.append(sorted(texts))
    count = math.prod(map(len, choices))
    if count > native.NAMES_MAX:
        raise InvalidLockName(
            f"{template!r} gives {count} lock names: must be 1 to {native.NAMES_MAX}"
        )
    return ["".join(parts) for parts in itertools.product(*choices)]


def _template(template: str, function: Callable[..., Any]) -> Name | NameFunction:
    fields = set()
    for _, path, format_spec, conversion in string.Formatter().parse(template):
        if conversion not in (None, "s") or "{" in (format_spec or ""):
            raise UsageError(
                f"lock name {template!r}: !r, !a and nested fields are not supported, because "
                "equal values could get different names"
            )
        if path is not None:
            fields.add(re.split(r"[.[]", path)[0])
    if not fields:
        return template.format()
    parameters = Parameters(function)
    for field in sorted(fields):
        if not parameters.accepts(field):
            raise UsageError(
                f"lock name {template!r}: the function has no parameter {field!r}. "
                "Write {{ and }} for literal braces"
            )

    def name(*args: object, **kwargs: object) -> list[str]:
        try:
            return _expand(template, parameters.find(fields, args, kwargs))
        except AttributeError as error:
            if not is_wrapper(function):
                raise
            raise changed_arguments(f"lock name {template!r}: {error}") from error

    return name


def _name_function(compute: NameFunction, function: Callable[..., Any]) -> NameFunction:
    def name(*args: object, **kwargs: object) -> Name | Iterable[Name] | None:
        try:
            return compute(*args, **kwargs)
        except TypeError as error:
            if error.__traceback__ and error.__traceback__.tb_next:
                raise  # the arguments did fit, and the function's own code has failed
            raise changed_arguments(f"lock name: {error}") from error

    return name if is_wrapper(function) else compute


def compile_names(
    names: Iterable[Name | NameFunction], function: Callable[..., Any]
) -> Callable[..., tuple[Name, ...]]:
    """Return a function that maps the arguments of a call of `function` to its lock names."""
    parts: list[Name | NameFunction] = []
    for name in names:
        if isinstance(name, str):
            parts.append(_template(name, function))
        else:
            parts.append(_name_function(name, function) if callable(name) else name)

    def compute(*args: object, **kwargs: object) -> tuple[Name, ...]:
        computed: list[Name] = []
        for part in parts:
            value = part(*args, **kwargs) if callable(part) else part
            if value is None:
                raise InvalidLockName("lock name: the function that computes it returned None")
            if isinstance(value, Iterable) and not isinstance(value, (str, bytes)):
                computed += value
            else:
                computed.append(value)
        return tuple(computed)

    return compute
