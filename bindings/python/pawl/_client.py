"""Client: the entry point of the package."""

from __future__ import annotations

import asyncio
import ctypes
import dataclasses
import time
from collections.abc import Callable

from . import _native as native
from ._connection.connector import Connector
from ._connection.waiters import SIGNAL_CHECK_S
from ._errors import AccessDenied, LockLost, StoreError, UsageError, check, logger
from ._hold import Settings
from ._lock import Lock
from ._options import (
    DEFAULT,
    DEFAULT_WAIT_S,
    TIMEOUT,
    Duration,
    Name,
    NameFunction,
    encode,
    encode_name,
    lock_options,
    lock_times,
    to_text,
)
from ._owner import Owner
from ._records import Credentials, Event, LockInfo, Report, Stats, read_lock_info, read_report
from ._transactions.enclosing import own_transactions
from ._transactions.sqlalchemy.transactions import check_option


class Client(native.Unpicklable):
    """A connection to a lock store. Create one and share it.

    It connects in the background, so a service can start while its store is down. It is
    thread-safe, and reconnects by itself in a forked child.

    Args:
        url: The store's address, such as "redis://localhost", or "memory://" for tests. Connection
            settings are its parameters: see docs/urls.md.
        wait: The default wait timeout of lock().
        lease: The default lease of lock(): 30 seconds, or max_hold if that is shorter.
        max_hold: The maximum hold time of each lock() that sets none. See lock() for its default.
        grace: The default grace period of lock(): 5 seconds.
        prefix: Prepended to every lock name. Clients that share locks need the same prefix.
        name: The client's name, which operators see. Default: the program's name.
        username: Overrides the user in the URL, unless it is empty.
        password: Overrides the password in the URL, unless it is empty.
        credentials: Returns a short-lived password, as a str or as Credentials. pawl calls it on
            a helper thread: at the start, before the password expires, and after it was rejected.
            It may block, but must not use this client. After an exception it is called again.
        observer: Receives an Event for every acquire, loss and release. It must not block or use
            this client. It runs in the caller's thread or task, except for a loss.

    Raises:
        UsageError: The URL or an option is invalid, or uWSGI runs without --enable-threads.
        ImportError: libpawl cannot be loaded.
    """

    def __init__(
        self,
        url: str,
        *,
        wait: Duration | None = DEFAULT_WAIT_S,
        lease: Duration = DEFAULT,
        max_hold: Duration | None = DEFAULT,
        grace: Duration = DEFAULT,
        prefix: str | None = None,
        name: str | None = None,
        username: str | None = None,
        password: str | None = None,
        credentials: Callable[[], str | Credentials] | None = None,
        observer: Callable[[Event], object] | None = None,
    ) -> None:
        texts = {"prefix": prefix, "name": name, "username": username, "password": password}
        options = native.ClientOptions(
            native.SIZE,
            **lock_times(wait, lease, max_hold, grace),
            **{key: encode(key, text) for key, text in texts.items() if text is not None},
        )
        self._connector = Connector(encode("url", url), options, credentials, observer)

    def lock(
        self,
        *names: Name | NameFunction,
        wait: Duration | None = DEFAULT,
        lease: Duration = DEFAULT,
        max_hold: Duration | None = DEFAULT,
        grace: Duration = DEFAULT,
        min_hold: Duration = 0,
        shared: bool = False,
        limit: int | None = None,
        renew: bool = True,
        reentrant: bool = True,
        label: str = "",
        owner: Owner | None = None,
        on_lost: Callable[[LockLost], object] | None = None,
        cancel_on_loss: bool = True,
        outlast_transaction: bool = True,
        transaction: object = None,
    ) -> Lock:
        """Describe a lock, for `with`, `async with` or as a decorator. Nothing is acquired yet.

        Args:
            names: One name, or several to acquire all or none. At most 512 bytes each, including
                the client's prefix. For a decorator, a str is a template such as
                "order:{order_id}", and a function computes one or more names from the call's
                arguments. Duplicates count once, and there can be 256 different names.
            wait: How long to wait for a busy lock. 0 tries once, and None waits forever. Default:
                5 seconds, or 0 with min_hold. Every acquire makes one full attempt, so even with
                a short wait, a call can take 8.5 seconds if the store does not reply.
            lease: The lock's time to live, which is renewed automatically. If the holder crashes,
                the lock becomes free within this time. 0.1 to 3600 seconds. Default: 30.
            max_hold: The maximum hold time. After it, the lock counts as lost, and the work must
                stop. None means no limit. Default: 24 hours, but 180 seconds in a request that
                pawl's middleware sees, and for a handle that the program has dropped.
            grace: The time that the work gets to stop after max_hold, before the lock is released
                by force. It is capped at a third of the lease. Default: 5 seconds.
            min_hold: The lock stays taken for this long after the grant, even if it is released.
                That also applies if the holder crashes.
            shared: Acquire as a reader: other readers may hold the lock, but no writer.
            limit: Acquire one of this many permits of a semaphore.
            renew: Whether the lease is renewed automatically. With False, the lock expires with its
                lease, unless you call Handle.extend().
            reentrant: With False, this acquire waits even if an enclosing block or pawl.owner()
                holds the lock, and nested code cannot re-enter the lock that it gets, except with
                `owner`. A request or transaction still re-enters a lock that it holds
                after the block has ended, and calls of acquire_for_transaction() share locks.
            label: A description that operators see with the lock: at most 96 bytes of UTF-8,
                without control characters. It is ignored if the acquire uses an existing owner,
                as in a re-entry or inside pawl.owner().
            owner: Acquire as this owner, instead of that of an enclosing block or pawl.owner().
                Acquires with the same owner do not exclude each other. So the resulting Lock
                refuses a second concurrent thread or task, a forked child, and use as a decorator.
            on_lost: Called once, on a new thread, when the lock is lost or reaches max_hold, or
                the client is closed.
            cancel_on_loss: Whether those same events cancel an `async with` block or a decorated
                coroutine function. A rejection by Fence or assert_held() only raises LockLost, so
                that the rollback can run.
            outlast_transaction: Whether an exclusive lock under which a transaction of Django or
                SQLAlchemy has worked is kept until that transaction has ended. Pass False if the
                lock does not protect the transaction's data, as for a cache.
            transaction: The SQLAlchemy session or connection in which the caller works. The acquire
                enters the locks that its transaction keeps, and that transaction keeps this lock if
                it has changes. Pass it in a thread or task that was handed the session.

        Raises:
            UsageError: An option is out of range, or `owner` is combined with reentrant=False.
        """
        if owner is not None and not isinstance(owner, Owner):
            raise TypeError(f"owner={owner!r}: must be a pawl.Owner")
        if owner and not reentrant:
            raise UsageError("reentrant=False cannot stop an owner from re-entering: omit `owner`")
        if transaction is not None:
            check_option(transaction)
        if label:  # report an invalid label now, instead of at the first acquire
            encode("label", label)
            Owner(label)
        options = lock_options(wait, lease, max_hold, grace, min_hold, shared, limit, renew)
        settings = Settings(
            self._connector,
            options,
            reentrant,
            label,
            owner,
            on_lost,
            cancel_on_loss,
            outlast_transaction,
            transaction,
        )
        return Lock(names, settings)

    def wait_ready(self, timeout: Duration = 5) -> None:
        """Wait until the client is connected and authenticated.

        Raises:
            AccessDenied: The store rejected the credentials.
            StoreError: The store was not usable within the timeout.
        """
        deadline = time.monotonic() + TIMEOUT.to_ms(timeout) / 1000
        # Wait in short steps, because Ctrl-C cannot interrupt a call into libpawl.
        while True:
            step_ms = round(min(max(deadline - time.monotonic(), 0), SIGNAL_CHECK_S) * 1000)
            try:
                self._request((), native.client_ready, step_ms)
                return
            except StoreError as error:
                if isinstance(error, AccessDenied) or step_ms == 0:
                    raise

    async def wait_ready_async(self, timeout: Duration = 5) -> None:
        """Like wait_ready(), without blocking the event loop."""
        await asyncio.to_thread(self.wait_ready, timeout)

    def inspect(self, name: Name) -> LockInfo | None:
        """Return the holders and waiters of a lock, or None if it is free. Raises StoreError."""
        name, pointer = to_text(name), native.InfoPointer()
        if not self._request((name,), native.inspect, encode_name(name), pointer):
            return None
        return read_lock_info(ctypes.cast(pointer, ctypes.POINTER(native.LockInfo)).contents)

    async def inspect_async(self, name: Name) -> LockInfo | None:
        """Like inspect(), without blocking the event loop."""
        return await asyncio.to_thread(self.inspect, name)

    def list_locks(self, pattern: str = "*") -> list[LockInfo]:
        """Return the held locks whose names match a glob, sorted by name. Raises StoreError.

        The call scans all keys of the store, without blocking it. The result is not atomic. If
        locks may be missing from it, the reason is logged as a warning.
        """
        pointer = native.ListPointer()
        self._request((), native.list_locks, encode("pattern", pattern), 0, 0, pointer)
        found = ctypes.cast(pointer, ctypes.POINTER(native.LockList)).contents
        if found.may_miss_shards:
            logger.warning("the list may be incomplete: cannot scan each shard behind this proxy")
        if found.n_unreadable:
            logger.warning(
                "the list is incomplete: %d locks have an unknown format; upgrade pawl",
                found.n_unreadable,
            )
        return [read_lock_info(info.contents) for info in found.locks[: found.n_locks]]

    def diagnose(self, *, production: bool = False) -> Report:
        """Check whether the store is configured safely for locks, as `pawl doctor` does.

        The call sends about 50 requests to each server, and writes a temporary key.

        Args:
            production: Apply stricter rules. For example, warn if TLS or a password is missing, or
                if a safety check cannot run.

        Raises:
            StoreError: No server could be checked.
        """
        pointer = native.ReportPointer()
        self._request((), native.diagnose, native.DIAGNOSE_PRODUCTION if production else 0, pointer)
        return read_report(ctypes.cast(pointer, ctypes.POINTER(native.Report)).contents)

    async def diagnose_async(self, *, production: bool = False) -> Report:
        """Like diagnose(), without blocking the event loop."""
        return await asyncio.to_thread(self.diagnose, production=production)

    def force_release(
        self, name: Name, *, token: int | None = None, now: bool = False, foreign: bool = False
    ) -> bool:
        """Take a lock away from its holders.

        By default the lock is revoked: it becomes free when its holder releases it or its lease
        ends, so that mutual exclusion holds. Holders that use this client are notified at once,
        and others at their next renewal.

        Args:
            name: The lock's name.
            token: Act only on the holder with this fencing token.
            now: Free the lock immediately. Until the holder stops, only fencing protects its work.
            foreign: With `now`, also delete the lock of another library.

        Returns:
            False if there was no such holder.

        Raises:
            StoreError: The request failed, or the lock cannot be freed yet, as during a recovery
                period of Redis. The message says until when.
        """
        if token is not None and not 0 < token < 2**53:
            raise UsageError(f"token={token}: must be 1 to 2**53 - 1")
        name = to_text(name)
        holds = [
            hold
            for hold in self._connector.connection().list_handles()
            if name in hold.names and hold.pointer and token in (None, hold.token_for(name))
        ]
        flags = (native.FORCE_NOW if now else 0) | (native.FORCE_FOREIGN if foreign else 0)
        if not self._request((name,), native.force_release, encode_name(name), token or 0, flags):
            return False
        for hold in holds:
            hold.on_loss(native.ELOST_REVOKED)
        return True

    def release_detached(self, text: str) -> bool:
        """Release a hold from Lock.acquire_detached(). Repeating the call is safe.

        Args:
            text: DetachedHold.text, from a client with the same store and prefix.

        Returns:
            False if the hold had already ended.

        Raises:
            StoreError: The request failed. The hold may have been released.
        """
        return self._request((), native.release_detached, None, encode("text", text))

    def _request(
        self, names: tuple[str, ...], function: Callable[..., int], *arguments: object
    ) -> bool:
        """Call a blocking libpawl function. Return False if the lock or hold does not exist."""
        connection = self._connector.connection()

        def request() -> bool:
            result = connection.call(function, *arguments)
            if result < 0 and result not in (native.ENOTLOCKED, native.ENOTHELD):
                check(result, names)
            return result >= 0

        return connection.blocking(request)

    def stats(self) -> Stats:
        """Return the client's counters. Does not contact the store."""
        connection = self._connector.connection()
        # A synchronous acquire may try once before it waits. libpawl counts a failed try as an
        # acquire of its own, so subtract those.
        repeated = connection.repeated_tries.copy()
        values = connection.read_stats()
        names = (field.name for field in dataclasses.fields(Stats))
        return Stats(*(getattr(values, name) - repeated[name] for name in names))

    def close(self) -> None:
        """Fail all pending acquires and disconnect. This also happens after all atexit hooks.

        A lock that is still held is not released, because its work may still be running. It is
        logged and left to expire with its lease. Its holder is notified of a loss, unless the
        interpreter is exiting.

        If the caller's transaction keeps a lock of this client, the client stays open until
        that transaction has ended.
        """
        if not self._close_after_transaction():
            self._connector.close()

    async def close_async(self) -> None:
        """Like close(), without blocking the event loop."""
        if not self._close_after_transaction():
            await asyncio.to_thread(self.close)

    def _close_after_transaction(self) -> bool:
        for transaction in own_transactions():
            unreleased = (hold for hold in transaction.holds if not hold.is_released)
            if any(hold.settings.connector is self._connector for hold in unreleased):
                transaction.at_end.insert(0, self.close)
                return True
        return False

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close_async()
