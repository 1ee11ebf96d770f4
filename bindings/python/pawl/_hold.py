"""Hold: the state of one acquire of a lock, from the request to the release."""

from __future__ import annotations

import copy
import ctypes
import functools
import logging
import threading
import time
import weakref
from collections.abc import Callable, Hashable, Sequence
from ctypes import byref, c_size_t
from typing import Any, NamedTuple

from . import _native as native
from ._connection.collector import request_collection
from ._connection.connection import Connection
from ._connection.connector import Connector
from ._connection.waiters import TaskWaiter, ThreadWaiter, Waiter
from ._errors import (
    LOSS_REASONS,
    Error,
    LockBusy,
    LockLost,
    check,
    describe,
    error_for,
    log_late_loss,
    logger,
    loss,
)
from ._options import Name, encode_name, to_text
from ._owner import Owner, pointer_of
from ._records import Event, EventKind
from ._transactions.django import enclosing_transactions, follow_atomic
from ._transactions.enclosing import refuse_commits, transactions_to_keep
from ._transactions.sqlalchemy import events
from ._transactions.sqlalchemy.transactions import Acquirer
from ._transactions.transaction import Transaction, current_request, keys_of
from ._transactions.usages import Usage

# An acquire with a shorter wait timeout than this skips the first try on the caller's thread. If
# the store has just failed, that try alone takes several seconds.
_TRY_TIMEOUT_MS = 5000
_NO_LOCK = native.LockPointer()
_LOSSES = LOSS_REASONS.keys() - {native.ENOTHELD}  # a release is no loss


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
    # True if the lock decorates a web endpoint, and so is scoped to the current request.
    guards_endpoint: bool = False

    @property
    def protects_transactions(self) -> bool:
        return self.outlast_transaction and self.options.mode == native.MODE_EXCLUSIVE


class Hold:
    """Acquires and releases one native lock, and tracks its loss.

    It knows nothing of `with` blocks. Applications see it only through a Handle.
    """

    # Keeps the Handle alive for a program that refers to it only weakly, as in a WeakSet. This is a
    # reference cycle, so a release, a loss and a long hold clear it.
    handle: object = None
    _owner: Owner | None = None
    _grant_id: Hashable = None
    # The enclosing holds that this one re-enters. Of several equal ones, some may be listed only in
    # the reentered of the others.
    reentered: Sequence[Hold] = ()
    outer: Sequence[Hold] = ()  # until the grant, those through which it re-enters their names
    # These are set only if the application uses Django or SQLAlchemy.
    usage: Usage | None = None
    acquirer: Acquirer | None = None
    transactions: Sequence[Transaction] = ()  # Django's that were open at the acquire
    enterable: Sequence[Transaction] = ()  # those whose kept locks the acquire may enter
    is_kept = False  # the caller has released the hold, but a Transaction still needs it
    _is_rolled_back = False  # no transaction that has kept the hold has committed
    _cancel_id: ctypes.c_uint64 | None = None
    _failure: Error | None = None
    _wait_ms = native.NO_WAIT
    # Called at a loss, to cancel the task of an `async with` block.
    _watcher: Callable[[], None] | None = None

    def __init__(self, settings: Settings, names: tuple[str, ...], is_sync_block: bool) -> None:
        self.names = names
        self.settings = settings
        self.connection: Connection = settings.connector.connection()
        self._id = next(self.connection.ids)
        self.pointer: native.LockPointer = _NO_LOCK
        self.is_released: bool = False  # the caller no longer wants the lock
        # True once the release, or the cancellation of the acquire, has been passed to libpawl.
        self._release_sent = False
        # Several threads can detect a loss. They add to this list, which is atomic, and the first
        # entry is the one that is reported.
        self.losses: list[LockLost] = []
        self.kept_by: set[Transaction] = set()
        has_observer = settings.connector.observer is not None
        self._is_observed = has_observer or logger.isEnabledFor(logging.DEBUG)
        # Subscribe to libpawl's loss events only if something reacts to them. A plain synchronous
        # `with` block does not: it cannot be canceled, and it checks the lock when it ends.
        self._needs_events = not is_sync_block or self._is_observed or settings.on_lost is not None
        self._started_at = time.monotonic()
        self._granted_at: float | None = None  # cleared when the release is reported

    def token_for(self, name: Name) -> int:
        if token := native.lock_name_token(self.pointer, encode_name(to_text(name))):
            return int(token)
        raise KeyError(name)

    @property
    def owner(self) -> Owner:
        self._owner = self._owner or Owner.parse(native.lock_owner(self.pointer).decode())
        return self._owner

    @property
    def has_ended(self) -> bool:
        return self.is_released or self.is_kept

    def release(self) -> None:
        if not self.is_released and not self._keep():
            self._release()
            self.raise_if_lost()

    def release_after_work(self, has_committed: bool) -> None:
        """Like release(), but only log a loss, and let the thread's other transactions commit."""
        self._is_rolled_back = not has_committed
        if not self.is_released:
            self._release()
            self._log_late_loss()

    def _log_late_loss(self) -> None:
        if not self._is_rolled_back and (lost := self.find_loss()):
            log_late_loss(lost)

    def _release(self) -> None:
        try:
            self._notify_known_loss()
            if self.connection.is_green:
                waiter = ThreadWaiter(self.connection.run_or_defer)
                self._send_release(waiter)
                waiter.wait()
            elif result := native.lock_release(self.pointer):
                self._record_if_loss(result)
            self.is_released = self._release_sent = True
        finally:
            self.abandon()
            self._report_release()

    def shares_a_name_with(self, other: Hold) -> bool:
        """Return whether this hold is unreleased, and shares a connection and name with `other`."""
        return (
            not self.is_released
            and self.connection is other.connection
            and not set(self.names).isdisjoint(other.names)
        )

    def identify_grant(self) -> Hashable:
        """Return a value that is equal for holds with the same names, owner and fencing tokens."""
        if not self._grant_id:
            self._grant_id = self.names, str(self.owner), *map(self.token_for, self.names)
        return self._grant_id

    def is_first(self, action: str) -> bool:
        """Return True only for the first call with this `action`, even if threads call at once."""
        mark = object()
        return vars(self).setdefault(action, mark) is mark

    # ---- Acquire ----

    def follow_transactions(self, enclosing: list[Hold], own: Transaction | None) -> None:
        """Find the transactions whose kept locks the acquire may enter, and begin to record its use.

        `own` is the transaction of acquire_for_transaction().
        """
        follow_atomic()
        if self.settings.outlast_transaction:
            self.usage = Usage(self)
        self.transactions = enclosing_transactions()
        found = [*self.transactions, own] if own else [*self.transactions]
        if events.listen():
            self.acquirer = Acquirer(self)
            found += self.acquirer.find_enterable()
        if (request := current_request.get()) and request.admits(enclosing):
            found.append(request)
        self.enterable = found

    def reenter(self, outer: list[Hold], reentered: list[Hold]) -> None:
        self.outer, self.reentered = outer, reentered
        for each in reentered:
            each.check_reentry()

    def forget_released_outer(self) -> None:
        self.reentered = [each for each in self.reentered if not each.is_released]

    def _register(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> tuple[native.Names, native.LockOptions]:
        """Register this hold with its connection. Return the names and options for libpawl."""
        options = native.LockOptions.from_buffer_copy(options)
        self._wait_ms = options.wait_ms = options.wait_ms or default_wait_ms
        if self._needs_events:
            options.on_event, options.on_event_arg = self.connection.on_event, self._id
        if (request := current_request.get()) and request.is_running:
            options.flags |= native.SHORT_HOLD
        if owner:
            options.owner = pointer_of(owner)
        if self.outer:
            options.outer, options.n_outer = _array_of([each.pointer for each in self.outer])
        if self.enterable:
            pointers = [each.pointer_for(self.connection) for each in self.enterable]
            options.transactions, options.n_transactions = _array_of(pointers)
        self.connection.handles[self._id] = self
        # Pass a single name as a plain pointer, which is much cheaper to create than a ctypes
        # array.
        if len(self.names) == 1:
            return ctypes.c_char_p(encode_name(self.names[0])), options
        names = [encode_name(name) for name in self.names]
        return (ctypes.c_char_p * len(names))(*names), options

    def acquire(
        self, options: native.LockOptions, owner: Owner | None, default_wait_ms: int
    ) -> None:
        try:
            names, options = self._register(options, owner, default_wait_ms)
            if not self._try_on_this_thread(names, options):
                self.connection.warn_if_in_event_loop()
                waiter = ThreadWaiter(self.connection.run_or_defer)
                self._send_acquire(names, options, waiter)
                waiter.wait()
            self._end_acquire()
        except BaseException as error:
            self._fail_acquire(error)
            raise

    async def acquire_async(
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
        connection, wait_ms = self.connection, options.wait_ms
        must_queue = wait_ms != native.NO_WAIT and not connection.may_try_first
        if (
            connection.is_green
            or not connection.store_responds
            or must_queue
            or 0 < wait_ms < _TRY_TIMEOUT_MS
        ):
            return False
        options.wait_ms = native.NO_WAIT
        self.pointer = native.LockPointer()
        result = connection.call(
            native.acquire,
            byref(names),
            c_size_t(len(self.names)),
            byref(options),
            byref(self.pointer),
        )
        if result == native.OK:
            return True
        connection.note_reply(result)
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
            self.connection.note_reply(result)
            if result != native.OK:
                self._failure = error_for(result, self.names, detail)
                return
            self.pointer = lock
            # The caller was canceled or interrupted before the lock arrived, so release it at once.
            if self.is_released and lock:
                native.lock_release_async.quick(lock, native.NO_CALLBACK, None)

        self._cancel_id = ctypes.c_uint64()
        self.connection.start_acquire(
            names, len(self.names), options, self._cancel_id, complete, waiter
        )

    def _end_acquire(self) -> None:
        if self._failure:
            try:
                raise self._failure
            finally:
                # Break a reference cycle: the exception's traceback refers to this hold.
                self._failure = None
        for outer in self.reentered:
            outer.check_reentry()
        for transaction in self.enterable:
            transaction.check_entry(self)
        self._granted_at = time.monotonic()
        if self.usage:
            self.usage.on_grant(self.enterable)
        self.outer = self.enterable = ()
        if self._is_observed:
            self._report("acquired", self._granted_at - self._started_at)
        if request := current_request.get():
            request.add(self)

    def check_reentry(self) -> None:
        """Raise LockLost if this outer hold has lost the lock that an acquire is meant to re-enter.

        After a loss, the store would treat the nested acquire as a new grant. Its new fencing token
        would pass every check, although the caller may still use data that it read before the loss.
        """
        result = native.lock_check(self.pointer)
        if self.losses and self.losses[0].code != "PAWL_EXPIRING":
            self.raise_if_lost()
        if result in LOSS_REASONS and result != native.EXPIRING:
            raise refuse_commits(self.loss_for(result), self)

    def _fail_acquire(self, error: BaseException) -> None:
        was_reported = self._granted_at is not None
        self.abandon()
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
        if not self.has_ended and self.usage and self.settings.protects_transactions:
            self.keep_for(transactions_to_keep(self))
        return self.is_kept

    def keep_for(self, transactions: Sequence[Transaction], flags: int = 0) -> None:
        # Do not keep a lost lock. Its release raises LockLost now, which stops the work sooner.
        if not transactions or self.find_loss():
            return
        for each in self.usage.transactions if self.usage else ():
            if responsible := each.responsible:
                responsible.used_names.update(keys_of(self))
        self._is_rolled_back = True
        if not [each for each in transactions if each.keep(self, flags)]:
            self._is_rolled_back = False
            return
        self.is_kept = True
        self.settings = self.settings._replace(transaction=None)  # it must not outlive its user
        if self.usage:
            self.usage.end()
        native.lock_release_async.quick(self.pointer, native.NO_CALLBACK, None)
        self.leave(None)  # another thread may have ended the transactions meanwhile

    def leave(self, transaction: Transaction | None) -> None:
        """Called when a transaction has dropped the hold. libpawl releases it with the last one."""
        if transaction:
            self._is_rolled_back &= not transaction.has_committed
            self.kept_by.discard(transaction)
        if self.is_kept and not self.kept_by and self.is_first("_has_left"):
            self._record_if_loss(native.lock_check(self.pointer))
            self.abandon()
            self._log_late_loss()

    def abandon_unless_kept(self) -> None:
        """Release in the background, as the garbage collector may on an unrelated thread."""
        if not self.has_ended and self.usage and self.settings.protects_transactions:
            transactions = transactions_to_keep(self, is_on_own_thread=False)
            self.keep_for(transactions)
            if not self.is_kept and (lost := self.find_loss()):
                for transaction in transactions:
                    transaction.refuse_commit(lost)
        if not self.is_kept:
            self.abandon()

    # ---- Release ----

    def _send_release(self, waiter: Waiter) -> None:
        self.connection.start_for_lock(
            native.lock_release_async,
            self.pointer,
            lambda _, result: self._record_if_loss(result),
            waiter,
        )
        self.is_released = self._release_sent = True

    def start_release(self) -> TaskWaiter | None:
        """Start the release, and return a waiter for its end, or None if there is none to await."""
        if self.is_released or self._keep():
            return None
        try:
            self._notify_known_loss()
            waiter = TaskWaiter()
            self._send_release(waiter)
            return waiter
        finally:
            self.abandon()

    async def await_release(self, released: TaskWaiter | None) -> None:
        if not released:
            return
        try:
            await released
            self.raise_if_lost()
        finally:
            self._report_release()

    def abandon(self) -> None:
        """Cancel the acquire or release the lock, without waiting. Repeating the call is safe."""
        if not self._release_sent:
            # Set is_released before reading pointer. The acquire's callback sets pointer before it
            # reads is_released. If the two race, at least one of them therefore releases the lock.
            self.is_released = True
            if self.pointer:
                native.lock_release_async.quick(self.pointer, native.NO_CALLBACK, None)
            elif self._cancel_id:
                self.connection.cancel(self._cancel_id)
            self._release_sent = True
            self._report_release()
        if self.usage:
            self.usage.end()
        # Break a reference cycle: the watcher refers to the block, which refers to this hold.
        self._watcher = None
        self.handle = None
        self.connection.forget(self._id)

    def outlive_request(self) -> None:
        if not self.is_released:
            native.lock_set_short_hold(self.pointer, 0)

    def on_long_hold(self) -> None:
        """Drop pawl's own reference, so that a finalizer runs if the program has none either."""
        if not self.is_first("_long_hold_seen"):  # the event can repeat
            return
        self.handle = None
        self.__class__, connection = _WatchedHold, self.connection
        needed = self.pointer, self.settings.connector
        connection.weak_handles[self._id] = weakref.ref(self), needed
        if not connection.handles.pop(self._id, None):  # it was released meanwhile
            connection.forget(self._id)
        request_collection()

    def detach(self) -> str:
        """Give up the hold without releasing its lock. Return the text for release_detached().

        This frees the native lock, so no other thread may be using the hold.
        """
        text = ctypes.create_string_buffer(native.DETACHED_SIZE)
        address, self.pointer.value = self.pointer.value, None
        try:
            if result := native.lock_detach(address, text, len(text)):
                self.pointer.value = address
                check(result, self.names)
        finally:
            self.abandon()
        return text.value.decode()

    # ---- Loss ----

    def loss_for(self, result: int) -> LockLost:
        cause = ""
        if (
            result in (native.ELOST_UNREACHABLE, native.ELOST_EXPIRED)
            and native.lock_check(self.pointer) == result
        ):
            cause = native.error_detail().decode(errors="replace")
        return loss(result, self.names, native.lock_max_hold_ms(self.pointer), cause)

    def on_loss(self, result: int) -> None:
        if not self.is_released:
            self.notify_loss(self.loss_for(result))

    def _notify_known_loss(self) -> None:
        """Report a loss whose event is still under way, and would be ignored after the release."""
        result = native.lock_check(self.pointer)
        if result in _LOSSES:
            self.on_loss(result)

    def notify_loss(self, error: LockLost) -> None:
        """Record that the lock is lost, and notify the holder the first time.

        This must not block, because it runs on the dispatch thread, which all locks share.
        """
        self.handle = None
        is_first = not self.losses and self.is_first("_loss_notified")
        # A rejection replaces an earlier reason, so that later checks agree with its exception.
        was_rejected = self.losses and self.losses[0].reason == "fenced"
        is_first_rejection = error.reason == "fenced" and not was_rejected
        self.losses.insert(0 if is_first_rejection else len(self.losses), error)
        # A rejection is already being raised in the work. A cancellation would interrupt the
        # rollback that follows, and can leave the database connection unusable.
        if error.reason != "fenced" and (watcher := self._watcher):
            watcher()
        if not is_first:
            return
        if on_lost := self.settings.on_lost:
            try:
                threading.Thread(
                    target=on_lost, args=(error,), name="pawl-on-lost", daemon=False
                ).start()
            except RuntimeError:  # out of threads, or the interpreter is exiting
                _call_logged("on_lost", on_lost, error)
        self._report_loss()

    def reject(self, error: LockLost) -> None:
        """Record a loss that a database has found, in all holds that share a grant with this one.

        Otherwise code that catches the rejection would pass check() until the next renewal, and
        commit. libpawl goes on renewing whatever the store still has until the holds are released.
        """
        # libpawl would give these holds a general message, or keep the reason of an earlier loss.
        for hold in (self, *self.reentered):
            if not hold.is_released:
                own = copy.copy(error)
                own.names = hold.names
                hold.notify_loss(own)
        for name in self.names:
            self.connection.call(native.reject, encode_name(name), self.token_for(name))

    def watch(self, watcher: Callable[[], None]) -> None:
        """Call `watcher` at least once if the lock is lost."""
        self._watcher = watcher
        if self.losses:
            watcher()

    def _record_if_loss(self, result: int) -> None:
        if result in _LOSSES:
            self.losses.append(self.loss_for(result))

    def has_ended_in_store(self) -> bool:
        """Return whether the store, on pawl's own connection, shows that a name is no longer held.

        Return False if the store does not reply, which proves no loss.
        """
        result: int = self.connection.blocking(functools.partial(native.lock_confirm, self.pointer))
        return result == native.ENOTLOCKED

    async def has_ended_in_store_async(self) -> bool:
        results: list[int] = []
        waiter = TaskWaiter()
        self.connection.start_for_lock(
            native.lock_confirm_async, self.pointer, lambda _, code: results.append(code), waiter
        )
        await waiter
        return results[0] == native.ENOTLOCKED

    def find_loss(self) -> LockLost | None:
        if self.losses:
            return copy.copy(self.losses[0])
        if self.is_released:
            return None
        result = native.lock_check(self.pointer)
        return self.loss_for(result) if result in _LOSSES else None

    def raise_if_lost(self) -> None:
        if self.losses:
            # Raise a copy. Raising changes an exception's traceback, so threads must not share one.
            raise refuse_commits(copy.copy(self.losses[0]), self)

    # ---- Logs and the observer ----

    def _report_loss(self) -> None:
        granted_at = self._granted_at
        if granted_at is not None and self.is_first("_loss_reported"):
            self._observe("lost", time.monotonic() - granted_at, self.losses[0])

    def _report_release(self) -> None:
        if self.losses:
            self._report_loss()
        granted_at, self._granted_at = self._granted_at, None
        if granted_at is not None and (self._is_observed or self.losses):
            self._report("released", time.monotonic() - granted_at, *self.losses[:1])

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
        if observer := self.settings.connector.observer:
            timed_out = kind == "busy" and self._wait_ms != native.NO_WAIT
            event = Event(kind, self.names, seconds, error, timed_out)
            _call_logged("the observer", observer, event)


class _WatchedHold(Hold):
    """Other holds have no finalizer, which would swallow the exception of a signal handler."""

    def __del__(self) -> None:
        # After `if lock.try_acquire(): work()`, the work still needs the grace period and on_lost.
        if self.connection.weak_handles.pop(self._id, None) is not None:
            self.connection.handles[self._id] = self
            native.lock_set_short_hold(self.pointer, 1)


def _array_of(pointers: Sequence[ctypes.c_void_p]) -> tuple[Any, int]:
    array: Any = (ctypes.c_void_p * len(pointers))(*pointers)
    array.owners = pointers  # a transaction that ends meanwhile must not free its pointer yet
    return array, len(pointers)


def _call_logged(what: str, callback: Callable[[Any], object], argument: object) -> None:
    try:
        callback(argument)
    except Exception:
        logger.exception("%s failed", what)
