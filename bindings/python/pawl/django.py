"""Middleware for Django."""

# Django has type stubs only in some environments.
# mypy: no-warn-unused-ignores
import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Iterator
from typing import Any

from asgiref.sync import iscoroutinefunction, sync_to_async  # type: ignore
from django.http import HttpResponse  # type: ignore
from django.utils.deprecation import MiddlewareMixin  # type: ignore

from . import _request
from ._errors import Error, LockLost
from ._http import CONTENT_TYPE, HANDLED, response_body
from ._request import RequestScope

__all__ = ["ErrorMiddleware"]


class ErrorMiddleware(MiddlewareMixin, _request.Middleware):  # type: ignore
    """Keeps a decorated view's lock until the request ends, and responds to lock errors.

    Add "pawl.django.ErrorMiddleware" to MIDDLEWARE, above any middleware that commits. It supports
    synchronous and async views. The status is the exception's http_status.
    """

    def __call__(self, request: Any) -> Any:
        if iscoroutinefunction(self.get_response):
            return self._call_async(request)
        scope = _new_scope(request)
        try:
            with _request.entered(scope):
                response = self.get_response(request)
        except BaseException:
            scope.close()
            raise
        if response.streaming:
            return _close_after_stream(scope, request, response)
        return _unless_lost(response, scope.close())

    async def _call_async(self, request: Any) -> Any:
        scope = _new_scope(request)
        try:
            with _request.entered(scope):
                response = await self.get_response(request)
        except BaseException:
            # A disconnect cancels this task, but a synchronous view goes on and commits. So the
            # release takes its turn on the view's thread.
            await asyncio.shield(sync_to_async(scope.close)())
            raise
        if response.streaming:
            return _close_after_stream(scope, request, response)
        return _unless_lost(response, await scope.close_async())

    def process_exception(self, request: object, exception: Exception) -> HttpResponse | None:
        return _error_response(exception) if isinstance(exception, HANDLED) else None


def _new_scope(request: object) -> RequestScope:
    """A view is a function or method that takes the request, or REST framework's wrapper of it."""
    return RequestScope(
        lambda _, args: any(
            inspect.getattr_static(argument, "_request", argument) is request
            for argument in args[:2]
        )
    )


def _error_response(error: Error) -> HttpResponse:
    return HttpResponse(response_body(error), status=error.http_status, content_type=CONTENT_TYPE)


def _unless_lost(response: Any, lost: LockLost | None) -> Any:
    return _error_response(lost) if lost and response.status_code < 400 else response


def _close_after_stream(scope: RequestScope, request: Any, response: Any) -> Any:
    """The server iterates the response after the middleware has returned, and then closes it."""

    def chunks(content: Iterator[bytes]) -> Iterator[bytes]:
        while True:
            with _request.entered(scope):
                chunk = next(content, None)
            scope.check()
            if chunk is None:
                return
            yield chunk

    async def chunks_async(content: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        while True:
            with _request.entered(scope):
                chunk = await anext(content, None)
            scope.check()
            if chunk is None:
                return
            yield chunk

    if not scope.keeps_locks:  # a wrapped FileResponse could not use sendfile
        scope.close()
        return response
    content = response.streaming_content
    response.streaming_content = (
        chunks_async(content) if isinstance(content, AsyncIterator) else chunks(content)
    )
    # Outer middleware can replace this response, as with 304, and then nothing closes it. But
    # Django always closes the request, together with the response that it has sent.
    cleanup = contextlib.ExitStack()
    cleanup.callback(request.close)
    cleanup.callback(scope.close)
    request.close = cleanup.close
    return response
