"""Exceptions, their translation from libpawl's results, and the logger."""

import logging
from typing import ClassVar

from . import _native as native

logger = logging.getLogger("pawl")


class Error(Exception):
    """Base class of pawl's exceptions.

    Attributes:
        names: The names of the lock concerned. Empty if the error is not about one lock.
        code: The name of libpawl's result, such as "PAWL_ECONNECT". Empty if there is none.
        http_status: A suitable HTTP status: 400 for an invalid name, 409 if busy, 500 for other
            misuse, otherwise 503.
    """

    names: tuple[str, ...] = ()
    code: str = ""
    http_status: ClassVar[int] = 503


class LockBusy(Error):
    """Another owner held the lock for the whole wait timeout. Never raised for a store outage."""

    http_status = 409


class LockLost(Error):
    """The work must stop: the lock is no longer held, or its maximum hold time is reached.

    Attributes:
        reason: "taken", "expired", "unreachable", "max_hold", "revoked", "released", "closed" (the
            client) or "fenced" (the database rejected the holder in Fence or assert_held()).
    """

    reason: str = ""


class StoreError(Error):
    """The store is unreachable or rejected the request."""


class AccessDenied(StoreError):
    """A permission is missing, or the credentials, the database or the TLS setting are wrong."""


class UsageError(Error, ValueError):
    """An argument is invalid, the client is closed, or the store lacks the feature."""

    http_status = 500


class InvalidLockName(UsageError):
    """A name is empty, too long or reserved, or a value for its template is missing or empty.

    Its http_status is 400, because lock names are usually built from the input of a request.
    """

    http_status = 400


LOSS_REASONS = {
    native.ELOST_TAKEN: "taken",
    native.ELOST_EXPIRED: "expired",
    native.ELOST_UNREACHABLE: "unreachable",
    native.ELOST_MAX_HOLD: "max_hold",
    native.EXPIRING: "max_hold",
    native.ELOST_REVOKED: "revoked",
    native.ELOST_FENCED: "fenced",
    native.ENOTHELD: "released",
    native.ECLOSED: "closed",
}
_BY_RESULT = {native.EBUSY: LockBusy, native.ENAME: InvalidLockName}
_BY_CLASS = {native.CLASS_USAGE: UsageError, native.CLASS_DENIED: AccessDenied}
MAX_HOLD_ADVICE = "for longer work, raise max_hold in lock() or in the Client"


def describe(names: tuple[str, ...]) -> str:
    return "lock " + ", ".join(map(repr, names))


def _set_details(
    error: Error, result: int, names: tuple[str, ...], detail: str = "", message: str = ""
) -> None:
    message = message or native.strerror(result).decode()
    parts = [describe(names)] if names else []
    parts += [message] if detail in ("", message, native.BUSY_DETAIL) else [message, detail]
    error.args = (": ".join(parts),)
    error.names, error.code = names, native.result_name(result).decode()


def loss(result: int, names: tuple[str, ...], max_hold_ms: int = 0, cause: str = "") -> LockLost:
    """Create the LockLost exception for a libpawl result, which must be a key of LOSS_REASONS."""
    error = LockLost()
    error.reason = LOSS_REASONS[result]
    message = ""
    if error.reason == "max_hold" and max_hold_ms > 0:
        message = (
            f"held for longer than its maximum hold time of {max_hold_ms / 1000:.10g} s; "
            f"{MAX_HOLD_ADVICE}"
        )
    _set_details(error, result, names, cause, message)
    return error


def rejection(names: tuple[str, ...], cause: str) -> LockLost:
    """Create the LockLost exception for a holder that a database has rejected."""
    error = LockLost(f"{describe(names)}: lost: {cause}")
    error.names, error.reason = names, "fenced"
    return error


def add_hint(error: Error, hint: str) -> None:
    error.args = (f"{error}. {hint}",)


def mark_stopped_commit(error: LockLost) -> None:
    """Record that pawl has rolled back a transaction for this loss."""
    vars(error)["_has_stopped_commit"] = True


def has_stopped_commit(error: LockLost) -> bool:
    return "_has_stopped_commit" in vars(error)


def error_for(result: int, names: tuple[str, ...] = (), saved_detail: bytes | None = None) -> Error:
    """Create the exception for the result of a failed libpawl call.

    Without `saved_detail`, call this right after the failure and on the same thread, because
    libpawl's error detail is thread-local, and the next call can overwrite it.
    """
    if result in LOSS_REASONS and result != native.ECLOSED:
        return loss(result, names)
    raw_detail = native.error_detail() if saved_detail is None else saved_detail
    detail = raw_detail.decode(errors="replace") if result != native.ECLOSED else ""
    kind = _BY_CLASS.get(native.result_class(result), StoreError)
    error = _BY_RESULT.get(result, kind)()
    _set_details(error, result, names, detail)
    return error


def check(result: int, names: tuple[str, ...] = ()) -> None:
    if result != native.OK:
        raise error_for(result, names)


def log_late_loss(error: LockLost) -> None:
    """Log a loss whose work has already ended.

    An exception could undo nothing then, and would only make the caller repeat the work.
    """
    risk = ". Its work has ended, and may have overlapped with the work of another holder"
    extra = {"lock_names": error.names, "lock_event": "lost"}
    logger.error("%s%s", error, "" if has_stopped_commit(error) else risk, extra=extra)
