"""Each process's libpawl client, and the dispatch thread that delivers its asynchronous results."""

from __future__ import annotations

import _thread
import asyncio
import atexit
import collections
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
# The callback of an asynchronous call. It receives libpawl's result code, and the address of the
# native lock if one was acquired.
Completion = Callable[[int, "int | None"], None]

_LOG_LEVELS = (logging.ERROR, logging.WARNING, logging.INFO, logging.DEBUG)
_LOG_KINDS = {
    value: name.removeprefix("LOG_KIND_").lower()
    for name, value in vars(native).items()
    if name.startswith("LOG_KIND_")
}
# Only the log gives this advice. Code that gets LockLost is still running, so it has not missed its
# release.
_MISSED_RELEASE_ADVICE = "if the work has already ended, release() was not called: use `with`"
# Blocking waits wake up this often to let Python handle signals. On Windows, Ctrl-C does not
# interrupt a wait.
SIGNAL_CHECK_S = 0.2
_GREEN_POLL_S = 0.05
# The most completed calls that are collected before their callers are woken. Under load, one
# dispatch can go on for thousands of calls.
_BATCH_MAX = 32
# How long the interpreter's exit waits for a client to close. Without a limit, a stuck credentials
# callback or log handler would hang the exit.
_EXIT_TIMEOUT_S = 5
_open: set[Connection] = set()


class LossListener(Protocol):
    """The members of Hold that are needed to find a lock's holders and notify them of a loss."""

    names: tuple[str, ...]
    _pointer: native.LockPointer

    def token_for(self, name: str) -> int: ...

    def _on_loss(self, result: int) -> None: ...


class ThreadWaiter:
    """Lets a thread or greenlet wait until an asynchronous libpawl call has completed.

    threading.Event is not used, because an exception from a signal handler could leave its internal
    lock locked.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # wait() polls this flag, so it returns even if a signal kills the greenlet that should
        # release _pending.
        self._is_done = False
        self._pending = threading.Lock()
        self._pending.acquire()

    def wake(self) -> None:
        self._is_done = True
        self._connection.run_or_defer(self._pending.release)

    def wait(self) -> None:
        while not self._is_done:
            self._pending.acquire(timeout=SIGNAL_CHECK_S)


class TaskWaiter:
    """Lets an asyncio task await `future` until an asynchronous libpawl call has completed."""

    def __init__(self) -> None:
        self.future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake(self) -> None:
        call_in_loop(self.future.get_loop(), _resolve, [self.future])


Waiter = ThreadWaiter | TaskWaiter


def _resolve(futures: list[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)


def _wake_all(waiters: list[Waiter]) -> None:
    """Wake each event loop only once, because a wakeup costs more than the rest of a completion."""
    by_loop: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
    for waiter in waiters:
        if isinstance(waiter, TaskWaiter):
            by_loop.setdefault(waiter.future.get_loop(), []).append(waiter.future)
        else:
            waiter.wake()
    for loop, futures in by_loop.items():
        call_in_loop(loop, _resolve, futures)


def call_in_loop(
    loop: asyncio.AbstractEventLoop, function: Callable[..., object], *arguments: object
) -> None:
    try:
        loop.call_soon_threadsafe(function, *arguments)
    except RuntimeError:  # the loop is closed
        return


class Connection:
    """A libpawl client, and the dispatch thread that runs its completion callbacks.

    Under gevent and eventlet, the dispatch thread is a greenlet.
    """

    def __init__(
        self,
        url: bytes,
        shared_options: native.ClientOptions,
        credentials: _credentials.Callback | None,
    ) -> None:
        self.is_green = _green.is_active()
        # Whether the last acquire got a normal reply from the store: granted or busy.
        self.store_responds = False
        # True once a database has rejected a holder. Until then, no acquire searches for one.
        self.has_seen_rejection = False
        self.ids = itertools.count(1)
        # All pending and held handles, by id. The reference keeps the garbage collector from
        # freeing a handle. Without it, `if lock.try_acquire(): work()` would release the lock
        # before the work.
        self.handles: dict[int, LossListener] = {}
        # Counts the unsuccessful first tries after which the acquire went on to wait.
        # Client.stats() subtracts them, so that each acquire counts once.
        self.repeated_tries: collections.Counter[str] = collections.Counter()
        self.on_event = native.EventCallback(self._on_event)
        self._on_log = native.LogCallback(self._log)
        self._on_acquired = native.AcquireCallback(self._complete)
        self._on_released = native.DoneCallback(self._complete)
        self._completions: dict[int, tuple[Completion, Waiter]] = {}
        self._batch: list[Waiter] = []  # of completed calls; only the dispatch thread uses it
        # Functions that other threads have queued for the dispatch thread.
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
        # An acquire is faster if it first tries once on the caller's thread. Allow that only on
        # stores where a try cannot overtake queued waiters, and needs no more requests than an
        # acquire that waits.
        needed = native.CAP_FIFO | native.CAP_FAST_TRY
        self.may_try_first = (native.client_capabilities(self._pointer) & needed) == needed
        _open.add(self)
        try:
            # Do not use threading.Thread. Its bookkeeping fails if gevent or eventlet patches
            # threads later, or if a patched process forks.
            _thread.start_new_thread(self._run, ())
        except RuntimeError:  # out of threads
            self._shut_down()
            raise

    # ---- Calls ----

    def call(self, function: Callable[..., int], *arguments: object) -> int:
        """Call a libpawl function with the native client as its first argument.

        _shut_down() waits until nothing refers to the client's pointer, so the client stays open
        during the call. Never store the pointer in a variable: a traceback could keep the variable
        alive, and block the close.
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
        waiter: Waiter,
    ) -> None:
        number = next(self.ids)
        self._completions[number] = completion, waiter
        if result := self.call(
            native.acquire_async, names, count, options, self._on_acquired, number, cancel_id
        ):
            self._fail(number, result)

    def start_release(
        self, pointer: native.LockPointer, completion: Completion, waiter: Waiter
    ) -> None:
        number = next(self.ids)
        self._completions[number] = completion, waiter
        if result := native.lock_release_async(pointer, self._on_released, number):
            self._fail(number, result)

    def _fail(self, number: int, result: int) -> None:
        """End a call whose callback libpawl will not run."""
        if pending := self._completions.pop(number, None):
            completion, waiter = pending
            completion(result, None)
            waiter.wake()

    # ---- Callbacks on other threads ----

    def run_or_defer(self, function: Callable[[], object]) -> None:
        """Run a function now, or queue it for the dispatch greenlet under gevent and eventlet.

        The caller may be a real thread, which must not use monkey-patched locks.
        """
        if self.is_green:
            self._deferred.append(function)
        else:
            function()

    def _log(self, _: None, level: int, kind: int, line: bytes) -> None:
        text = line.decode(errors="replace")
        if kind in (native.LOG_KIND_MAX_HOLD_NEAR, native.LOG_KIND_MAX_HOLD_LOST):
            text += f"; {_MISSED_RELEASE_ADVICE}; {MAX_HOLD_ADVICE}"
        log = functools.partial(
            logger.log,
            _LOG_LEVELS[level - native.LOG_ERROR],
            "%s",
            text,
            extra={"log_kind": _LOG_KINDS.get(kind, "other")},
        )
        self.run_or_defer(log)

    def _supply(self, source: _credentials.CredentialsSource, _: None, target: int) -> None:
        """Run the application's credentials callback, and pass its result to libpawl."""
        if not self.is_green:
            return _credentials.supply(target, source.fetch())
        fetched: list[_credentials.Values | None] = []
        self._deferred.append(lambda: fetched.append(source.fetch()))
        while not fetched and self._pointer is not None:
            _green.original("time", "sleep")(_GREEN_POLL_S)
        _credentials.supply(target, fetched[0] if fetched else None)

    def _on_event(self, handle_id: int, _: int, event: int, result: int) -> None:
        """Pass a loss that libpawl reports on its event thread to the dispatch thread.

        The holder is not notified here, because that can start a thread for on_lost. libpawl's
        threads block all signals, and a thread that they start would inherit that mask.
        """
        if event in (native.EVENT_EXPIRING, native.EVENT_LOST):
            if handle := self.handles.get(handle_id):
                self._deferred.append(functools.partial(handle._on_loss, result))
                self.call(native.client_wake)
            if event == native.EVENT_LOST:
                self.handles.pop(handle_id, None)

    # ---- The dispatch thread ----

    def _complete(self, number: int, result: int, address: int | None = None) -> None:
        if pending := self._completions.pop(number, None):
            completion, waiter = pending
            completion(result, address)
            self._batch.append(waiter)
            if len(self._batch) >= _BATCH_MAX:
                self._wake_batch()

    def _wake_batch(self) -> None:
        waiters, self._batch = self._batch, []
        _wake_all(waiters)

    def _dispatch(self, wait_ms: int) -> None:
        native.client_dispatch(self._address, wait_ms)
        self._wake_batch()

    def _run(self) -> None:
        try:
            if self.is_green:
                self._dispatch_in_greenlet()
            else:
                while not self._closing:
                    self._dispatch(native.FOREVER)
                    self._run_deferred()
        finally:
            self._shut_down()

    def _dispatch_in_greenlet(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(native.client_fd(self._address), selectors.EVENT_READ)
            is_ready = False
            # Stop if the pid changes. Unlike a thread, a greenlet keeps running in a forked child,
            # where the parent's client must not be used.
            while not self._closing and self._pid == os.getpid():
                try:
                    if is_ready:
                        _green.run_without_signals(lambda: self._dispatch(0))
                    # Run each deferred function in its own greenlet, because it may block.
                    while self._deferred:
                        _thread.start_new_thread(self._deferred.popleft(), ())
                    is_ready = bool(selector.select(_GREEN_POLL_S))
                except (KeyboardInterrupt, SystemExit) as error:
                    # A signal handler raises in whichever greenlet is running. Pass the exception
                    # to the main greenlet and keep dispatching. If this greenlet ended, the client
                    # would close while the application is still finishing its work.
                    _green.raise_in_application(error)

    def _run_deferred(self) -> None:
        while self._deferred:
            self._deferred.popleft()()

    def _shut_down(self) -> None:
        """Close the native client, and fail all pending calls.

        Held locks are not released but left to expire, because their work may still be running.
        """
        in_use, self._pointer = weakref.ref(self._pointer), None
        try:
            if self._pid == os.getpid():
                while in_use() is not None:
                    time.sleep(0.001)
                native.client_detach(self._address)
                self._notify_holders()
        finally:
            _open.discard(self)
            self._wake_batch()
            for number in self._completions.copy():
                self._fail(number, native.ECLOSED)

    def _notify_holders(self) -> None:
        # The client has closed, so nothing renews its locks. Report each as lost, unless the
        # interpreter is exiting.
        self._run_deferred()
        handles, self.handles = self.handles, {}
        if not self._exiting:
            # Iterate over a copy. Another thread may have read self.handles just before the swap,
            # and can still add or remove a handle in the old dictionary.
            for handle in handles.copy().values():
                if handle._pointer:
                    handle._on_loss(native.ECLOSED)

    def close_soon(self) -> None:
        """Make the dispatch thread close the client, without waiting for it.

        This takes no Python lock, so a finalizer can call it on any thread without a deadlock.
        """
        self._closing = True
        self.call(native.client_wake)

    def close(self, exiting: bool = False) -> None:
        self._exiting = exiting
        self.close_soon()
        deadline = time.monotonic() + (_EXIT_TIMEOUT_S if exiting else math.inf)
        while self in _open and self._pid == os.getpid() and time.monotonic() < deadline:
            time.sleep(0.001)


class Connector:
    """Opens a client's Connection once per process, so that the client also works after fork().

    A Client and all of its locks share one Connector.
    """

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
            # This is uWSGI's master, which forks its workers without holding the GIL. If one of
            # pawl's threads had the GIL at that moment, the worker would wait for it forever. So
            # only validate the URL and the options here, and leave no thread running.
            Connection(url, options, credentials).close()
        else:
            self.connection()

    def connection(self) -> Connection:
        # Open a new connection after a fork, and after gevent or eventlet has patched threads,
        # because the old one no longer works. The patch is detected because it replaces the
        # function _thread.get_ident.
        key = (os.getpid(), _thread.get_ident)
        if key not in self._connections:
            if self._closed:
                check(native.ECLOSED)
            connection = Connection(self._url, self._options, self._credentials)
            finalizer: Any = weakref.finalize(self, connection.close_soon)
            # At the interpreter's exit, _CloseAtExit closes the connection instead, without
            # reporting a loss to the holders.
            finalizer.atexit = False
            if self._connections.setdefault(key, connection) is not connection:
                connection.close()  # another thread has opened a connection first
        return self._connections[key]

    def close(self) -> None:
        self._closed = True
        for connection in self._connections.copy().values():
            connection.close()


class _CloseAtExit:
    """Closes all clients after every atexit hook has run, so that any hook can still use locks.

    atexit runs the newest hook first, so pawl cannot register the last one. But atexit drops its
    references to the hooks only after it has run them all, and before the interpreter stops other
    threads. Closing any later is unsafe, because libpawl's threads call back into Python.
    """

    _is_due = False  # stays false if the hooks are only cleared, as in a child of multiprocessing

    def __call__(self) -> None:
        self._is_due = True

    def __del__(self) -> None:
        if self._is_due:
            for connection in _open.copy():
                connection.close(exiting=True)


atexit.register(_CloseAtExit())
