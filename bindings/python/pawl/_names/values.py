"""Converts values to text for lock names.

The text must be stable: equal values must give the same text in every process, or two calls for one
resource would get different locks. Integers, decimals, UUIDs, bytes, dates and times have the same
text as in the .NET binding.
"""

import enum
import numbers
import re
from collections.abc import Iterable, Mapping, Sized
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePosixPath
from uuid import UUID

from .._errors import InvalidLockName, UsageError

_BINARY = (bytes, bytearray, memoryview)
_PRINTED_AS_IS = (UUID, date, time, timedelta, IPv4Address, IPv6Address, PurePosixPath)
_MEMORY_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
# No lock name is longer than this. Without a limit, a request could send 1e999999999 and make pawl
# write out all of its digits.
_DIGITS_MAX = 512


def elements(value: object) -> Iterable[object]:
    """Return the elements of a collection, or [value] for any other value.

    An iterator does not count as a collection, because reading it here would leave it empty for the
    decorated function.
    """
    is_record = isinstance(value, Mapping) or hasattr(value, "_fields")
    if is_record or isinstance(value, (str, enum.Enum, *_BINARY)):
        return [value]
    return value if isinstance(value, Iterable) and isinstance(value, Sized) else [value]


def format_value(value: object, format_spec: str, trusts_str: bool) -> str:
    """Return the text of one value in a lock name.

    `trusts_str` is true for a placeholder with !s. A type that pawl does not know is then accepted
    if it defines its own __str__.

    Raises:
        InvalidLockName: The value identifies nothing.
        UsageError: Its type has no stable text.
    """
    if value is None or (isinstance(value, (str, *_BINARY)) and len(value) == 0):
        raise InvalidLockName(f"{value!r} cannot be part of a lock name: it is empty")
    value = _normalize(value, trusts_str)
    if format_spec:
        return format(value, format_spec)
    if isinstance(value, (datetime, time)):
        text = value.replace(tzinfo=None).isoformat(timespec="microseconds")
        return text.rstrip("0").rstrip(".") + ("Z" if value.tzinfo else "")
    return format(value, "f") if isinstance(value, Decimal) else str(value)


def _normalize(value: object, trusts_str: bool) -> object:
    """Return the same representation for all equal values."""
    if isinstance(value, str):
        # Use the plain string. A member of a str enum equals its value, but str() can give its
        # name.
        return str.__str__(value)
    if isinstance(value, _BINARY):
        return value.hex().upper()
    if isinstance(value, numbers.Integral):
        return _normalize_number(Decimal(int(value)))
    if isinstance(value, float):
        return _normalize_number(Decimal(value if value.is_integer() else float.__repr__(value)))
    if isinstance(value, Decimal):
        return _normalize_number(value)
    if isinstance(value, enum.Enum):
        if value == value.value or isinstance(value, enum.Flag):
            return _normalize(value.value, trusts_str)
        return value.name
    if isinstance(value, datetime) and value.utcoffset() is not None:
        try:
            return value.astimezone(timezone.utc)
        except OverflowError:
            raise InvalidLockName(f"{value} in a lock name: out of range in UTC") from None
    if isinstance(value, time) and value.tzinfo:
        raise InvalidLockName(f"{value} in a lock name: a time with a zone needs a date")
    if isinstance(value, _PRINTED_AS_IS):
        return value
    if trusts_str and type(value).__str__ is not object.__str__:
        if (text := str(value)) and not _MEMORY_ADDRESS.search(text):
            return text
    raise UsageError(
        f"a value of type {type(value).__name__} cannot be part of a lock name: it has no stable "
        "text. Use an id, as in {order.id}, or a list of ids. If the type's own __str__ is the same "
        "for equal values, write {order!s}"
    )


def _normalize_number(number: Decimal) -> int | Decimal:
    """Remove trailing zeros, so that equal numbers such as 1.50 and 1.5 give the same text.

    Decimal.normalize() is not used, because it rounds to the precision of the caller's context.
    """
    if not number.is_finite() or abs(number.adjusted()) >= _DIGITS_MAX:
        raise InvalidLockName(
            f"{number:.6g} in a lock name: must be finite, with at most {_DIGITS_MAX} digits"
        )
    return int(number) if number == int(number) else Decimal(format(number, "f").rstrip("0"))
