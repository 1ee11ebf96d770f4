"""Hold: the state of one acquire of a lock, from the request to the release."""

from __future__ import annotations

import contextlib
import copy
import ctypes
import logging
import threading
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from ctypes import byref, c_size_t
from typing import Any, NamedTuple, TypeVar

from . import _native as native
from ._connection import Connection, Connector
from ._enclosing import refuse_commits, transactions_to_keep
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
from ._sqlalchemy import Acquirer
from ._transaction import Transaction, current_request, keys_of
from ._usage import Usage
from ._waiters import TaskWaiter, ThreadWaiter, Waiter

_Argument = TypeVar("_Argument")
# An acquire with a shorter wait timeout than this skips the first try on the caller's thread. If
# the store has just failed, that try alone takes several seconds.
_TRY_TIMEOUT_MS = 5000
_NO_LOCK = native.LockPointer()
_HAS_ENDED = {native.OK: False, native.ENOTLOCKED: True}


class Settings(NamedTuple):
    """The arguments of Client.lock(), other than the names."""

    # This reference keeps the connection open while a lock is held, even if the Client is
    # garbage-collected.
    connector: Connector
    options: native.LockOptions
    reentrant: bool
    label: str
    owner: Owner | None
    on_lost: Callable[[LockLost], object] | None
    cancel_on_loss: bool
    outlast_transaction: bool
    transaction: object
    # True if the lock decorates a web endpoint, and must be kept until the current request ends.
    guards_endpoint: bool = False

    @property
    def protects_transactions(self) -> bool:
        return self.outlast_transaction and self.options.mode == native.MODE_EXCLUSIVE


class Hold:
    """Acquires and releases one native lock, and tracks its loss.

    It knows nothing of `with` blocks or web requests. Applications see its subclass Handle, so
    members that other modules of this package use also start with an underscore.
    """

    _owner: Owner | None = None
    _grant_id: Hashable = None
    # The enclosing holds that this one re-enters. Of several equal ones, some may be listed only in
    # the _reentered of the others.
    _reentered: Sequence[Hold] = ()
    _outer: Sequence[Hold] = ()  # until the grant, those through which it re-enters their names
    # These are set only if the application uses Django or SQLAlchemy.
    _usage: Usage | None = None
    _acquirer: Acquirer | None = None
    _transactions: Sequence[Transaction] = ()  # Django's that were open at the acquire
    _enterable: Sequence[Transaction] = ()  # those whose kept locks the acquire may enter
    _is_kept = False  # the caller has released the hold, but a transaction still needs it
    _is_rolled_back = False  # no transaction that has kept the hold has committed
    _cancel_id: ctypes.c_uint64 | None = None
    _failure: Error | None = None
    _wait_ms = native.NO_WAIT
    # Called at a loss, to cancel the task of an `async with` block.
    _watcher: Callable[[], None] | None = None

    def __init__(self, settings: Settings, names: tuple[str, ...], is_sync_block: bool) -> None:
        self.names = names
        self._settings = settings
        self._connection: Connection = settings.connector.connection()
        self._id = next(self._connection.ids)
        self._pointer: native.LockPointer = _NO_LOCK
        self._released: bool = False  # the caller no longer wants the lock
        # True once the release, or the cancellation of the acquire, has been passed to libpawl.
        self._release_sent = False
        # Several threads can detect a loss. They add to this list, which is atomic, and the first
        # entry is the one that is reported.
        self._losses: list[LockLost] = []
        self._kept_by: set[Transaction] = set()
        has_observer = settings.connector.observer is not None
        self._is_observed = has_observer or logger.isEnabledFor(logging.DEBUG)
        # Subscribe to libpawl's loss events only if something reacts to them. A plain synchronous
        # `with` block does not: it cannot be canceled, and it checks the lock when it ends.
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
        """The identity that holds the lock.

        Pass it to Client.lock() to re-enter the lock from another task, thread or process.
        """
        self._owner = self._owner or Owner.parse(native.lock_owner(self._pointer).decode())
        return self._owner

    @property
    def _has_ended(self) -> bool:
        return self._released or self._is_kept

    def release(self) -> None:
        """Release this hold. Repeating the call does nothing.

        An exclusive lock under which a transaction of Django or SQLAlchemy has worked stays held
        until that transaction has ended, unless it was created with outlast_transaction=False.

        If the store does not confirm the release, it is retried in the background, and logged if
        that fails too.

        Raises:
            LockLost: The lock was lost, or reached its maximum hold time, before the release.
        """
        if not self._released and not self._keep():
            self._release()
            self._raise_if_lost()

    def _release_after_work(self) -> None:
        """Like release(), but only log a loss, and let the thread's other transactions commit."""
        if not self._released:
            self._release()
            self._log_late_loss()

    def _log_late_loss(self) -> None:
        if not self._is_rolled_back and (lost := self._find_loss()):
            with logging_late_loss():
                raise lost

    def _release(self) -> None:
        try:
            self._notify_known_loss()
            if self._connection.is_green:
                waiter = ThreadWaiter(self._connection.run_or_defer)
                self._send_release(waiter)
                waiter.wait()
            elif result := native.lock_release(self._pointer):
                self._record_if_loss(result)
            self._released = self._release_sent = True
        finally:
            self._abandon()
            self._report_release()

    async def release_async(self) -> None:
        """Like release(), without blocking the event loop.

        If the task is canceled, the release still continues in the background.
        """
        if not self._released:
            await self._await_release(self._start_release())

    def _shares_a_name_with(self, other: Hold) -> bool:
        """Return whether this hold is unreleased, and shares a connection and name with `other`."""
        return (
            not self._released
            and self._connection is other._connection
            and not set(self.names).isdisjoint(other.names)
        )

    def _identify_grant(self) -> Hashable:
        """Return a value that is equal for holds with the same names, owner and fencing tokens."""
        if not self._grant_id:
            self._grant_id = self.names, str(self.owner), *map(self.token_for, self.names)
        return self._grant_id

    def _is_first(self, action: str) -> bool:
        """Return True only for the first call with this `action`, even if threads call at once."""
        mark = object()
        return vars(self).setdefault(action, mark) is mark

    # ---- Acquire ----

    def _register(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> tuple[native.Names, native.LockOptions]:
        """Register this hold with its connection. Return the names and options for libpawl."""
        options = native.LockOptions.from_buffer_copy(options)
        self._wait_ms = options.wait_ms = options.wait_ms or default_wait_ms
        if self._needs_events:
            options.on_event, options.on_event_arg = self._connection.on_event, self._id
        if (request := current_request.get()) and request.is_running:
            options.flags |= native.SHORT_HOLD
        if owner:
            options.owner = owner._pointer
        if self._outer:
            options.outer, options.n_outer = _array_of([each._pointer for each in self._outer])
        if self._enterable:
            pointers = [each.pointer_for(self._connection) for each in self._enterable]
            options.transactions, options.n_transactions = _array_of(pointers)
        self._connection.handles[self._id] = self
        # Pass a single name as a plain pointer, which is much cheaper to create than a ctypes
        # array.
        if len(self.names) == 1:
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
                waiter = ThreadWaiter(self._connection.run_or_defer)
                self._send_acquire(names, options, waiter)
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
            self._send_acquire(*self._register(options, owner, default_wait_ms), waiter)
            await waiter
            self._end_acquire()
        except BaseException as error:
            self._fail_acquire(error)
            raise

    def _try_on_this_thread(self, names: native.Names, options: native.LockOptions) -> bool:
        """Try once on the caller's thread, which gets a free lock without a thread switch.

        Return False if the try was skipped or failed, so that the caller must acquire through the
        dispatch thread. Anything that may take long goes that way, including a try on a failing
        store, because Ctrl-C cannot interrupt a call into libpawl. A failed try raises instead if
        the request is invalid or no wait time is left.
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
        self._pointer = native.LockPointer()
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
        self, names: native.Names, options: native.LockOptions, waiter: Waiter
    ) -> None:
        def complete(detail: bytes, result: int, lock: native.LockPointer = _NO_LOCK) -> None:
            self._connection.store_responds = result in (native.OK, native.EBUSY)
            if result != native.OK:
                self._failure = error_for(result, self.names, detail)
                return
            self._pointer = lock
            # The caller was canceled or interrupted before the lock arrived, so release it at once.
            if self._released and lock:
                native.lock_release_async.quick(lock, native.NO_CALLBACK, None)

        self._cancel_id = ctypes.c_uint64()
        self._connection.start_acquire(
            names, len(self.names), options, self._cancel_id, complete, waiter
        )

    def _end_acquire(self) -> None:
        if self._failure:
            try:
                raise self._failure
            finally:
                # Break a reference cycle: the exception's traceback refers to this handle.
                self._failure = None
        for outer in self._reentered:
            outer._check_reentry()
        for transaction in self._enterable:
            transaction.check_entry(self)
        self._granted_at = time.monotonic()
        if usage := self._usage:
            keys = keys_of(self)
            usage.entered = [t for t in self._enterable if not t.used_names.isdisjoint(keys)]
            usage.enclose_caller()
        self._outer = self._enterable = ()
        if self._is_observed:
            self._report("acquired", self._granted_at - self._started_at)

    def _check_reentry(self) -> None:
        """Raise LockLost if this outer hold has lost the lock that an acquire is meant to re-enter.

        After a loss, the store would treat the nested acquire as a new grant. Its new fencing token
        would pass every check, although the caller may still use data that it read before the loss.
        """
        result = native.lock_check(self._pointer)
        if self._losses and self._losses[0].code != "PAWL_EXPIRING":
            self._raise_if_lost()
        if result in LOSS_REASONS and result != native.EXPIRING:
            raise refuse_commits(self._loss(result), self)

    def _fail_acquire(self, error: BaseException) -> None:
        was_reported = self._granted_at is not None
        self._abandon()
        if isinstance(error, LockLost):
            refuse_commits(error)
        if was_reported:
            return
        waited = time.monotonic() - self._started_at
        if isinstance(error, Error):
            self._report("busy" if isinstance(error, LockBusy) else "error", waited, error)
        else:
            self._report("canceled", waited)

    # ---- Transactions ----

    def _keep(self) -> bool:
        """Leave the release to the transactions that need the lock.

        Otherwise the next holder would read the data before the commit. Return False if none needs
        the lock, so that the caller must release the hold now.
        """
        if not self._has_ended and self._usage and self._settings.protects_transactions:
            self._keep_for(transactions_to_keep(self))
        return self._is_kept

    def _keep_for(self, transactions: Sequence[Transaction], flags: int = 0) -> None:
        # Do not keep a lost lock. Its release raises LockLost now, which stops the work sooner.
        if not transactions or self._find_loss():
            return
        for each in self._usage.transactions if self._usage else ():
            if responsible := each.responsible:
                responsible.used_names.update(keys_of(self))
        self._is_rolled_back = True
        if not [each for each in transactions if each.keep(self, flags)]:
            self._is_rolled_back = False
            return
        self._is_kept = True
        self._settings = self._settings._replace(transaction=None)  # it must not outlive its user
        if self._usage:
            self._usage.end()
        native.lock_release_async.quick(self._pointer, native.NO_CALLBACK, None)
        self._leave(None)  # another thread may have ended the transactions meanwhile

    def _leave(self, transaction: Transaction | None) -> None:
        """Called when a transaction has dropped the hold. libpawl releases it with the last one."""
        if transaction:
            self._is_rolled_back &= not transaction.has_committed
            self._kept_by.discard(transaction)
        if self._is_kept and not self._kept_by and self._is_first("_has_left"):
            self._record_if_loss(native.lock_check(self._pointer))
            self._abandon()
            self._log_late_loss()

    def _abandon_unless_kept(self) -> None:
        """Release in the background, as the garbage collector may on an unrelated thread."""
        if not self._has_ended and self._usage and self._settings.protects_transactions:
            transactions = transactions_to_keep(self, is_on_own_thread=False)
            self._keep_for(transactions)
            if not self._is_kept and (lost := self._find_loss()):
                for transaction in transactions:
                    transaction.refuse_commit(lost)
        if not self._is_kept:
            self._abandon()

    # ---- Release ----

    def _send_release(self, waiter: Waiter) -> None:
        self._connection.start_for_lock(
            native.lock_release_async,
            self._pointer,
            lambda _, result: self._record_if_loss(result),
            waiter,
        )
        self._released = self._release_sent = True

    def _start_release(self) -> TaskWaiter | None:
        """Start the release, and return a waiter for its end, or None if there is none to await."""
        if self._released or self._keep():
            return None
        return self._release_in_loop()

    def _release_in_loop(self) -> TaskWaiter:
        try:
            self._notify_known_loss()
            waiter = TaskWaiter()
            self._send_release(waiter)
            return waiter
        finally:
            self._abandon()

    async def _await_release(self, released: TaskWaiter | None) -> None:
        if not released:
            return
        try:
            await released
            self._raise_if_lost()
        finally:
            self._report_release()

    def _abandon(self) -> None:
        """Cancel the acquire or release the lock, without waiting. Repeating the call is safe."""
        if not self._release_sent:
            # Set _released before reading _pointer. The acquire's callback sets _pointer before it
            # reads _released. If the two race, at least one of them therefore releases the lock.
            self._released = True
            if self._pointer:
                native.lock_release_async.quick(self._pointer, native.NO_CALLBACK, None)
            elif self._cancel_id:
                self._connection.cancel(self._cancel_id)
            self._release_sent = True
            self._report_release()
        if self._usage:
            self._usage.end()
        # Break a reference cycle: the watcher refers to the block, which refers to this handle.
        self._watcher = None
        self._connection.forget(self._id)

    def _outlive_request(self) -> None:
        if not self._released:
            native.lock_set_short_hold(self._pointer, 0)

    def _on_long_hold(self) -> None:
        """Called after 180 s under the default limit of 24 hours."""

    # ---- Loss ----

    def _loss(self, result: int) -> LockLost:
        cause = ""
        if (
            result in (native.ELOST_UNREACHABLE, native.ELOST_EXPIRED)
            and native.lock_check(self._pointer) == result
        ):
            cause = native.error_detail().decode(errors="replace")
        return loss(result, self.names, native.lock_max_hold_ms(self._pointer), cause)

    def _on_loss(self, result: int) -> None:
        if not self._released:
            self._notify_loss(self._loss(result))

    def _notify_known_loss(self) -> None:
        """Report a loss whose event is still under way, and would be ignored after the release."""
        result = native.lock_check(self._pointer)
        if result in LOSS_REASONS and result != native.ENOTHELD:
            self._on_loss(result)

    def _notify_loss(self, error: LockLost) -> None:
        """Record that the lock is lost, and notify the holder the first time.

        This must not block, because it runs on the dispatch thread, which all locks share.
        """
        is_first = not self._losses and self._is_first("_loss_notified")
        # A rejection replaces an earlier reason, so that later checks agree with its exception.
        is_first_rejection = error.reason == "fenced" and not self._is_rejected
        self._losses.insert(0 if is_first_rejection else len(self._losses), error)
        # A rejection is already being raised in the work. A cancellation would interrupt the
        # rollback that follows, and can leave the database connection unusable.
        if error.reason != "fenced" and (watcher := self._watcher):
            watcher()
        if not is_first:
            return
        if on_lost := self._settings.on_lost:
            try:
                threading.Thread(
                    target=on_lost, args=(error,), name="pawl-on-lost", daemon=False
                ).start()
            except RuntimeError:  # out of threads, or the interpreter is exiting
                _call_logged("on_lost", on_lost, error)
        self._report_loss()

    def _reject(self, error: LockLost) -> None:
        """Record a loss that a database has found, in all holds that share a grant with this one.

        Otherwise code that catches the rejection would pass check() until the next renewal, and
        commit. libpawl goes on renewing whatever the store still has until the holds are released.
        """
        # libpawl would give these holds a general message, or keep the reason of an earlier loss.
        for hold in (self, *self._reentered):
            if not hold._released:
                own = copy.copy(error)
                own.names = hold.names
                hold._notify_loss(own)
        for name in self.names:
            self._connection.call(native.reject, encode_name(name), self.token_for(name))

    @property
    def _is_rejected(self) -> bool:
        return bool(self._losses) and self._losses[0].reason == "fenced"

    def _watch(self, watcher: Callable[[], None]) -> None:
        """Call `watcher` at least once if the lock is lost."""
        self._watcher = watcher
        if self._losses:
            watcher()

    def _record_if_loss(self, result: int) -> None:
        if result in LOSS_REASONS and result != native.ENOTHELD:
            self._losses.append(self._loss(result))

    def _has_ended_in_store(self) -> bool | None:
        """Return whether the store, on pawl's own connection, shows that a name is no longer held.

        Return None if the store does not reply, which proves no loss.
        """
        return _HAS_ENDED.get(native.lock_confirm(self._pointer))

    async def _has_ended_in_store_async(self) -> bool | None:
        results: list[int] = []
        waiter = TaskWaiter()
        self._connection.start_for_lock(
            native.lock_confirm_async,
            self._pointer,
            lambda _, result: results.append(result),
            waiter,
        )
        await waiter
        return _HAS_ENDED.get(results[0])

    def _find_loss(self) -> LockLost | None:
        if self._losses:
            return copy.copy(self._losses[0])
        if self._released:
            return None
        result = native.lock_check(self._pointer)
        is_lost = result in LOSS_REASONS and result != native.ENOTHELD
        return self._loss(result) if is_lost else None

    def _raise_if_lost(self) -> None:
        if self._losses:
            # Raise a copy. Raising changes an exception's traceback, so threads must not share one.
            raise refuse_commits(copy.copy(self._losses[0]), self)

    # ---- Logs and the observer ----

    def _report_loss(self) -> None:
        granted_at = self._granted_at
        if granted_at is not None and self._is_first("_loss_reported"):
            self._observe("lost", time.monotonic() - granted_at, self._losses[0])

    def _report_release(self) -> None:
        if self._losses:
            self._report_loss()
        granted_at, self._granted_at = self._granted_at, None
        if granted_at is not None and (self._is_observed or self._losses):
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
            timed_out = kind == "busy" and self._wait_ms != native.NO_WAIT
            event = Event(kind, self.names, seconds, error, timed_out)
            _call_logged("the observer", observer, event)


def _array_of(pointers: Sequence[ctypes.c_void_p]) -> tuple[Any, int]:
    array: Any = (ctypes.c_void_p * len(pointers))(*pointers)
    array.owners = pointers  # a transaction that ends meanwhile must not free its pointer yet
    return array, len(pointers)


def check_unreleased(holds: Iterable[Hold]) -> None:
    """Raise LockLost if a hold that is still in use is lost. Does not contact the store."""
    for hold in holds:
        if not hold._released and (error := hold._find_loss()):
            raise error


@contextlib.contextmanager
def logging_late_loss() -> Iterator[None]:
    """Log a LockLost from the enclosed code instead of raising it.

    Use it where the work has already ended. An exception could undo nothing there, and
    would only make the caller repeat the work.
    """
    try:
        yield
    except LockLost as error:
        risk = ". Its work has ended, and may have overlapped with the work of another holder"
        logger.error(
            "%s%s",
            error,
            "" if error._has_stopped_commit else risk,
            extra={"lock_names": error.names, "lock_event": "lost"},
        )


def _call_logged(what: str, callback: Callable[[_Argument], object], argument: _Argument) -> None:
    try:
        callback(argument)
    except Exception:
        logger.exception("%s failed", what)
