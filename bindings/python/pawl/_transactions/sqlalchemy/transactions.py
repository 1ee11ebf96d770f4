"""The transactions of SQLAlchemy, and which of them an acquire belongs to.

A session begins a transaction implicitly, and may leave it open forever if it only reads. So a
transaction keeps a lock only if it has uncommitted changes.

A Session and its Connection each have a Transaction. The session's knows the changes that are not
flushed yet, and keeps the locks of both. The connection's knows the statements and the commit.

Any listener of a Connection's events slows all of its statements, and none follows its commit. So
pawl wraps the methods of a dialect once it is used under a lock. events.py has the other hooks.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import sys
import threading
import time
import weakref
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from ..._callers import awaiting
from ..._callers.task import current_task, task_key
from ..._errors import UsageError
from .. import usages
from ..transaction import (
    Transaction,
    check_before_commit,
    current_request,
    keys_of,
    transactions_by_name,
    transactions_with,
)
from . import changes
from .flow import Flow, current_flow, future_of, has_returned, is_abandoned, request_of

ATTRIBUTE = "_pawl_transaction"
EXECUTE_METHODS = ("do_execute", "do_executemany", "do_execute_no_params")

# The transactions that have begun in this context, and the tasks and calls that have locked in it.
_begun: contextvars.ContextVar[tuple[Base, ...]] = contextvars.ContextVar("begun", default=())
_acquirers: contextvars.ContextVar[tuple[Flow, ...]] = contextvars.ContextVar("flows", default=())


class _Unplaced(NamedTuple):
    """A use of a transaction without the holder's context, as in `Thread(target=session.flush)`."""

    time: float
    request: Flow
    has_returned: Callable[[], bool] | None  # None if pawl knows for whom the code works


_unplaced: weakref.WeakKeyDictionary[Base, _Unplaced] = weakref.WeakKeyDictionary()


class Base(Transaction):
    """It refers only weakly to SQLAlchemy's objects, so that a forgotten session still rolls back.

    Attributes:
        holders: For each request, task or thread that has acquired a kept lock, the last task,
            call or thread that has done so.
        callers: The tasks that await `last_acquirer`. After `await to_thread(sell, session)`,
            such a task goes on with the transaction.
    """

    is_followed = False  # pawl observes its commit and its end
    placed_at: object = None  # usages.latest when note_use() last looked for its caller
    session: OfSession | None = None  # for a connection, the session that uses it
    task: object = None
    last_acquirer: Flow = None
    callers: tuple[Flow, ...] = ()

    def __init__(self, subject: object) -> None:
        super().__init__()
        self.subject: Callable[[], Any] = weakref.ref(subject)
        self.request = current_request.get()
        self.holders: dict[Flow, Flow] = {}
        self.releases: list[asyncio.Future[None]] = []

    def join_caller(self) -> None:
        self.task = task_key(current_task())
        _begun.set((self, *(each for each in _begun.get() if each.is_active)))

    @property
    def is_active(self) -> bool:
        return self.is_open and self.subject() is not None

    @property
    def parts(self) -> list[Base]:
        """This transaction, and then that of its session if it is a connection's."""
        return [self, self.session] if self.session and self.session.is_open else [self]

    @property
    def responsible(self) -> Transaction | None:
        last = self.parts[-1]
        return last if last.can_commit and last.has_changes() else None

    def has_changes(self, for_certain: bool = False) -> bool:
        raise NotImplementedError

    def follow(self) -> None:
        """Begin to observe the commit and the end."""
        if not self.is_followed and (subject := self.subject()) is not None:
            self.is_followed = True
            # The garbage collector ends a forgotten transaction on a thread that must not wait.
            self.subject = weakref.ref(subject, lambda _: self.end(may_wait=False))

    def keep(self, hold: Any, flags: int = 0) -> bool:
        self.follow()
        if acquirer := hold.acquirer:
            self.holders[acquirer.flow] = self.holders[acquirer.request] = acquirer.flow
            self.last_acquirer = acquirer.flow
            self.callers = (current_flow(), *map(task_key, awaiting.tasks_awaiting_caller()))
        # A test runs several requests in one transaction, which it rolls back afterwards. One that
        # has begun in the request's own task is that of outer middleware, which commits.
        request = current_request.get()
        if request and request is not self.request and request.task != self.task:
            request.outer_transactions.add(self)
        return super().keep(hold, flags)

    def end(self, may_wait: bool = True) -> list[asyncio.Future[None]]:
        self.releases += super().end(may_wait)
        return self.releases


class OfConnection(Base):
    may_have_written = has_written = False

    def __init__(self, root: Any) -> None:
        super().__init__(root)
        vars(root.connection)[ATTRIBUTE] = self

    @property
    def is_active(self) -> bool:
        return self.is_open and (root := self.subject()) is not None and root.is_active

    def _connection(self) -> Any:
        """Return the Connection, or None if the transaction is over."""
        root = self.subject()
        is_usable = root is not None and root.is_active and not root.connection.invalidated
        return root.connection if is_usable and self.is_open else None

    def has_changes(self, for_certain: bool = False) -> bool:
        if not self.may_have_written or (connection := self._connection()) is None:
            return False
        is_in_doubt = not self.has_written and connection.dialect.name == "postgresql"
        return not (for_certain and is_in_doubt) and not changes.autocommits(connection)

    def runs_on(self, driver: object) -> bool:
        connection = self._connection()
        return connection is not None and connection.connection.dbapi_connection is driver

    def is_in(self, database: Hashable) -> bool:
        connection = self._connection()
        return connection is not None and database_of(connection.engine) == database

    def hides(self, connection: object, database: Hashable) -> bool:
        return self.has_changes() and not self.runs_on(connection) and self.is_in(database)

    def follow(self) -> None:
        if self.is_followed or (connection := self._connection()) is None:
            return
        super().follow()
        connection.info[ATTRIBUTE] = self
        dialect, mark = connection.dialect, object()
        if vars(dialect).setdefault(ATTRIBUTE, mark) is mark:
            for name, wrapper in _WRAPPERS.items():
                setattr(dialect, name, functools.partial(wrapper, getattr(dialect, name)))

    def check_locks(self) -> None:
        if (connection := self._connection()) is not None and self.has_changes():
            usages.watch_blocks(self)
            is_async = connection.dialect.is_async
            wait = sys.modules["sqlalchemy.util"].await_only if is_async else None
            check_before_commit(*self.parts, wait=wait)

    def commit(self, commit: Callable[[], None]) -> None:
        connection = self._connection()
        try:
            commit()
        except BaseException:
            self.end_without_commit()
            raise
        self.has_committed, self.may_have_written = True, False
        await_releases(self.end(), connection is not None and connection.dialect.is_async)

    def end_without_commit(self) -> None:
        """End the session's transaction too, which can now only roll back."""
        self.has_committed = self.may_have_written = False
        with contextlib.ExitStack() as cleanup:
            for part in self.parts:
                cleanup.callback(part.end)


class OfSession(Base):
    has_many_changes = False  # true until the next flush

    def __init__(self, session: object) -> None:
        super().__init__(session)
        self.connections: list[OfConnection] = []
        vars(session)[ATTRIBUTE] = self
        self.join_caller()

    def has_changes(self, for_certain: bool = False) -> bool:
        if self.has_many_changes or any(each.has_changes(for_certain) for each in self.connections):
            return True
        count = 0 if (session := self.subject()) is None else changes.count_unflushed(session)
        self.has_many_changes = count > changes.MANY
        return count > 0

    def hides(self, connection: object, database: Hashable) -> bool:
        if any(each.runs_on(connection) for each in self.connections) or not self.has_changes():
            return False
        if self.connections:
            return any(each.is_in(database) for each in self.connections)
        bind = getattr(self.subject(), "bind", None)
        return bind is None or database_of(bind.engine) == database

    def follow(self) -> None:
        super().follow()
        for each in self.connections:
            each.follow()

    def end(self, may_wait: bool = True) -> list[asyncio.Future[None]]:
        try:
            for each in self.connections if self.is_open else ():
                self.has_committed |= each.has_committed
                # A session that has joined the transaction of a Connection has committed nothing.
                if each.has_changes():
                    each.request = None  # it began before the session
                    each.loss_checks += self.loss_checks
                    for hold in self.holds:
                        each.keep(hold)
                    each.used_names |= self.used_names
                    each.holders |= self.holders
        finally:
            super().end(may_wait)
        return self.releases


def database_of(engine: Any) -> Hashable:
    url = engine.url
    if url.database in (None, "", ":memory:") and not url.host:
        return id(engine.pool)
    return usages.identify_database(url.get_backend_name(), url.host, url.port, url.database)


def of_connection(connection: Any) -> OfConnection | None:
    if (root := connection.get_transaction()) is None:
        return None
    found: OfConnection | None = vars(root.connection).get(ATTRIBUTE)
    if found and found.subject() is root:
        return found if found.is_open else None
    return OfConnection(root) if root.is_active else None


def of_session(session: object) -> OfSession:
    found: OfSession | None = vars(session).get(ATTRIBUTE)
    return found if found and found.is_open else OfSession(session)


# ---- The transactions of an acquire ----


def check_option(transaction: object) -> None:
    """Validate the option `transaction` of Client.lock()."""
    if not any(hasattr(transaction, name) for name in ("in_transaction", "registry")):
        raise TypeError(
            f"transaction={transaction!r}: must be a session or connection of SQLAlchemy"
        )


def _resolve(target: Any) -> list[Base]:
    """Return the current transaction of a session or connection, and that of its session or bind."""
    if not hasattr(target, "in_transaction"):
        target = target()  # a scoped_session
    target = getattr(target, "sync_session", None) or getattr(target, "sync_connection", target)
    if target is None:
        raise UsageError("transaction: start the AsyncConnection before you acquire the lock")
    if hasattr(target, "bind"):
        is_joined = hasattr(target.bind, "get_transaction")
        return [of_session(target), *(_resolve(target.bind) if is_joined else [])]
    return found.parts if (found := of_connection(target)) else []


def _begun_by_caller() -> list[Base]:
    task = task_key(current_task())
    return [each for each in _begun.get() if each.task == task and each.is_active]


class Acquirer:
    """The code that acquires one lock. Create it in that code."""

    def __init__(self, hold: Any) -> None:
        self.flow = current_flow()
        self.request = request_of(self.flow)
        self._keys, self._given = keys_of(hold), hold.settings.transaction
        self._usage: usages.Usage | None = hold.usage
        self._own = _begun_by_caller()
        for each in self._own:
            each.follow()  # it may commit under the lock without a further statement
        if self.flow not in (known := _acquirers.get()):
            _acquirers.set((self.flow, *filter(future_of, known)))

    def find_enterable(self) -> list[Base]:
        """Return the transactions whose kept locks the acquire may enter."""
        found = [] if self._given is None else _resolve(self._given)
        for each in transactions_with(self._keys):
            if isinstance(each, Base) and each.can_commit and self._works_for_holder_of(each):
                found.append(each)
        return found

    def _works_for_holder_of(self, transaction: Base) -> bool:
        # FastAPI runs background tasks before a dependency commits, so they cannot wait for that.
        if self.flow in transaction.holders or self.request in transaction.holders:
            return not is_abandoned(transaction.holders.get(self.request, self.flow))
        flows = [flow for flow in _acquirers.get() if flow in transaction.holders]
        if has_returned(transaction.last_acquirer):
            # Only the innermost counts. An outer one can await other jobs with their own sessions.
            caller = next((each for each in transaction.callers if not has_returned(each)), None)
            if self.flow == caller:
                return True
            flows.append(caller)
        return any(task and awaiting.is_awaited_by(task) for task in map(future_of, flows))

    def find_users(self, is_unseen: bool) -> list[Base]:
        """At the release, return the transactions that pawl has not seen being used under the lock.

        Args:
            is_unseen: Whether the holder has worked in a context that lacks the lock.
        """
        usage, given, self._given = self._usage, self._given, None  # do not keep the session alive
        assert usage
        if given is not None:
            return _resolve(given)
        own = [*self._own, *_begun_by_caller()]
        requests = (self.request, request_of(current_flow())) if is_unseen else ()
        for reference in _unplaced.keyrefs():
            use = _unplaced.get(each) if (each := reference()) else None
            if not each or not use or use.time < usage.started_at:
                continue
            # A holder whose own write was seen has probably not asked another thread to write.
            is_handed_over = not usage.has_write and use.has_returned and use.has_returned()
            if any(part in own for part in each.parts) or use.request in requests or is_handed_over:
                usage.transactions = [*usage.transactions, each]
        # A query beside the caller's transaction can decide a change that is flushed later.
        if is_unseen or (usage.has_statement and not usage.has_write):
            return [each for each in own if each.has_changes(for_certain=True)]
        return []


def keeping_for_caller() -> list[Transaction]:
    """Return the transactions that keep a lock which the caller has acquired."""
    found = [each for each in transactions_with([*transactions_by_name]) if isinstance(each, Base)]
    flow = current_flow() if found else None
    return [each for each in found if flow in each.holders]


def changed_by_caller(hold: Any) -> list[Transaction]:
    """Return the transactions with changes that the caller has begun, or used under the hold."""
    used = hold.usage.transactions if hold and hold.usage else []
    users = [each for each in (*_begun_by_caller(), *used) if isinstance(each, Base)]
    found = [responsible for each in users if isinstance(responsible := each.responsible, Base)]
    for each in found:
        each.follow()
    return [*found]


def note_use(transaction: Base, link: usages.Link | None, is_statement: bool) -> None:
    """Record a statement or an unflushed change under the locks of the calling code.

    A thread of run_in_executor() has no context, so it gets that of the code that has submitted the
    call. Nothing tells for whom any other thread works. If that thread or call returns with its
    changes uncommitted, it has handed them over, possibly to a holder. So they keep that lock.
    """
    links = [link]
    is_thread = isinstance(current_task(), int)
    if transaction.placed_at != usages.latest and (is_thread or not link):
        transaction.placed_at = usages.latest
        call, thread = awaiting.current_call(), threading.current_thread()
        is_over = call.future.done if call else lambda: not thread.is_alive()
        context = awaiting.context_of_caller(call) if call and is_thread else None
        if context is not None:
            links.append(context.get(usages.current))
        is_placed = context is not None or not is_thread
        if not (link and is_placed):
            request = request_of(current_flow())
            use = _Unplaced(time.monotonic(), request, None if is_placed else is_over)
            _unplaced[transaction] = use
    for each in filter(None, links):
        transaction.follow()
        is_write = isinstance(transaction, OfConnection) and transaction.has_written
        usages.record(each, transaction, is_statement, is_write)


# ---- The methods of a dialect ----


def _execute(execute: Callable[..., None], cursor: object, *rest: Any, **keywords: Any) -> None:
    execute(cursor, *rest, **keywords)
    link = usages.innermost() if usages.held else None
    if not link or (context := keywords.get("context", rest[-1])) is None:
        return
    if not (transaction := of_connection(context.root_connection)):
        return
    if transaction.may_have_written and not transaction.has_written:
        has_written = changes.has_left_changes(context.root_connection, cursor, context)
        if has_written is not None:
            transaction.may_have_written = transaction.has_written = has_written
    if transaction.may_have_written:
        usages.record(link, transaction, True, transaction.has_written)
        usages.watch_blocks(transaction)


def _followed_on(connection: Any) -> OfConnection | None:
    """Return the transaction of a Connection or a pooled connection if pawl observes its end."""
    info = getattr(connection, "info", None)
    found = info.get(ATTRIBUTE) if isinstance(info, dict) else None
    return found if found and found.is_open else None


def _commit(commit: Callable[[Any], None], pooled: Any) -> None:
    if not (transaction := _followed_on(pooled)):
        return commit(pooled)

    check_locks = transaction.check_locks

    def check_and_commit() -> None:
        try:
            check_locks()
        except BaseException:
            # After an exception from a commit, SQLAlchemy sends no rollback. It would return the
            # connection to the pool, and the next user would commit these changes.
            try:
                pooled.rollback()
            except BaseException:
                pooled.invalidate()  # a disconnect makes the database roll back
                raise
            raise
        commit(pooled)

    return transaction.commit(check_and_commit)


def _prepare(prepare: Callable[[Any, object], None], connection: Any, xid: object) -> None:
    if transaction := _followed_on(connection):
        transaction.check_locks()
    prepare(connection, xid)


def _commit_prepared(commit: Callable[..., None], connection: Any, *rest: Any, **more: Any) -> None:
    run = functools.partial(commit, connection, *rest, **more)
    return transaction.commit(run) if (transaction := _followed_on(connection)) else run()


def _roll_back(roll_back: Callable[..., None], connection: Any, *rest: Any, **more: Any) -> None:
    # Other connections never see these changes, so the release need not wait for the rollback.
    if transaction := _followed_on(connection):
        transaction.end_without_commit()
    roll_back(connection, *rest, **more)


def await_releases(releases: list[asyncio.Future[None]], is_async: bool) -> None:
    """A synchronous session in a coroutine cannot await, so its release ends in the background."""
    for release in releases if is_async else ():
        with contextlib.suppress(sys.modules["sqlalchemy.exc"].MissingGreenlet):
            sys.modules["sqlalchemy.util"].await_only(asyncio.shield(release))


_WRAPPERS: dict[str, Callable[..., None]] = {
    **dict.fromkeys(EXECUTE_METHODS, _execute),
    "do_commit": _commit,
    "do_rollback": _roll_back,
    "do_prepare_twophase": _prepare,
    "do_commit_twophase": _commit_prepared,
    "do_rollback_twophase": _roll_back,
}
