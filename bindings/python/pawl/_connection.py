"""One process's native client, and the thread that delivers its completions."""

from __future__ import annotations

import _thread
import asyncio
import atexit
import collections
import contextlib
import ctypes
import functools
import itertools
import logging
import math
import os
import selectors
import sys
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any, Protocol, TypeVar

from . import _credentials, _green
from . import _native as native
from ._errors import MAX_HOLD_ADVICE, UsageError, check, logger
from ._records import Event

_Result = TypeVar("_Result")
# Receives the result, and the address of the lock if one was granted.
Completion = Callable[[int, "int | None"], None]

_LOG_LEVELS = (logging.ERROR, logging.WARNING, logging.INFO, logging.DEBUG)
_LOG_KINDS = {
    value: name.removeprefix("LOG_KIND_").lower()
    for name, value in vars(native).items()
    if name.startswith("LOG_KIND_")
}
SIGNAL_CHECK_S = 0.2  # on Windows, Ctrl-C does not interrupt a wait
_GREEN_POLL_S = 0.05
_EXIT_TIMEOUT_S = 5  # a credentials callback or a log handler may be stuck
_open: set[Connection] = set()


class LossListener(Protocol):
    """What is needed to find the holds of a lock and notify them."""

    names: tuple[str, ...]
    _pointer: native.LockPointer

    def token_for(self, name: str) -> int: ...

    def _on_loss(self, result: int) -> None: ...


class ThreadWaiter:
    """Lets a thread or greenlet wait for a completion.

    Unlike threading.Event, it has no internal lock that a signal handler could leave locked.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._is_done = False  # also ends the wait if a signal kills the greenlet that wakes it
        self._pending = threading.Lock()
        self._pending.acquire()

    def wake(self) -> None:
        self._is_done = True
        self._connection.run_or_defer(self._pending.release)

    def wait(self) -> None:
        while not self._is_done:
            self._pending.acquire(timeout=SIGNAL_CHECK_S)


class TaskWaiter:
    """Lets an asyncio task wait for a completion, by awaiting `future`."""

    def __init__(self) -> None:
        self.future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake(self) -> None:
        call_in_loop(self.future.get_loop(), self._resolve)

    def _resolve(self) -> None:
        if not self.future.done():
            self.future.set_result(None)


def call_in_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    with contextlib.suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(function)


class Connection:
    """Under gevent and eventlet, the dispatch thread is a greenlet."""

    def __init__(
        self,
        url: bytes,
        shared_options: native.ClientOptions,
        credentials: _credentials.Callback | None,
    ) -> None:
        self.is_green = _green.is_active()
        self.store_responds = False  # as of the last acquire
        self.ids = itertools.count(1)
        # Without this reference, `if lock.try_acquire(): work()` would release before the work.
        self.handles: dict[int, LossListener] = {}
        self.repeated_tries: collections.Counter[str] = collections.Counter()
        self.on_event = native.EventCallback(self._on_event)
        self._on_log = native.LogCallback(self._log)
        self._on_acquired = native.AcquireCallback(self._complete)
        self._on_released = native.DoneCallback(self._complete)
        self._completions: dict[int, Completion] = {}
        self._deferred: collections.deque[Callable[[], object]] = collections.deque()
        self._pid = os.getpid()
        self._closing = self._exiting = self._has_warned = False

        options = native.ClientOptions.from_buffer_copy(shared_options)
        options.log = self._on_log
        if credentials:
            options.credentials = self._on_credentials = native.CredentialsCallback(
                functools.partial(self._supply, _credentials.CredentialsSource(credentials))
            )
        self._pointer: native.ClientPointer | None = native.ClientPointer()
        check(native.client_open(url, options, self._pointer))
        self._address = self._pointer.value
        # A wait may begin with a try only if that overtakes no waiter and costs no extra request.
        needed = native.CAP_FIFO | native.CAP_FAST_TRY
        self.may_try_first = (native.client_capabilities(self._pointer) & needed) == needed
        _open.add(self)
        try:
            # Not a Thread, whose bookkeeping fails after a late monkey patch or a green fork.
            _thread.start_new_thread(self._run, ())
        except RuntimeError:  # out of threads
            self._shut_down()
            raise

    # ---- Calls ----

    def call(self, function: Callable[..., int], *arguments: object) -> int:
        """Call a function that takes the client.

        The client stays open while its pointer is referenced. No variable may hold the pointer,
        because a traceback would keep that variable.
        """
        result = function(self._pointer, *arguments)
        return native.ECLOSED if result == native.EINVAL and self._pointer is None else result

    def blocking(self, function: Callable[[], _Result]) -> _Result:
        """Run a function that blocks inside libpawl, without blocking other greenlets."""
        return _green.run_in_thread(function) if self.is_green else function()

    def warn_if_in_event_loop(self) -> None:
        if asyncio._get_running_loop() and not self.is_green and not self._has_warned:
            self._has_warned = True
            logger.warning(
                "a synchronous acquire is blocking the event loop: use `async with` or "
                "acquire_async()",
                stack_info=True,
            )

    def start_acquire(
        self,
        names: native.Names,
        count: int,
        options: native.LockOptions,
        cancel_id: ctypes.c_uint64,
        completion: Completion,
    ) -> None:
        number = next(self.ids)
        self._completions[number] = completion
        if result := self.call(
            native.acquire_async, names, count, options, self._on_acquired, number, cancel_id
        ):
            self._complete(number, result)

    def start_release(self, pointer: native.LockPointer, completion: Completion) -> None:
        number = next(self.ids)
        self._completions[number] = completion
        if result := native.lock_release_async(pointer, self._on_released, number):
            self._complete(number, result)

    def _complete(self, number: int, result: int, address: int | None = None) -> None:
        if completion := self._completions.pop(number, None):
            completion(result, address)

    # ---- Callbacks on other threads ----

    def run_or_defer(self, function: Callable[[], object]) -> None:
        """Real threads must not use the locks of greenlets, so they leave that to a greenlet."""
        if self.is_green:
            self._deferred.append(function)
        else:
            function()

    def _log(self, _: None, level: int, kind: int, line: bytes) -> None:
        text = line.decode(errors="replace")
        if kind in (native.LOG_KIND_MAX_HOLD_NEAR, native.LOG_KIND_MAX_HOLD_LOST):
            text += f"; {MAX_HOLD_ADVICE}"
        log = functools.partial(
            logger.log,
            _LOG_LEVELS[level - native.LOG_ERROR],
            "%s",
            text,
            extra={"log_kind": _LOG_KINDS.get(kind, "other")},
        )
        self.run_or_defer(log)

    def _supply(self, source: _credentials.CredentialsSource, _: None, target: int) -> None:
        if not self.is_green:
            return _credentials.supply(target, source.fetch())
        fetched: list[_credentials.Values | None] = []
        self._deferred.append(lambda: fetched.append(source.fetch()))
        while not fetched and self._pointer is not None:
            _green.original("time", "sleep")(_GREEN_POLL_S)
        _credentials.supply(target, fetched[0] if fetched else None)

    def _on_event(self, handle_id: int, _: int, event: int, result: int) -> None:
        """Always defers: a thread that was started here would inherit a mask of all signals."""
        if event in (native.EVENT_EXPIRING, native.EVENT_LOST):
            if handle := self.handles.get(handle_id):
                self._deferred.append(functools.partial(handle._on_loss, result))
                self.call(native.client_wake)
            if event == native.EVENT_LOST:
                self.handles.pop(handle_id, None)

    # ---- The dispatch thread ----

    def _run(self) -> None:
        try:
            if self.is_green:
                self._dispatch_in_greenlet()
            else:
                while not self._closing:
                    native.client_dispatch(self._address, native.FOREVER)
                    self._run_deferred()
        finally:
            self._shut_down()

    def _dispatch_in_greenlet(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(native.client_fd(self._address), selectors.EVENT_READ)
            is_ready = False
            # Unlike a thread, a greenlet also continues in a forked child.
            while not self._closing and self._pid == os.getpid():
                try:
                    if is_ready:
                        _green.run_without_signals(lambda: self.call(native.client_dispatch, 0))
                    while self._deferred:  # each in a greenlet of its own, because it may wait
                        _thread.start_new_thread(self._deferred.popleft(), ())
                    is_ready = bool(selector.select(_GREEN_POLL_S))
                except (KeyboardInterrupt, SystemExit) as error:
                    # A signal handler raises in whichever greenlet is running. If this one ended,
                    # the client would close while the application is still finishing its work.
                    _green.raise_in_application(error)

    def _run_deferred(self) -> None:
        while self._deferred:
            self._deferred.popleft()()

    def _shut_down(self) -> None:
        """End all waits, and leave held locks to expire, because their work may be running."""
        in_use, self._pointer = weakref.ref(self._pointer), None
        try:
            if self._pid == os.getpid():
                while in_use() is not None:
                    time.sleep(0.001)
                native.client_detach(self._address)
                self._notify_holders()
        finally:
            _open.discard(self)
            for number in self._completions.copy():
                self._complete(number, native.ECLOSED)

    def _notify_holders(self) -> None:
        self._run_deferred()
        handles, self.handles = self.handles, {}
        if not self._exiting:
            for handle in handles.copy().values():
                if handle._pointer:
                    handle._on_loss(native.ECLOSED)

    def close_soon(self) -> None:
        """Takes no Python lock, so the garbage collector can call it on any thread."""
        self._closing = True
        self.call(native.client_wake)

    def close(self, exiting: bool = False) -> None:
        self._exiting = exiting
        self.close_soon()
        deadline = time.monotonic() + (_EXIT_TIMEOUT_S if exiting else math.inf)
        while self in _open and self._pid == os.getpid() and time.monotonic() < deadline:
            time.sleep(0.001)


class Connector:
    """What a client shares with its locks. It opens a Connection in each process that needs one."""

    def __init__(
        self,
        url: bytes,
        options: native.ClientOptions,
        credentials: _credentials.Callback | None,
        observer: Callable[[Event], object] | None,
    ) -> None:
        self.wait_ms: int = options.wait_ms
        self.observer = observer
        self._url = url
        self._options = options
        self._credentials = credentials
        self._closed = False
        self._connections: dict[object, Connection] = {}
        uwsgi: Any = sys.modules.get("uwsgi")
        if not getattr(uwsgi, "has_threads", True):
            raise UsageError(
                "pawl needs threads, which uWSGI has disabled: start uWSGI with --enable-threads, "
                "or set enable-threads = true in its configuration"
            )
        if hasattr(uwsgi, "worker_id") and uwsgi.worker_id() == 0:
            # uWSGI's master forks without the GIL. If one of our threads had it at that moment, the
            # worker would wait for it forever. So only check the URL and the options here.
            Connection(url, options, credentials).close()
        else:
            self.connection()

    def connection(self) -> Connection:
        # A connection works neither in a forked child nor after gevent or eventlet patch threads.
        key = (os.getpid(), _thread.get_ident)
        if key not in self._connections:
            if self._closed:
                check(native.ECLOSED)
            connection = Connection(self._url, self._options, self._credentials)
            finalizer: Any = weakref.finalize(self, connection.close_soon)
            finalizer.atexit = False  # an exit must not notify holders
            if self._connections.setdefault(key, connection) is not connection:
                connection.close()  # another thread was faster
        return self._connections[key]

    def close(self) -> None:
        self._closed = True
        for connection in self._connections.copy().values():
            connection.close()


@atexit.register
def _close_all() -> None:
    for connection in _open.copy():
        connection.close(exiting=True)
