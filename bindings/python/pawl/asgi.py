"""Middleware for FastAPI, Starlette and other ASGI frameworks."""

import asyncio
import inspect
import sys
from collections.abc import Awaitable, Callable
from typing import Any

from . import _request
from ._background import BackgroundWork
from ._errors import Error, LockLost
from ._hold import logging_late_loss
from ._http import CONTENT_TYPE, HANDLED, Body, response_body
from ._thread_pool import ThreadPool

__all__ = ["ErrorMiddleware"]


class ErrorMiddleware:
    """Keeps a decorated endpoint's lock until the request ends, and responds to lock errors.

    Install it with `app.add_middleware(pawl.asgi.ErrorMiddleware)`, after any middleware that
    commits. The status is the exception's http_status. A loss that is known before the response
    gives 503, and one during the response aborts it. Once the response looks complete to the
    client, a loss is only logged and counted.
    """

    def __init__(self, app: Callable[..., Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        request = _request.RequestScope(lambda function, _: _is_endpoint(scope, function))
        response = _Response(scope, request, send)
        request.is_own_code = lambda is_acquirer: _is_called_by_pipeline(
            default=is_acquirer and not response.has_ended
        )
        if (threads := sys.modules.get("anyio.to_thread")) and asyncio._get_running_loop():
            request.thread_pool = ThreadPool(threads.current_default_thread_limiter())
            request.background = BackgroundWork()
        try:
            try:
                with _request.entered(request):
                    await self.app(scope, receive, response.send)
                if response.loss:  # the application has caught it, but has not responded
                    raise response.loss
            finally:
                await request.close_async()
                if request.background:
                    await request.background.finish()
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


def _is_endpoint(scope: Any, function: Callable[..., Any]) -> bool | None:
    endpoint = scope.get("endpoint")  # set by Starlette's router
    if endpoint is None:  # another framework, or an inner middleware has copied the scope
        return None
    if isinstance(endpoint, type):
        endpoint = getattr(endpoint, scope["method"].lower(), None)
    return endpoint is not None and inspect.unwrap(endpoint) is inspect.unwrap(function)


def _is_called_by_pipeline(default: bool) -> bool:
    """True in middleware, a dependency or a streamed body. False in Starlette's background task.

    Only the call stack tells them apart: they share the request's context, its task and its threads.
    FastAPI runs a synchronous dependency's commit through contextlib, on a worker thread of AnyIO.
    """
    frame, callee = sys._getframe(1).f_back, ""
    while frame:
        module = frame.f_globals.get("__name__", "")
        package = module.partition(".")[0]
        if package in ("starlette", "fastapi") or module == __name__:
            return not module.endswith(".background")
        if package == "anyio" and callee == "contextlib.__exit__":
            return True
        callee = f"{module}.{frame.f_code.co_name}"
        frame = frame.f_back
    return default


class _Response:
    """Checks the request's locks before each part of a successful response.

    Nothing cancels a synchronous dependency, and its block ends only after the response.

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
