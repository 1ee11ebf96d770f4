"""Lock names, and the templates that compute them from a function's arguments."""

import functools
import inspect
import re
import string
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from ._errors import InvalidLockName, UsageError

Name = str | bytes
NameFunction = Callable[..., Name | Iterable[Name] | None]


def to_text(name: Name) -> str:
    """Bytes that are not UTF-8 become surrogates, as in file names."""
    return name.decode(errors="surrogateescape") if isinstance(name, bytes) else name


def encode_name(name: str) -> bytes:
    """libpawl checks the other rules, but would see only the part before a NUL."""
    if not isinstance(name, str):
        raise TypeError(f"lock name: must be a str, not {type(name).__name__}")
    if "\0" in name:
        raise InvalidLockName("lock name: must not contain NUL")
    try:
        return name.encode(errors="surrogateescape")
    except UnicodeEncodeError:  # JSON can encode a lone surrogate
        raise InvalidLockName(f"lock name {name!r}: must be valid Unicode") from None


class _Formatter(string.Formatter):
    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        try:
            return super().get_field(field_name, args, kwargs)
        except (LookupError, AttributeError) as error:
            if isinstance(error, AttributeError) and error.obj is not None:
                raise  # a mistake in the template
            raise InvalidLockName(f"{{{field_name}}} in a lock name has no value") from error

    def format_field(self, value: object, format_spec: str) -> str:
        text: str = format(value, format_spec) if value is not None else ""
        if not text:
            raise InvalidLockName(f"{value!r} cannot be part of a lock name: it is empty")
        # An address differs between processes, which would then not exclude each other.
        if text == object.__repr__(value):
            raise UsageError(f"{value!r} cannot be part of a lock name: use a value such as an id")
        return text


def _template(template: str, function: Callable[..., Any]) -> NameFunction:
    # Django's method_decorator passes a partial, whose __wrapped__ still has `self`.
    signature = inspect.signature(
        function, follow_wrapped=not isinstance(function, functools.partial)
    )
    parameters = signature.parameters
    keywords = next(
        (name for name, parameter in parameters.items() if parameter.kind is parameter.VAR_KEYWORD),
        "",
    )
    formatter = _Formatter()
    fields = [
        re.split(r"[.[]", field)[0]
        for _, field, _, _ in formatter.parse(template)
        if field is not None
    ]
    for field in fields:
        if field not in parameters and not (keywords and field.isidentifier()):
            raise UsageError(
                f"lock name {template!r}: the function has no parameter {field!r}. "
                "Write {{ and }} for literal braces"
            )

    def name(*args: object, **kwargs: object) -> str:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return formatter.vformat(
            template, (), {**bound.arguments, **bound.arguments.get(keywords, {})}
        )

    return name


def compile_names(
    names: Iterable[Name | NameFunction], function: Callable[..., Any]
) -> Callable[..., tuple[Name, ...]]:
    """Return a function that maps the arguments of a call of `function` to its lock names."""
    parts = [_template(name, function) if isinstance(name, str) else name for name in names]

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
