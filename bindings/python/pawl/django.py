"""Middleware for Django, and locks that last as long as a transaction."""

# The imports of Django need their "type: ignore" only where its type stubs are not installed.
# mypy: no-warn-unused-ignores
import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Iterator
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction, sync_to_async  # type: ignore
from django.db.transaction import get_connection  # type: ignore
from django.http import HttpResponse  # type: ignore
from django.utils.deprecation import MiddlewareMixin  # type: ignore

from ._errors import LockLost, UsageError
from ._handle import Handle
from ._lock import Lock, acquire_until_end
from ._transactions.django import open_transaction
from ._transactions.enclosing import refuse_commits
from ._web.http import CONTENT_TYPE, HANDLED, Body, response_body
from ._web.request import RequestScope, current_scope

__all__ = ["ErrorMiddleware", "acquire_for_transaction"]


def acquire_for_transaction(lock: Lock, *, using: str | None = None) -> Handle:
    """Acquire a lock, and hold it until the outermost transaction.atomic() commits or rolls back.

    It needs neither a request nor the middleware. Later acquires in the same transaction re-enter,
    and other threads wait. If the lock is known to be lost at the commit, atomic() rolls back and
    raises LockLost. A loss that only the release finds is logged and counted, but not raised.

    Args:
        lock: From Client.lock(), with one name or several.
        using: The alias of the database. Default: "default".

    Returns:
        The handle, for its token and check(). pawl releases it before the on_commit() callbacks.

    Raises:
        UsageError: That database has no open transaction on this thread.
        Error: As for Lock.acquire().
    """
    if not hasattr(lock, "acquire"):
        raise TypeError(f"lock={lock!r}: must be the result of Client.lock()")
    connection = get_connection(using)
    transaction = open_transaction(connection)
    if not transaction:
        raise UsageError(
            f"{lock!r}: the database {connection.alias!r} has no open transaction. "
            "Call acquire_for_transaction() inside transaction.atomic()"
        )
    return acquire_until_end(lock, transaction)


class ErrorMiddleware(MiddlewareMixin):  # type: ignore
    """Holds a decorated view's lock until the request ends, and responds to lock errors.

    Add "pawl.django.ErrorMiddleware" to MIDDLEWARE, above any middleware that commits. It supports
    synchronous and async views. The status is the exception's http_status. A loss that is found
    after the commit is logged and counted, and does not replace the response.
    """

    def __init__(self, get_response: Any) -> None:
        super().__init__(get_response)
        # If the middleware below is async, process_view() would cost every request a thread switch.
        if not iscoroutinefunction(get_response):
            own: Any = getattr(self, "process_view", lambda *_: None)  # that of a subclass
            if iscoroutinefunction(own):
                own = async_to_sync(own)  # type: ignore
            self._own_process_view = own
            self.process_view = self._find_transactions

    def __call__(self, request: Any) -> Any:
        if iscoroutinefunction(self.get_response):
            return self._call_async(request)
        scope = _new_scope(request)
        try:
            with scope.entered():
                response = self.get_response(request)
        except BaseException:
            scope.close()
            raise
        if response.streaming:
            return _close_after_stream(scope, request, response)
        scope.close()
        return response

    async def _call_async(self, request: Any) -> Any:
        scope = _new_scope(request)
        try:
            with scope.entered():
                response = await self.get_response(request)
        except BaseException:
            # A disconnect cancels this task, but a synchronous view keeps running and commits. So
            # queue the release on the view's thread, where it runs only after the view has
            # finished.
            await asyncio.shield(sync_to_async(scope.close)())
            raise
        if response.streaming:
            return _close_after_stream(scope, request, response)
        await scope.close_async()
        return response

    def _find_transactions(self, *arguments: object) -> Any:
        # Django calls this on the thread of the synchronous middleware, even for an async view. Only
        # that thread can find the transactions that such middleware has opened.
        if scope := current_scope.get():
            scope.on_view_start()
        return self._own_process_view(*arguments)

    def process_exception(self, request: object, exception: Exception) -> HttpResponse | None:
        if not isinstance(exception, HANDLED):
            return None
        if isinstance(exception, LockLost):
            refuse_commits(exception)  # an async view has raised it on another thread
        return HttpResponse(
            response_body(exception), status=exception.http_status, content_type=CONTENT_TYPE
        )


def _new_scope(request: object) -> RequestScope:
    """Create the scope of a request, which holds the locks of decorated views until it ends.

    A function counts as a view if one of its first two arguments is the request, or Django REST
    framework's wrapper of it.
    """
    return RequestScope(
        lambda _, args: any(
            inspect.getattr_static(argument, "_request", argument) is request
            for argument in args[:2]
        )
    )


def _is_chunked(request: Any) -> bool:
    """Return whether the server marks the end of a streamed body, so that an abort is visible.

    WSGI does not provide this information. Gunicorn is known to use chunks, whereas uWSGI and
    runserver end a body by closing the connection.
    """
    if hasattr(request, "scope"):  # ASGI
        return bool(request.scope.get("http_version") != "1.0")
    return "gunicorn.socket" in request.META and request.META["SERVER_PROTOCOL"] != "HTTP/1.0"


def _close_after_stream(scope: RequestScope, request: Any, response: Any) -> Any:
    """Hold the request's locks until a streaming response has been sent, and return the response.

    The server reads the stream only after the middleware has returned, so the middleware cannot
    release the locks itself.
    """
    body = Body(
        request.method, response.status_code, response.get("Content-Length"), _is_chunked(request)
    )

    held_back: list[bytes] = []
    stream_closers = list(response._resource_closers)  # noqa: SLF001

    def ready_after(chunk: bytes) -> list[bytes]:
        """Return the chunks that may be sent while the request holds its locks."""
        # Abort for a lost lock only if the client would see the response as incomplete. Never abort
        # before the first byte, because the client would then send the request again.
        if body.sent_bytes and body.looks_incomplete:
            scope.check()
        body.sent_bytes += len(chunk)
        held_back.append(chunk)
        # A client that has the whole body sends its next request, which would find the lock busy.
        if body.is_at_known_end:
            return []
        ready, held_back[:] = held_back[:], []
        return ready

    def finish() -> None:
        # The close() of a stream may commit, so it comes before the release. Like Django, call it
        # only once, and ignore its exceptions.
        for close in stream_closers:
            with contextlib.suppress(Exception):
                response._resource_closers.remove(close)  # noqa: SLF001
                close()
        scope.close()

    # Both wrappers release the locks themselves. The server closes the request only after the client
    # has the whole response. Under ASGI, Django never closes a response whose stream has failed.
    def chunks(content: Iterator[bytes]) -> Iterator[bytes]:
        try:
            while True:
                with scope.entered():
                    chunk = next(content, None)
                if chunk is None:
                    break
                yield from ready_after(chunk)
        except Exception:
            finish()
            yield from held_back
            raise
        finish()
        yield from held_back

    async def chunks_async(content: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        failure = None
        try:
            while True:
                with scope.entered():
                    chunk = await anext(content, None)
                if chunk is None:
                    break
                for ready in ready_after(chunk):
                    yield ready
        except Exception as error:
            failure = error
        await sync_to_async(finish)()
        for ready in held_back:
            yield ready
        if failure:
            raise failure

    # Without locks, leave the stream unwrapped, so that a FileResponse can still use sendfile.
    if not scope.has_scoped_locks:
        scope.close()
        return response
    content = response.streaming_content
    response.streaming_content = (
        chunks_async(content) if isinstance(content, AsyncIterator) else chunks(content)
    )
    # Release the locks when the request is closed, not the response. Outer middleware can replace
    # this response, for example with a 304, and then nothing closes it. Django always closes the
    # request.
    cleanup = contextlib.ExitStack()
    cleanup.callback(request.close)
    cleanup.callback(scope.close)
    request.close = cleanup.close
    return response
