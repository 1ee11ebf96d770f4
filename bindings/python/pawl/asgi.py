"""Middleware for FastAPI, Starlette and other ASGI frameworks."""

import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from . import _request
from ._errors import Error, LockLost
from ._http import CONTENT_TYPE, HANDLED, response_body

__all__ = ["ErrorMiddleware"]


class ErrorMiddleware:
    """Keeps a decorated endpoint's lock until the request ends, and responds to lock errors.

    Install it with `app.add_middleware(pawl.asgi.ErrorMiddleware)`, after any middleware that
    commits. The status is the exception's http_status. A request that has lost a lock cannot send
    a successful response. If the response has already started, the exception propagates to the
    server, which aborts it.
    """

    def __init__(self, app: Callable[..., Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = _request.RequestScope(lambda function, _: _is_endpoint(scope, function))
        response = _Response(request, send)
        try:
            try:
                with _request.entered(request):
                    await self.app(scope, receive, response.send)
            finally:
                await request.close_async()  # a loss is logged
        except Exception as raised:
            error = response.loss or raised  # Starlette can replace an exception of send()
            if response.status or not isinstance(error, HANDLED):
                raise
            await response.send_error(error)


def _is_endpoint(scope: Any, function: Callable[..., Any]) -> bool | None:
    endpoint = scope.get("endpoint")  # set by Starlette's router
    if endpoint is None:  # another framework, or an inner middleware has copied the scope
        return None
    if isinstance(endpoint, type):
        endpoint = getattr(endpoint, scope["method"].lower(), None)
    return endpoint is not None and inspect.unwrap(endpoint) is inspect.unwrap(function)


class _Response:
    """Checks the request's locks before each part of a successful response.

    Nothing cancels a synchronous dependency, and its block ends only after the response.
    """

    status = 0  # until the response has started
    loss: LockLost | None = None

    def __init__(self, request: _request.RequestScope, send: Any) -> None:
        self._request, self._send = request, send

    async def send(self, message: Any) -> None:
        status = message.get("status", self.status)
        if status < 400:
            try:
                self._request.check()
            except LockLost as error:
                self.loss = error
                raise
        self.status = status
        await self._send(message)

    async def send_error(self, error: Error) -> None:
        await self._send(
            {
                "type": "http.response.start",
                "status": error.http_status,
                "headers": [(b"content-type", CONTENT_TYPE.encode())],
            }
        )
        await self._send({"type": "http.response.body", "body": response_body(error)})
