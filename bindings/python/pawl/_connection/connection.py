"""One libpawl client, and the dispatching of its asynchronous results and events."""

from __future__ import annotations

import _thread
import asyncio
import collections
import contextlib
import ctypes
import functools
import itertools
import math
import os
import queue
import selectors
import time
import weakref
from collections.abc import Callable
from typing import Protocol, TypeVar

from .. import _native as native
from .._errors import check, logger
from . import green
from .calls import Calls, Completion
from .credentials import CredentialsFunction, CredentialsSource
from .exit import open_connections
from .log import log_line
from .loop_watch import LoopWatch
from .waiters import Waiter, call_in_loop

_Result = TypeVar("_Result")

_GREEN_POLL_S = 0.05
# The handoff of a hot lock gives this many results. A cork would only delay the next release.
_HANDOFF_RESULTS = 2
# How often the dispatch thread looks for results that a blocked or stopped event loop has left.
_STANDBY_S = 0.1
# How long the dispatch thread goes on receiving all results after the last call that needed it.
# libpawl expects a thread that has just dispatched to come back, so each change delays a reply.
_LINGER_MS = 100


class LossListener(Protocol):
    """The members of Hold that are needed to find a lock's holders and notify them of a loss."""

    names: tuple[str, ...]
    pointer: native.LockPointer

    def token_for(self, name: str) -> int: ...

    def on_loss(self, result: int) -> None: ...

    def on_long_hold(self) -> None: ...


class Connection:
    """A libpawl client, and the dispatch thread that receives its results and loss events.

    One event loop at a time can watch for results itself, which saves a thread switch for each. The
    dispatch thread stands by while all pending calls belong to that loop. More loops do not watch,
    because every result would wake all of them.

    Under gevent and eventlet, the dispatch thread is a greenlet.
    """

    def __init__(
        self,
        url: bytes,
        shared_options: native.ClientOptions,
        credentials: CredentialsFunction | None,
    ) -> None:
        self.is_green = green.is_active()
        # Whether the last acquire got a normal reply from the store: granted or busy.
        self.store_responds = False
        self.ids = itertools.count(1)
        # All pending and held handles, by id. The reference keeps the garbage collector from
        # freeing a handle. Without it, `if lock.try_acquire(): work()` would release the lock
        # before the work.
        self.handles: dict[int, LossListener] = {}
        # After 180 s, a handle moves here, so that the garbage collector can prove it dropped. The
        # second item is what must not be finalized with it.
        self.weak_handles: dict[int, tuple[weakref.ref[LossListener], object]] = {}
        # Counts the unsuccessful first tries after which the acquire went on to wait.
        # Client.stats() subtracts them, so that each acquire counts once.
        self.repeated_tries: collections.Counter[str] = collections.Counter()
        self.on_event = native.EventCallback(self._on_event)
        self._on_log = native.LogCallback(self._log)
        self._calls = Calls()
        self._watch: Callable[[], LoopWatch | None] = lambda: None  # a weak reference
        self._standby_ends: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._sleeps_until_woken = False  # the dispatch thread stands by without a timeout
        # Functions that other threads have queued for the dispatch thread.
        self._deferred: collections.deque[Callable[[], object]] = collections.deque()
        self._pid = os.getpid()
        self._closing = self._exiting = self._has_warned = False

        options = native.ClientOptions.from_buffer_copy(shared_options)
        options.log = self._on_log
        # An eager call can wait for its reply, and would block all other greenlets meanwhile.
        if not self.is_green:
            options.flags |= native.EAGER
        if credentials:
            options.credentials = self._on_credentials = native.CredentialsCallback(
                functools.partial(self._supply, CredentialsSource(credentials))
            )
        self._pointer: native.ClientPointer | None = native.ClientPointer()
        check(native.client_open(url, options, self._pointer))
        self._address = self._pointer.value
        # An acquire is faster if it first tries once on the caller's thread. Allow that only on
        # stores where a try cannot overtake queued waiters, and needs no more requests than an
        # acquire that waits.
        needed = native.CAP_FIFO | native.CAP_FAST_TRY
        self.may_try_first = (native.client_capabilities(self._pointer) & needed) == needed
        # On Windows the descriptor is a socket, which the default event loop cannot watch. With the
        # file store, a thread that dispatches may also do disk I/O, which would block the loop.
        self._may_watch = not (self.is_green or os.name == "nt" or url.lower().startswith(b"file:"))
        open_connections.add(self)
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
        return green.run_in_thread(function) if self.is_green else function()

    def note_reply(self, result: int) -> None:
        self.store_responds = result in (native.OK, native.EBUSY)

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
        number = self._expect(completion, waiter)
        result = self.call(
            self._variant_of(native.acquire_async),
            ctypes.byref(names),
            ctypes.c_size_t(count),
            ctypes.byref(options),
            self._calls.on_acquired,
            ctypes.c_void_p(number),
            ctypes.byref(cancel_id),
        )
        self._after_start(number, result)

    def start_for_lock(
        self,
        function: native.AsyncFunction,
        pointer: ctypes.c_void_p,
        completion: Completion,
        waiter: Waiter,
    ) -> None:
        """Start an asynchronous libpawl call that takes only a lock or a transaction."""
        number = self._expect(completion, waiter)
        start = self._variant_of(function)
        self._after_start(number, start(pointer, self._calls.on_done, ctypes.c_void_p(number)))

    def cancel(self, cancel_id: ctypes.c_uint64) -> None:
        """Cancel an acquire. If it is granted already, its completion must release the lock."""
        self.call(native.cancel, cancel_id)
        self._wake()  # the caller's event loop may never run again

    def _expect(self, completion: Completion, waiter: Waiter) -> int:
        number = next(self.ids)
        is_watched = waiter.loop is not None and self._is_watched_by(waiter.loop)
        self._calls.add(number, completion, waiter, is_watched)
        return number

    def _variant_of(self, function: native.AsyncFunction) -> Callable[..., int]:
        return function.quick if len(self._calls.pending) > 1 else function.lone

    def _after_start(self, number: int, result: int) -> None:
        """Deliver the call's result if it is there already, or else see that a thread will."""
        calls = self._calls
        if result:
            calls.fail(number, result)
        if not calls.deliver_own(number) and (self._sleeps_until_woken or calls.unwatched):
            self._end_standby()

    # ---- The watching event loop ----

    def _is_watched_by(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Return whether the running loop watches for results. Start that if no other loop does."""
        watch = self._watch()
        if watch and watch.loop is loop:
            return True
        if not self._may_watch or (watch and watch.loop.is_running()):
            return False
        fd = self.call(native.client_fd)
        try:
            self._watch = weakref.ref(LoopWatch(loop, fd, self._dispatch_in_loop))
        except (NotImplementedError, OSError):  # no add_reader(), no descriptor, or closed
            return False
        if self._pointer is None:  # the client has closed meanwhile
            self._stop_watch()
        elif not self._sleeps_until_woken:
            self._wake()  # so that the dispatch thread stops competing for the results
        return True

    def _dispatch_in_loop(self, watch: LoopWatch) -> None:
        try:
            # The dispatch fails if the client is closed, or if this is a forked child.
            if watch is not self._watch() or self.call(native.client_dispatch_with_gil, 0) < 0:
                watch.stop()
            elif self._calls.deliver(watch.loop) > _HANDOFF_RESULTS:
                # Each resumed task would write its next request separately, on the loop's thread.
                # Collect the requests until all have run. If one blocks, the cork expires.
                self.call(native.client_cork, 1)
                watch.loop.call_soon(self.call, native.client_cork, 0)
        except BaseException:
            self._wake()  # a signal handler has raised, so the dispatch thread must deliver the rest
            raise

    def _stop_watch(self) -> None:
        if watch := self._watch():
            call_in_loop(watch.loop, watch.stop)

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
        self.run_or_defer(functools.partial(log_line, level, kind, line))

    def _supply(self, source: CredentialsSource, _: None, target: int) -> None:
        """Run the application's credentials callback, and pass its result to libpawl."""
        fetched = [] if self.is_green else [source.fetch()]
        if self.is_green:
            self._deferred.append(lambda: fetched.append(source.fetch()))
        while not fetched and self._pointer is not None:
            green.original("time", "sleep")(_GREEN_POLL_S)
        if fetched and fetched[0]:
            check(native.credentials_set(target, *fetched[0]))

    def _on_event(self, handle_id: int, _lock: int, event: int, result: int) -> None:
        """Pass a loss that libpawl reports on its event thread to the dispatch thread.

        The holder is not notified here, because that can start a thread for on_lost. libpawl's
        threads block all signals, and a thread that they start would inherit that mask.
        """
        weak, _ = self.weak_handles.get(handle_id, (None, 0))
        if not (handle := (weak and weak()) or self.handles.get(handle_id)):
            return
        if event == native.EVENT_LONG_HOLD:
            self._deferred.append(handle.on_long_hold)
        elif event in (native.EVENT_EXPIRING, native.EVENT_LOST):
            self._deferred.append(functools.partial(handle.on_loss, result))
        self._wake()
        # The store may still have a rejected lock, whose holder must learn of a later loss.
        if event == native.EVENT_LOST and result != native.ELOST_FENCED:
            self.forget(handle_id)

    def forget(self, handle_id: int) -> None:
        self.handles.pop(handle_id, None)
        self.weak_handles.pop(handle_id, None)

    def list_handles(self) -> list[LossListener]:
        weakly_held = (weak() for weak, _ in self.weak_handles.copy().values())
        return [*self.handles.copy().values(), *filter(None, weakly_held)]

    def read_stats(self) -> native.Stats:
        values = native.Stats(ctypes.sizeof(native.Stats))
        check(self.call(native.client_stats, values))
        return values

    # ---- The dispatch thread ----

    def _wake(self) -> None:
        """Make the dispatch thread deliver the results, and run the deferred functions."""
        self.call(native.client_wake)
        self._end_standby()

    def _end_standby(self) -> None:
        if not self.is_green and self._standby_ends.empty():
            self._standby_ends.put(None)

    def _stand_by(self) -> None:
        # Set the flag before looking for calls. A caller adds its call before it reads the flag.
        self._sleeps_until_woken = True
        self._sleeps_until_woken = not self._calls.pending
        with contextlib.suppress(queue.Empty):
            self._standby_ends.get(timeout=None if self._sleeps_until_woken else _STANDBY_S)
        self._sleeps_until_woken = False

    def _dispatch(self, wait_ms: int) -> None:
        native.client_dispatch(self._address, wait_ms)
        self._calls.deliver()

    def _run(self) -> None:
        try:
            if self.is_green:
                self._dispatch_in_greenlet()
            else:
                self._dispatch_in_thread()
        finally:
            self._shut_down()

    def _dispatch_in_thread(self) -> None:
        lingers_until = 0.0
        while not self._closing:
            if self._calls.unwatched or not self._watch():
                self._dispatch(native.FOREVER)
                lingers_until = time.monotonic() + _LINGER_MS / 1000
            elif time.monotonic() < lingers_until:
                self._dispatch(_LINGER_MS)
            else:
                self._stand_by()
                self._dispatch(0)
            self._run_deferred()

    def _dispatch_in_greenlet(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(native.client_fd(self._address), selectors.EVENT_READ)
            is_ready = False
            # Stop if the pid changes. Unlike a thread, a greenlet keeps running in a forked child,
            # where the parent's client must not be used.
            while not self._closing and self._pid == os.getpid():
                try:
                    if is_ready:
                        green.run_without_signals(lambda: self._dispatch(0))
                    # Run each deferred function in its own greenlet, because it may block.
                    while self._deferred:
                        _thread.start_new_thread(self._deferred.popleft(), ())
                    is_ready = bool(selector.select(_GREEN_POLL_S))
                except (KeyboardInterrupt, SystemExit) as error:
                    # A signal handler raises in whichever greenlet is running. Pass the exception
                    # to the main greenlet and keep dispatching. If this greenlet ended, the client
                    # would close while the application is still finishing its work.
                    green.raise_in_application(error)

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
                self._stop_watch()
                native.client_detach(self._address)
                self._calls.deliver()
                self._notify_holders()
        finally:
            open_connections.discard(self)
            self._calls.deliver()
            for number in self._calls.pending.copy():
                self._calls.fail(number, native.ECLOSED)
            self._calls.deliver()

    def _notify_holders(self) -> None:
        # The client has closed, so nothing renews its locks. Report each as lost, unless the
        # interpreter is exiting.
        self._run_deferred()
        handles = self.list_handles()
        self.handles, self.weak_handles = {}, {}
        for handle in handles:
            if handle.pointer and not self._exiting:
                handle.on_loss(native.ECLOSED)

    def close_soon(self) -> None:
        """Make the dispatch thread close the client, without waiting for it.

        This takes no Python lock, so a finalizer can call it on any thread without a deadlock.
        """
        self._closing = True
        self._wake()

    def close(self, exit_timeout_s: float | None = None) -> None:
        self._exiting = exit_timeout_s is not None
        self.close_soon()
        deadline = time.monotonic() + (exit_timeout_s or math.inf)
        while self in open_connections and self._pid == os.getpid() and time.monotonic() < deadline:
            time.sleep(0.001)
