"""Validates names and options, and converts them for libpawl. Errors use Python's terms."""

import functools
import math
from collections.abc import Callable, Iterable
from datetime import timedelta
from typing import Any, NamedTuple

from . import _native as native
from ._errors import InvalidLockName, UsageError

Name = str | bytes
NameFunction = Callable[..., Name | Iterable[Name] | None]
Duration = float | timedelta
DEFAULT_WAIT_S = 5


class _Default:
    def __repr__(self) -> str:
        return "<default>"


DEFAULT: Any = _Default()  # None cannot stand for the default, because it means "no limit"


class Range(NamedTuple):
    """The valid range of a duration option.

    `zero` is the value that libpawl expects for a duration of 0. `endless` is its value for "no
    limit", or None if the option must be finite.
    """

    name: str
    min_ms: int
    max_ms: int
    zero: int = 0
    endless: int | None = None

    def to_ms(self, value: Duration | None) -> int:
        """Validate a duration, and convert it to libpawl's milliseconds.

        DEFAULT becomes 0, which makes libpawl use its default.
        """
        if value is DEFAULT:
            return 0
        if self.endless is not None and (value is None or value == math.inf):
            return self.endless
        if isinstance(value, bool) or not isinstance(value, (int, float, timedelta)):
            raise TypeError(f"{self.name}={value!r}: must be seconds or a timedelta")
        seconds = value.total_seconds() if isinstance(value, timedelta) else value
        if not self.min_ms / 1000 <= seconds <= self.max_ms / 1000:
            raise UsageError(
                f"{self.name}={seconds}: must be {self.min_ms / 1000:g} to {self.max_ms // 1000} "
                f"seconds{'' if self.endless is None else ', or None for no limit'}"
            )
        return max(round(seconds * 1000), 1) if seconds else self.zero


LEASE = Range("lease", native.LEASE_MIN_MS, native.LEASE_MAX_MS)
WAIT = Range("wait", 0, native.WAIT_MAX_MS, zero=native.NO_WAIT, endless=native.FOREVER)
MAX_HOLD = Range("max_hold", native.LEASE_MIN_MS, native.MAX_HOLD_MAX_MS, endless=native.UNLIMITED)
GRACE = Range("grace", 0, 60_000, zero=native.NO_GRACE)
MIN_HOLD = Range("min_hold", 0, native.MAX_HOLD_MAX_MS)
TIMEOUT = Range("timeout", 0, native.WAIT_MAX_MS)


def lock_times(
    wait: Duration | None, lease: Duration, max_hold: Duration | None, grace: Duration
) -> dict[str, int]:
    """Validate the durations that Client() and lock() share. Return them as libpawl's fields."""
    lease_ms, max_hold_ms = LEASE.to_ms(lease), MAX_HOLD.to_ms(max_hold)
    if 0 < max_hold_ms < lease_ms:
        raise UsageError(
            f"max_hold={max_hold_ms / 1000:g}: must not be shorter than lease={lease_ms / 1000:g}"
        )
    return {
        "wait_ms": WAIT.to_ms(wait),
        "lease_ms": lease_ms,
        "max_hold_ms": max_hold_ms,
        "grace_ms": GRACE.to_ms(grace),
    }


@functools.lru_cache(typed=True)
def lock_options(
    wait: Duration | None,
    lease: Duration,
    max_hold: Duration | None,
    grace: Duration,
    min_hold: Duration,
    shared: bool,
    limit: int | None,
    renew: bool,
) -> native.LockOptions:
    """Validate the options of Client.lock(), and return them as libpawl's struct.

    The result is cached and shared between calls, so copy it before changing it.
    """
    options = native.LockOptions(
        native.SIZE,
        **lock_times(wait, lease, max_hold, grace),
        min_hold_ms=MIN_HOLD.to_ms(min_hold),
        flags=0 if renew else native.NO_RENEW,
        mode=native.MODE_SHARED if shared else native.MODE_EXCLUSIVE,
    )
    if options.min_hold_ms and wait is DEFAULT:
        # With min_hold, do not wait by default. A duplicate call that waited until that time had
        # passed would get the lock and run, instead of being rejected.
        options.wait_ms = native.NO_WAIT
    if limit is not None:
        if shared or not 1 <= limit <= native.LIMIT_MAX:
            raise UsageError(f"limit={limit}: must be 1 to {native.LIMIT_MAX}, without shared=True")
        options.mode, options.limit = native.MODE_SEMAPHORE, limit
    return options


def encode(what: str, text: str) -> bytes:
    """Encode a string option for libpawl. Errors omit its value, which may be a password."""
    if not isinstance(text, str):
        raise TypeError(f"{what}: must be a str, not {type(text).__name__}")
    if "\0" in text:
        raise UsageError(f"{what}: must not contain NUL")
    return text.encode(errors="surrogateescape")


def to_text(name: Name) -> str:
    """Return a lock name as str. Bytes that are not UTF-8 become surrogates, as in file names."""
    return name.decode(errors="surrogateescape") if isinstance(name, bytes) else name


def encode_name(name: str) -> bytes:
    """Encode a lock name for libpawl, and reject NUL and invalid Unicode.

    libpawl checks all other rules for names. But it takes C strings, and would silently lock only
    the part before a NUL.
    """
    if not isinstance(name, str):
        raise TypeError(f"lock name: must be a str, not {type(name).__name__}")
    if "\0" in name:
        raise InvalidLockName("lock name: must not contain NUL")
    try:
        return name.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        # The name has a lone surrogate, which a client can send in JSON.
        raise InvalidLockName(f"lock name {name!r}: must be valid Unicode") from None
