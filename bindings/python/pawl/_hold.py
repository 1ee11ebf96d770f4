"""Hold: one hold on a lock, from the start of its acquire to its release."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import ctypes
import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from ctypes import byref, c_size_t
from typing import NamedTuple, TypeVar

from . import _native as native
from ._connection import Connection, Connector, TaskWaiter, ThreadWaiter
from ._errors import (
    LOSS_REASONS,
    Error,
    LockBusy,
    LockLost,
    describe,
    error_for,
    logger,
    loss,
)
from ._names import Name, encode_name, to_text
from ._owner import Owner
from ._records import Event, EventKind

_Argument = TypeVar("_Argument")
_TRY_TIMEOUT_MS = 5000  # the longest that a single try takes with the default timeouts
_NO_CALLBACK = native.DoneCallback(0)


class Settings(NamedTuple):
    """The arguments of Client.lock(), other than the names."""

    connector: Connector  # a hold keeps it from being garbage-collected and closed
    options: native.LockOptions
    owner: Owner | None
    on_lost: Callable[[LockLost], object] | None
    cancel_on_loss: bool
    guards_endpoint: bool = False  # True for one call of a decorated web endpoint


class Hold:
    """Acquire, release and loss. It knows neither blocks nor requests.

    Applications see its subclass Handle, so members for the package start with an underscore.
    """

    _reentered: Sequence[Hold] = ()  # the enclosing holds that this one re-enters
    _cancel_id: ctypes.c_uint64 | None = None
    _failure: Error | None = None
    _watcher: Callable[[], None] | None = None

    def __init__(self, settings: Settings, names: tuple[str, ...], is_sync_block: bool) -> None:
        self.names = names
        self._settings = settings
        self._connection: Connection = settings.connector.connection()
        self._id = next(self._connection.ids)
        self._pointer: native.LockPointer = native.LockPointer()
        self._released: bool = False  # the caller no longer wants the lock
        self._release_sent = False  # libpawl knows that
        self._losses: list[LockLost] = []  # appending is atomic, and the first entry counts
        has_observer = settings.connector.observer is not None
        self._is_observed = has_observer or logger.isEnabledFor(logging.DEBUG)
        # A synchronous block cannot be canceled, and checks the lock itself when it ends.
        self._needs_events = not is_sync_block or self._is_observed or settings.on_lost is not None
        self._started_at = time.monotonic()
        self._granted_at: float | None = None  # cleared when the release is reported

    def token_for(self, name: Name) -> int:
        """The fencing token of one name of a multi-key lock. Raises KeyError for other names."""
        if token := native.lock_name_token(self._pointer, encode_name(to_text(name))):
            return int(token)
        raise KeyError(name)

    @property
    def owner(self) -> Owner:
        """The owner. Pass it to Client.lock() to re-enter from another task, thread or process."""
        return Owner.parse(native.lock_owner(self._pointer).decode())

    def release(self) -> None:
        """Release this hold. Repeating the call does nothing.

        If the store does not confirm the release, it is logged and retried in the background.

        Raises:
            LockLost: The lock was lost, or reached its maximum hold time, before the release.
        """
        if self._released:
            return
        try:
            if result := native.lock_check(self._pointer):
                self._record_if_loss(result)
            if self._connection.is_green:
                waiter = ThreadWaiter(self._connection)
                self._send_release(waiter.wake)
                waiter.wait()
            elif result := native.lock_release(self._pointer):
                self._record_if_loss(result)
            self._released = self._release_sent = True
        finally:
            self._abandon()
            if self._is_observed or self._losses:
                self._report_release()
        self._raise_if_lost()

    async def release_async(self) -> None:
        """Like release(), without blocking the event loop. Cancellation does not stop it."""
        if not self._released:
            await self._await_release(self._start_release())

    def _shares_a_name_with(self, other: Hold) -> bool:
        """Whether this still holds one of the other's names through the same connection."""
        return (
            not self._released
            and self._connection is other._connection
            and not set(self.names).isdisjoint(other.names)
        )

    def _is_first(self, action: str) -> bool:
        """Return True once per action, even if threads compete."""
        mark = object()
        return vars(self).setdefault(action, mark) is mark

    # ---- Acquire ----

    def _register(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> tuple[native.Names, native.LockOptions]:
        """Return the arguments for libpawl's acquire."""
        options = native.LockOptions.from_buffer_copy(options)
        options.wait_ms = options.wait_ms or default_wait_ms
        if self._needs_events:
            options.on_event, options.on_event_arg = self._connection.on_event, self._id
        if owner:
            options.owner = owner._pointer
        self._connection.handles[self._id] = self
        if len(self.names) == 1:  # much cheaper than an array
            return ctypes.c_char_p(encode_name(self.names[0])), options
        names = [encode_name(name) for name in self.names]
        return (ctypes.c_char_p * len(names))(*names), options

    def _acquire(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> None:
        try:
            names, options = self._register(options, owner, default_wait_ms)
            if not self._try_on_this_thread(names, options):
                self._connection.warn_if_in_event_loop()
                waiter = ThreadWaiter(self._connection)
                self._send_acquire(names, options, waiter.wake)
                waiter.wait()
            self._end_acquire()
        except BaseException as error:
            self._fail_acquire(error)
            raise

    async def _acquire_async(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> None:
        try:
            waiter = TaskWaiter()
            self._send_acquire(*self._register(options, owner, default_wait_ms), waiter.wake)
            await waiter.future
            self._end_acquire()
        except BaseException as error:
            self._fail_acquire(error)
            raise

    def _try_on_this_thread(self, names: native.Names, options: native.LockOptions) -> bool:
        """Get a free lock without a thread switch. Return False if the caller must wait.

        Waits, also for a failing store, are left to the dispatch thread, because Ctrl-C cannot end
        a call of libpawl.
        """
        connection, wait_ms = self._connection, options.wait_ms
        must_queue = wait_ms != native.NO_WAIT and not connection.may_try_first
        if (
            connection.is_green
            or not connection.store_responds
            or must_queue
            or 0 < wait_ms < _TRY_TIMEOUT_MS
        ):
            return False
        options.wait_ms = native.NO_WAIT
        result = connection.call(
            native.acquire,
            byref(names),
            c_size_t(len(self.names)),
            byref(options),
            byref(self._pointer),
        )
        if result == native.OK:
            return True
        connection.store_responds = result == native.EBUSY
        left_ms = wait_ms - int((time.monotonic() - self._started_at) * 1000)
        has_timed_out = wait_ms != native.FOREVER and left_ms <= 0
        if native.result_class(result) == native.CLASS_USAGE or has_timed_out:
            raise error_for(result, self.names)
        connection.repeated_tries["busy" if result == native.EBUSY else "failed"] += 1
        options.wait_ms = wait_ms if wait_ms == native.FOREVER else left_ms
        return False

    def _send_acquire(
        self, names: native.Names, options: native.LockOptions, wake: Callable[[], None]
    ) -> None:
        def complete(result: int, address: int | None) -> None:
            self._connection.store_responds = result in (native.OK, native.EBUSY)
            if result != native.OK:
                self._failure = error_for(result, self.names)
            self._pointer.value = address
            if self._released and address:  # the caller has gone
                native.lock_release_async(self._pointer, _NO_CALLBACK, None)
            wake()

        self._cancel_id = ctypes.c_uint64()
        self._connection.start_acquire(names, len(self.names), options, self._cancel_id, complete)

    def _end_acquire(self) -> None:
        if self._failure:
            try:
                raise self._failure
            finally:
                self._failure = None  # its traceback refers to this handle
        for outer in self._reentered:
            outer._check_reentry(self)
        self._granted_at = time.monotonic()
        if self._is_observed:
            self._report("acquired", self._granted_at - self._started_at)

    def _check_reentry(self, inner: Hold) -> None:
        """After a loss, a nested acquire would be a new grant, whose token passes every fence."""
        result = native.lock_check(self._pointer)
        if inner._pointer and any(
            inner.token_for(name) != self.token_for(name)
            for name in inner.names
            if name in self.names
        ):
            result = native.ELOST_TAKEN
        if self._losses and self._losses[0].code != "PAWL_EXPIRING":
            self._raise_if_lost()
        if result in LOSS_REASONS and result != native.EXPIRING:
            raise self._loss(result)

    def _fail_acquire(self, error: BaseException) -> None:
        was_reported = self._granted_at is not None
        self._abandon()
        if was_reported:
            return
        waited = time.monotonic() - self._started_at
        if isinstance(error, Error):
            self._report("busy" if isinstance(error, LockBusy) else "error", waited, error)
        else:
            self._report("canceled", waited)

    # ---- Release ----

    def _send_release(self, wake: Callable[[], None]) -> None:
        def complete(result: int, _: int | None) -> None:
            self._record_if_loss(result)
            wake()

        self._connection.start_release(self._pointer, complete)
        self._released = self._release_sent = True

    def _start_release(self) -> asyncio.Future[None] | None:
        """Return None if the release had already started."""
        if self._released:
            return None
        try:
            self._record_if_loss(native.lock_check(self._pointer))
            waiter = TaskWaiter()
            self._send_release(waiter.wake)
            return waiter.future
        finally:
            self._abandon()

    async def _await_release(self, released: asyncio.Future[None] | None) -> None:
        if not released:
            return
        try:
            await released
            self._raise_if_lost()
        finally:
            self._report_release()

    def _abandon(self) -> None:
        """Cancel the acquire or release the hold, without waiting. Can be repeated."""
        if not self._release_sent:
            self._released = True  # before the pointer is read: the completion does the reverse
            if self._pointer:
                native.lock_release_async(self._pointer, _NO_CALLBACK, None)
            elif self._cancel_id:
                self._connection.call(native.cancel, self._cancel_id)
            self._release_sent = True
            self._report_release()
        self._watcher = None  # it refers to the block, which refers to this handle
        self._connection.handles.pop(self._id, None)

    # ---- Loss ----

    def _loss(self, result: int) -> LockLost:
        return loss(result, self.names, native.lock_max_hold_ms(self._pointer))

    def _on_loss(self, result: int) -> None:
        """Notify the holder, once. Must not block: all locks share the dispatch thread."""
        if self._released:
            return
        error = self._loss(result)
        self._losses.append(error)
        if self._losses[0] is not error:
            return
        if watcher := self._watcher:
            watcher()
        if on_lost := self._settings.on_lost:
            try:
                threading.Thread(
                    target=on_lost, args=(error,), name="pawl-on-lost", daemon=False
                ).start()
            except RuntimeError:  # out of threads, or the interpreter is exiting
                _call_logged("on_lost", on_lost, error)
        self._report_loss()

    def _watch(self, watcher: Callable[[], None]) -> None:
        """Call `watcher` at least once if the lock is lost."""
        self._watcher = watcher
        if self._losses:
            watcher()

    def _record_if_loss(self, result: int) -> None:
        if result in LOSS_REASONS and result != native.ENOTHELD:
            self._losses.append(self._loss(result))

    def _find_loss(self) -> LockLost | None:
        if self._losses:
            return copy.copy(self._losses[0])
        result = native.lock_check(self._pointer)
        is_lost = result in LOSS_REASONS and result != native.ENOTHELD
        return self._loss(result) if is_lost else None

    def _raise_if_lost(self) -> None:
        if self._losses:
            raise copy.copy(self._losses[0])  # several threads must not raise one object

    # ---- Logs and the observer ----

    def _report_loss(self) -> None:
        granted_at = self._granted_at
        if granted_at is not None and self._is_first("_loss_reported"):
            self._observe("lost", time.monotonic() - granted_at, self._losses[0])

    def _report_release(self) -> None:
        if self._losses:
            self._report_loss()
        granted_at, self._granted_at = self._granted_at, None
        if granted_at is not None:
            self._report(
                "released", time.monotonic() - granted_at, self._losses[0] if self._losses else None
            )

    def _report(self, kind: EventKind, seconds: float, error: Error | None = None) -> None:
        level = logging.WARNING if isinstance(error, LockLost) else logging.DEBUG
        if logger.isEnabledFor(level):
            logger.log(
                level,
                "%s (%s after %.3f s)",
                error or describe(self.names),
                kind,
                seconds,
                extra={"lock_names": self.names, "lock_event": kind},
            )
        self._observe(kind, seconds, error)

    def _observe(self, kind: EventKind, seconds: float, error: Error | None) -> None:
        if observer := self._settings.connector.observer:
            _call_logged("the observer", observer, Event(kind, self.names, seconds, error))


def check_unreleased(holds: Iterable[Hold]) -> None:
    """Raise LockLost if a hold that is still in use is lost. Does not contact the store."""
    for hold in holds:
        if not hold._released and (error := hold._find_loss()):
            raise error


@contextlib.contextmanager
def logging_late_loss() -> Iterator[None]:
    """For a release after the commit, when an exception would only make the caller repeat the work."""
    try:
        yield
    except LockLost as error:
        logger.error(
            "%s. Its work has ended, and any commit stands: it may have overlapped with the work "
            "of another holder",
            error,
            extra={"lock_names": error.names, "lock_event": "lost"},
        )


def _call_logged(what: str, callback: Callable[[_Argument], object], argument: _Argument) -> None:
    try:
        callback(argument)
    except Exception:
        logger.exception("%s failed", what)
