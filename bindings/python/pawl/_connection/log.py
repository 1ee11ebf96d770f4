"""Writes libpawl's log lines to the logger "pawl", with advice in Python's terms."""

import logging

from .. import _native as native
from .._errors import MAX_HOLD_ADVICE, logger

_LOG_LEVELS = (logging.ERROR, logging.WARNING, logging.INFO, logging.DEBUG)
# Only the log gives this advice. Code that gets LockLost is still running, so it has not missed its
# release.
_MISSED_RELEASE_ADVICE = "if the work has already ended, release() was not called: use `with`"


def log_line(level: int, kind: int, line: bytes) -> None:
    text = line.decode(errors="replace")
    name = native.LOG_KINDS.get(kind, "other")
    if name in ("max_hold_near", "max_hold_lost"):
        text += f"; {_MISSED_RELEASE_ADVICE}; {MAX_HOLD_ADVICE}"
    elif name == "long_hold":
        text += f", with max_hold in lock() or in the Client; {_MISSED_RELEASE_ADVICE}"
    logger.log(_LOG_LEVELS[level - native.LOG_ERROR], "%s", text, extra={"log_kind": name})
