"""Middleware for FastAPI and Starlette."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from ._errors import Error, LockLost, UsageError, has_stopped_commit, log_late_loss
from ._web.frameworks import FASTAPI_REPLACEMENT
from ._web.http import CONTENT_TYPE, HANDLED, Body, response_body
from ._web.request import RequestScope

__all__ = ["ErrorMiddleware"]

# How long a finished response waits for the release of the request's locks. The limit keeps the
# client from waiting for background tasks, which run before a dependency releases its lock.
_RELEASE_TIMEOUT_S = 0.5


class ErrorMiddleware:
    """Converts lock errors to HTTP responses, with the exception's http_status.

    Install it with `app.add_middleware(pawl.asgi.ErrorMiddleware)`, after any middleware that
    commits. Add CORSMiddleware after it, or a browser hides these responses from a page on another
    origin.

    If a lock is lost before the response starts, the client gets 503. If it is lost during the
    response, the response is aborted. Once the response looks complete to the client, a loss is
    only logged and counted.
    """

    def __init__(self, app: Callable[..., Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = RequestScope(lambda function, _: _refuse_endpoint(self, scope, function))
        response = _Response(scope, request, send)
        try:
            try:
                with request.entered():
                    await self.app(scope, receive, response.send)
                # The application has caught the LockLost from send(), but has not sent an error
                # response.
                if response.loss:
                    raise response.loss
            except LockLost as lost:
                # A dependency commits after the endpoint has produced its successful response.
                if has_stopped_commit(lost):
                    response.withdraw()
                raise
            finally:
                await request.close_async()
                await response.flush()
        except Exception as raised:
            # Prefer the loss that send() raised, because Starlette can replace it with another
            # exception.
            error = response.loss or raised
            if response.has_ended:
                # The response is complete, so only log a lost lock. An exception would make the
                # server close the connection, which may already carry the client's next request.
                if not isinstance(raised, LockLost):
                    raise
                log_late_loss(raised)
            elif response.has_started or not isinstance(error, HANDLED):
                raise
            else:
                await response.send_error(error)


def _refuse_endpoint(app: Any, scope: Any, function: Callable[..., Any]) -> bool:
    """Raise UsageError if the function with the lock decorator is an endpoint.

    Its lock would be released before a dependency or middleware commits. For any other function
    return False, which means that its lock is not scoped to the request.
    """
    # Starlette's router sets scope["endpoint"]. If an inner middleware has copied the scope, that
    # key is missing here, so search all routes of the application instead.
    for endpoint in _endpoints_below(scope.get("endpoint") or scope.get("app") or app):
        if isinstance(endpoint, type):
            endpoint = getattr(endpoint, scope["method"].lower(), None)
        if endpoint and inspect.unwrap(endpoint) is inspect.unwrap(function):
            raise UsageError(
                f"the lock of the decorated endpoint {function.__name__} would end before a "
                f"dependency or middleware commits. {FASTAPI_REPLACEMENT}"
            )
    return False


def _endpoints_below(node: Any) -> Iterator[Any]:
    """Yield every possible endpoint under an application, middleware, mount or route."""
    yield getattr(node, "endpoint", node)
    # Newer versions of FastAPI wrap an included router, where older ones copy its routes.
    routes = getattr(getattr(node, "original_router", node), "routes", None)
    children = routes if routes and isinstance(routes, list) else [getattr(node, "app", None)]
    for child in children:
        if child is not None:
            yield from _endpoints_below(child)


class _Response:
    """Wraps send(), and checks the request's locks before each part of a successful response.

    A lock can still be held during the response, for example by an async dependency or a stream. In
    that case, the headers are held back until the first part of the body. A server may buffer the
    headers, so aborting after them could close the connection before the first byte, and clients
    would then send the request again.

    The end of the response is held back until the release too. Otherwise the client's next request
    could find the lock busy.
    """

    has_started = False
    has_ended = False
    # The loss that send() has raised for this response, if any.
    loss: LockLost | None = None
    # None for an error response (status 400 or above), which a lost lock does not interrupt.
    _body: Body | None = None
    _start: Any = None  # the message with the headers, until it is queued
    _late_flush: asyncio.Task[None] | None = None
    _is_overdue = False  # _late_flush has begun to send

    def __init__(self, scope: Any, request: RequestScope, send: Any) -> None:
        self._scope, self._request, self._send = scope, request, send
        self._queue: list[Any] = []

    async def send(self, message: Any) -> None:
        if message["type"] == "http.response.start" and not self.has_started:
            self._begin(message)
            self._check()
            if not self._request.uses_locks:
                self._queue_start()
                await self.flush()
            return
        self._check()
        self._queue_start()
        self._queue.append(message)
        if self._body:
            self._body.sent_bytes += len(message.get("body", b""))
        self.has_ended = self.has_started and not message.get("more_body")
        if not self._holds_back(message):
            await self.flush()
        if self.has_ended:
            self._request.stop_running()  # background tasks follow

    def _holds_back(self, message: Any) -> bool:
        """Return whether the message would complete the response while a lock is still held."""
        if message["type"] not in ("http.response.body", "http.response.pathsend"):
            return False
        if not self.has_started or self._late_flush or not self._request.uses_locks:
            return False
        if not self.has_ended:
            return bool(self._body and self._body.is_at_known_end)
        if asyncio._get_running_loop():  # there is none under Trio
            self._late_flush = asyncio.create_task(self._flush_later())
        return bool(self._late_flush)

    def withdraw(self) -> None:
        """Drop a successful response if all of it is still held back."""
        if self._body and self._queue and self._queue[0]["type"] == "http.response.start":
            self._queue = []
            self.has_started = self.has_ended = False

    async def _flush_later(self) -> None:
        await asyncio.sleep(_RELEASE_TIMEOUT_S)
        self._is_overdue = True
        await self._send_queue()

    async def flush(self) -> None:
        """Send the messages that were held back."""
        if task := self._late_flush:
            self._late_flush = None
            if self._is_overdue:
                await task
            else:
                task.cancel()
        await self._send_queue()

    async def _send_queue(self) -> None:
        messages, self._queue = self._queue, []
        for message in messages:
            await self._send(message)

    def _begin(self, message: Any) -> None:
        headers = list(message.get("headers", ()))  # an iterator could be read only once
        self._start = {**message, "headers": headers}
        if message["status"] >= 400:
            self._body = self.loss = None
            return
        length = next((value for name, value in headers if name.lower() == b"content-length"), None)
        is_chunked = self._scope.get("http_version") != "1.0"
        self._body = Body(self._scope["method"], message["status"], length, is_chunked)

    def _check(self) -> None:
        if self.loss:
            raise self.loss
        if self._body and (not self.has_started or self._body.looks_incomplete):
            try:
                self._request.check()
            except LockLost as error:
                self.loss = error
                raise

    def _queue_start(self) -> None:
        if start := self._start:
            self._start, self.has_started = None, True
            self._queue.append(start)

    async def send_error(self, error: Error) -> None:
        status, headers = error.http_status, [(b"content-type", CONTENT_TYPE.encode())]
        await self._send({"type": "http.response.start", "status": status, "headers": headers})
        await self._send({"type": "http.response.body", "body": response_body(error)})
