"""Middleware for FastAPI, Starlette and other ASGI frameworks."""

import inspect
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from . import _request
from ._errors import Error, LockLost, UsageError
from ._frameworks import FASTAPI_REPLACEMENT
from ._hold import logging_late_loss
from ._http import CONTENT_TYPE, HANDLED, Body, response_body

__all__ = ["ErrorMiddleware"]


class ErrorMiddleware:
    """Responds to lock errors with the exception's http_status.

    Install it with `app.add_middleware(pawl.asgi.ErrorMiddleware)`, after any other middleware.
    A loss that is known before the response gives 503, and one during the response aborts it. Once
    the response looks complete to the client, a loss is only logged and counted.
    """

    def __init__(self, app: Callable[..., Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = _request.RequestScope(lambda function, _: _refuse_endpoint(self, scope, function))
        response = _Response(scope, request, send)
        try:
            try:
                with _request.entered(request):
                    await self.app(scope, receive, response.send)
                if response.loss:  # the application has caught it, but has not responded
                    raise response.loss
            finally:
                await request.close_async()
        except Exception as raised:
            error = response.loss or raised  # Starlette can replace an exception of send()
            if response.has_ended:
                # The server would close the connection, which may carry the next request by now.
                with logging_late_loss():
                    raise
            elif response.has_started or not isinstance(error, HANDLED):
                raise
            else:
                await response.send_error(error)


def _refuse_endpoint(app: Any, scope: Any, function: Callable[..., Any]) -> bool:
    """Raise UsageError for a decorated endpoint. No other function's lock is kept: return False."""
    # Starlette's router sets "endpoint", but in a copy if an inner middleware has copied the scope.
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
    """`node` is an application, middleware, a mount, a route or an endpoint."""
    yield getattr(node, "endpoint", node)
    routes = getattr(node, "routes", None)
    children = routes if routes and isinstance(routes, list) else [getattr(node, "app", None)]
    for child in children:
        if child is not None:
            yield from _endpoints_below(child)


class _Response:
    """Checks the request's locks before each part of a successful response.

    A lock can last into the response, as that of an asynchronous dependency or of a stream does.

    Under a lock, the headers wait for the first part of the body. A server may buffer them, and an
    abort would then close the connection before the first byte, which makes clients resend.
    """

    has_started = False
    has_ended = False
    loss: LockLost | None = None  # has interrupted this response
    _body: Body | None = None  # only of a successful response
    _start: Any = None  # the message with the headers, until it is sent

    def __init__(self, scope: Any, request: _request.RequestScope, send: Any) -> None:
        self._scope, self._request, self._send = scope, request, send

    async def send(self, message: Any) -> None:
        if message["type"] == "http.response.start" and not self.has_started:
            self._begin(message)
            self._check()
            if not self._request.uses_locks:
                await self._send_start()
            return
        self._check()
        await self._send_start()
        await self._send(message)
        if self._body:
            self._body.sent_bytes += len(message.get("body", b""))
        self.has_ended = self.has_started and not message.get("more_body")

    def _begin(self, message: Any) -> None:
        headers = list(message.get("headers", ()))  # it may be an iterator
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

    async def _send_start(self) -> None:
        if start := self._start:
            self._start, self.has_started = None, True
            await self._send(start)

    async def send_error(self, error: Error) -> None:
        await self._send(
            {
                "type": "http.response.start",
                "status": error.http_status,
                "headers": [(b"content-type", CONTENT_TYPE.encode())],
            }
        )
        await self._send({"type": "http.response.body", "body": response_body(error)})
