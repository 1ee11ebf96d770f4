"""Helpers for HTTP responses that the ASGI and Django middleware share."""

import json

from .._errors import Error, InvalidLockName, LockBusy, LockLost, StoreError, logger

HANDLED = (InvalidLockName, LockBusy, LockLost, StoreError)
CONTENT_TYPE = "application/problem+json"


def response_body(error: Error) -> bytes:
    """Return the JSON body of the response for a lock error, and log the cause of a 503.

    The body omits the exception's message, which may reveal a lock name or a server address.
    """
    if isinstance(error, LockBusy):
        title = "The resource is in use by another request."
    elif isinstance(error, InvalidLockName):
        title = "A value that identifies the resource is missing or invalid."
    else:
        logger.warning("%s", error, extra={"lock_names": error.names})
        title = (
            "The request lost its lock, and may have been partly executed."
            if isinstance(error, LockLost)
            else "The lock service is unavailable."
        )
    return json.dumps({"title": title, "status": error.http_status}).encode()


class Body:
    """Counts the bytes sent of a response, to know whether the client would notice an abort.

    After a lock is lost, a response is aborted only if the client would see it as incomplete.
    `is_chunked` means that the server marks the end of the body, instead of just closing the
    connection.
    """

    def __init__(
        self, method: str, status: int, content_length: str | bytes | None, is_chunked: bool
    ) -> None:
        self.sent_bytes = 0
        self._length = "0" if method == "HEAD" or status in (204, 304) else content_length
        self._is_chunked = is_chunked

    @property
    def is_at_known_end(self) -> bool:
        """Whether the client needs no further byte, and no end marker, to have the whole body."""
        return self._length is not None and self.sent_bytes == int(self._length)

    @property
    def looks_incomplete(self) -> bool:
        """Whether the client would see the body as incomplete if the connection closed now."""
        return self._is_chunked if self._length is None else self.sent_bytes < int(self._length)
