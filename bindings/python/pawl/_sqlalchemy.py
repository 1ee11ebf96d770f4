"""Follows the transactions of SQLAlchemy through its public events, without importing it first.

A session begins a transaction implicitly, and may leave it open forever if it only reads. So a
transaction keeps a lock only if it has uncommitted changes, and the lock's holder uses it.

A Session and its Connection each have a Transaction. The session's knows the changes that are not
flushed yet. The connection's knows the statements, and checks the locks of both at the commit.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from . import _sql, _stale, _unflushed
from ._errors import logger
from ._flow import (
    Flow,
    current_flow,
    globals_of_caller,
    has_ended,
    is_abandoned,
    is_running,
    objects_of_caller,
    request_of,
)
from ._footprint import Footprint, Query, identify_database
from ._transaction import Transaction, check_before_commit
from ._unflushed import CONTAINERS, Unflushed

_INFO_KEY = "pawl.transaction"
_COMMIT_POLL_S = 0.02

_open: set[_Transaction] = set()
# The latest transaction of each Session, and of each root transaction of a Connection.
_known: weakref.WeakKeyDictionary[object, Any] = weakref.WeakKeyDictionary()
_followed: dict[str, object] = {}  # the modules whose events pawl listens to
_latest_acquire = object()  # each acquire replaces it


class _Transaction(Transaction):
    """It refers only weakly to SQLAlchemy's objects, so that a forgotten session still rolls back."""

    def __init__(self, subject: object) -> None:
        super().__init__()
        # The callback also runs when Connection.commit() returns, and drops its root transaction.
        self.subject: Callable[[], Any] = weakref.ref(subject, lambda _: self.end())
        self.flows: set[Flow] = set()
        self.releases: list[asyncio.Future[None]] = []
        self.note_use()
        _known[subject] = self
        _open.add(self)

    def note_use(self) -> None:
        self.last_flow, self.used_at = current_flow(), time.monotonic()
        if self.last_flow not in self.flows:
            # A session that never ends its transaction must not collect the flows that are over.
            self.flows = {self.last_flow, *(each for each in self.flows if not has_ended(each))}

    def is_among(self, ids: set[int]) -> bool:
        """Return whether one of these objects is the session or connection, or its async proxy."""
        raise NotImplementedError

    def has_changes(self, since: float = 0) -> bool:
        """Return whether there are uncommitted changes, and the transaction was used since then."""
        raise NotImplementedError

    def needs(self, hold: Any) -> bool:
        return self.can_commit and self.has_changes(hold._started_at)

    def release(self, hold: Any) -> None:
        # The garbage collector ends a forgotten transaction, on a thread that must not wait.
        if self.subject() is None and not self.has_committed:
            hold._abandon()
        elif asyncio._get_running_loop():
            self.releases.append(hold._release_after_work_async())
        else:
            super().release(hold)

    def end(self) -> None:
        _open.discard(self)
        if self._pid == os.getpid():  # a forked child must not release the locks of its parent
            super().end()


class _OfConnection(_Transaction):
    has_written = False
    session: _OfSession | None = None

    def __init__(self, root: object, connection: Any) -> None:
        self.footprint = Footprint()
        self.engine = connection.engine
        self.driver_id = id(connection.connection.dbapi_connection)
        super().__init__(root)

    @property
    def parts(self) -> list[_Transaction]:
        return [self, self.session] if self.session and self.session.is_open else [self]

    def is_among(self, ids: set[int]) -> bool:
        root = self.subject()
        return root is not None and id(root.connection) in ids

    def has_changes(self, since: float = 0) -> bool:
        return self.has_written and self.used_at >= since and self._is_active()

    def hides(self, query: Query, since: float) -> bool:
        return (
            self.has_changes()
            and id(query.connection) != self.driver_id
            and query.database == _database_of(self.engine)
            and self.footprint.affects(query, since)
        )

    def _is_active(self) -> bool:
        return bool((root := self.subject()) is not None and root.is_active)

    def end_without_commit(self) -> None:
        """End the session's transaction too, which can now only roll back."""
        self.has_committed = False
        with contextlib.ExitStack() as cleanup:
            for part in self.parts:
                cleanup.callback(part.end)

    def end_if_committed(self) -> None:
        if self.has_committed and not self._is_active():
            self.end()

    def poll_for_end(self) -> None:
        """No event follows the commit of a connection that stays open."""
        while self.is_open:
            time.sleep(_COMMIT_POLL_S)
            self.end_if_committed()


class _OfSession(_Transaction):
    seen_acquire: object = None  # _latest_acquire at the last change of an attribute

    def __init__(self, session: object) -> None:
        self.connections: list[_OfConnection] = []
        self.unflushed = Unflushed()
        super().__init__(session)

    def is_among(self, ids: set[int]) -> bool:
        if (session := self.subject()) is None:
            return False
        proxies = sys.modules.get("sqlalchemy.ext.asyncio")
        proxy = proxies.async_session(session) if proxies else None
        return id(session) in ids or (proxy is not None and id(proxy) in ids)

    def has_changes(self, since: float = 0) -> bool:
        if any(each.has_changes(since) for each in self.connections):
            return True
        session = self.subject()
        return session is not None and self.unflushed.has_changes(session)

    def hides(self, query: Query, since: float) -> bool:
        session = self.subject()
        if session is None or any(id(query.connection) == c.driver_id for c in self.connections):
            return False
        if any(each.hides(query, since) for each in self.connections):
            return True
        for mapper, tables in _unflushed.changed_tables(session):
            try:
                database = _database_of(session.get_bind(mapper).engine)
            except Exception:  # noqa: BLE001 - a sharded session cannot tell, so assume the worst
                database = query.database
            if database == query.database and (
                query.may_read(tables)
                or any(each.footprint.affects(query, since) for each in self.connections)
            ):
                return True
        return False

    def snapshot(self) -> object:
        session = self.subject()
        return object() if session is None else self.unflushed.snapshot(session)

    def needs(self, hold: Any) -> bool:
        # A lock under which the session was neither used nor changed protects none of its data.
        is_used = self.used_at >= hold._started_at
        return super().needs(hold) and (is_used or hold._snapshots.get(self) != self.snapshot())


def _database_of(engine: Any) -> Hashable:
    url = engine.url
    if url.database in (None, "", ":memory:") and not url.host:
        return id(engine.pool)
    return identify_database(url.get_backend_name(), url.host, url.port, url.database)


# ---- The caller's transactions ----


def note_acquire(hold: Any) -> None:
    """Record who is starting to acquire `hold`, and the state of that flow's sessions."""
    global _latest_acquire
    if listen():
        _latest_acquire = object()
        flow = hold._flow = current_flow()
        hold._request = request_of(flow)
        sessions = (each for each in _open.copy() if isinstance(each, _OfSession))
        hold._snapshots = {each: each.snapshot() for each in sessions if flow in each.flows}


def with_kept_locks(hold: Any = None) -> list[Transaction]:
    """Return the caller's transactions that keep locks. `hold` is an acquire that is starting."""
    if not (candidates := [each for each in _open.copy() if each.kept]):
        return []
    flow = current_flow()
    own = [each for each in candidates if flow in each.flows]
    for each in own:
        if isinstance(each, _OfConnection):
            each.end_if_committed()
    keys = [(hold._connection, name) for name in hold.names] if hold else []
    others = [each for each in candidates if each not in own and any(map(each.kept.get, keys))]
    if others:
        # FastAPI runs background tasks before a dependency commits, so they cannot wait for that.
        request = request_of(flow)
        own += [each for each in others if _keeps_for_request(each, keys, request)]
        own += _passed_to_caller(others) + _bound_to_global_factory(others)
    return [each for each in dict.fromkeys(own) if each.can_commit]


def _keeps_for_request(transaction: Transaction, keys: list[Any], request: Flow) -> bool:
    holds = [hold for key in keys if (hold := transaction.kept.get(key))]
    matches = {hold._request == request and not is_abandoned(hold._flow) for hold in holds}
    return matches == {True}


def _bound_to_global_factory(candidates: list[_Transaction]) -> list[_Transaction]:
    """Return the transactions that the sessions of a global sessionmaker of the caller would join.

    A test suite binds its sessionmaker to one connection, and rolls that back after each test.
    """
    if "sqlalchemy.orm" not in _followed:
        return []
    orm, ids = sys.modules["sqlalchemy.orm"], set()
    values: list[Any] = globals_of_caller()
    for value in values:
        # Do not use isinstance(), which would evaluate a lazy proxy.
        factory = value.session_factory if issubclass(type(value), orm.scoped_session) else value
        if issubclass(type(factory), orm.sessionmaker):
            ids.add(id(factory.kw.get("bind")))
    return [each for each in candidates if isinstance(each, _OfConnection) and each.is_among(ids)]


def changed_by(flow: Flow | None) -> list[Transaction]:
    return [each for each in _open.copy() if flow in each.flows and each.has_changes()]


def changed_by_caller(hold: Any = None) -> list[Transaction]:
    """Return the transactions with changes by the caller, its helpers, or the acquirer of `hold`."""
    if not _open:
        return []
    flows = {current_flow(), hold and hold._flow}
    since = hold._started_at if hold else 0
    candidates = _open.copy()
    own = [each for each in candidates if not flows.isdisjoint(each.flows)]
    # The caller may have passed its session to a task or thread, which has returned by now.
    own += _passed_to_caller(
        each
        for each in candidates.difference(own)
        if each.used_at >= since and not is_running(each.last_flow)
    )
    return [each for each in own if each.can_commit and each.has_changes()]


def _passed_to_caller(candidates: Iterable[_Transaction]) -> list[_Transaction]:
    transactions = list(candidates)
    ids = objects_of_caller() if transactions else set()
    found = [each for each in transactions if each.is_among(ids)]
    return [*found, *(each for each in transactions if getattr(each, "session", None) in found)]


# ---- Events of a Connection ----


def _existing(connection: Any) -> _OfConnection | None:
    root = connection.get_transaction()
    found: _OfConnection | None = None if root is None else _known.get(root)
    return found if found and found.is_open else None


def _of_connection(connection: Any) -> _OfConnection | None:
    if found := _existing(connection):
        return found
    if (root := connection.get_transaction()) is None or not root.is_active:
        return None
    found = connection.info[_INFO_KEY] = _OfConnection(root, connection)
    return found


def _before_statement(
    connection: Any, _cursor: object, text: str, _values: object, context: Any, _many: bool
) -> None:
    if _stale.reentries:
        is_built = not getattr(context, "is_text", True)
        driver = connection.connection.dbapi_connection
        _stale.check(Query(text, driver, _database_of(connection.engine), lambda _: is_built))


def _after_statement(
    connection: Any, cursor: object, text: str, _values: object, context: Any, _many: bool
) -> None:
    if not (transaction := _of_connection(connection)):
        return
    for part in transaction.parts:
        part.note_use()
    statement = _sql.parse(text)
    if statement.may_write and not transaction.has_written:
        is_lazy = bool(context and context.execution_options.get("stream_results"))
        transaction.has_written = _sql.has_left_changes(statement, connection, cursor, is_lazy)
    if transaction.has_written or not statement.may_write:
        transaction.footprint.add(statement)
    if transaction.has_written:
        transaction.watch_blocks_of_caller()


def _check_locks(connection: Any, *_: object) -> None:
    if (transaction := _existing(connection)) and transaction.has_written:
        transaction.watch_blocks_of_caller()
        wait = sys.modules["sqlalchemy.util"].await_only if connection.dialect.is_async else None
        check_before_commit(*transaction.parts, wait=wait)


def _before_commit(connection: Any) -> None:
    if not (transaction := _existing(connection)):
        return
    try:
        _check_locks(connection)
    except BaseException:
        # After an exception from this event, SQLAlchemy sends no rollback. It would return the
        # connection to the pool, and the next user would commit these changes.
        try:
            connection.connection.rollback()
        except BaseException:
            connection.invalidate()  # a disconnect makes the database roll back
            raise
        finally:
            transaction.end_without_commit()
        raise
    transaction.has_committed = True
    if transaction.kept and transaction.parts == [transaction]:
        with contextlib.suppress(RuntimeError):  # out of threads: the connection's close ends it
            threading.Thread(
                target=transaction.poll_for_end, name="pawl-commit", daemon=True
            ).start()


def _before_rollback(connection: Any, *_: object) -> None:
    # Other connections never see these changes, so the release need not wait for the rollback.
    if transaction := _existing(connection):
        transaction.end_without_commit()


def _on_error(context: Any) -> None:
    transaction = None if context.connection is None else _existing(context.connection)
    if transaction and transaction.has_committed:  # the commit has failed
        transaction.end_without_commit()


def _on_return_to_pool(_dbapi_connection: object, record: Any, *_: object) -> None:
    """End the transaction of a connection that was closed or invalidated."""
    transaction = record.info.pop(_INFO_KEY, None) if record else None
    if transaction and transaction.is_open:
        if transaction.has_committed:
            transaction.end()
        else:
            transaction.end_without_commit()


# ---- Events of a Session ----


def _of_session(session: object) -> _OfSession:
    found: _OfSession | None = _known.get(session)
    if not found or not found.is_open:
        return _OfSession(session)
    found.note_use()
    return found


def _before_attach(session: object, instance: object) -> None:
    _of_session(session).unflushed.watch_containers_of(instance)


def _on_attribute_change(state: Any, value: object, *_: object) -> None:
    if (session := state.session) is None:
        return
    own: _OfSession | None = _known.get(session)
    # Identifying the caller is slow, and once per acquire is enough.
    if not own or not own.is_open or own.seen_acquire is not _latest_acquire:
        acquire, own = _latest_acquire, _of_session(session)
        own.seen_acquire = acquire
    if type(value) in CONTAINERS:
        own.unflushed.watch_containers_of(state.obj())


def _after_session_begin(session: object, _transaction: object, connection: object) -> None:
    own = _of_session(session)
    if (transaction := _of_connection(connection)) and transaction not in own.connections:
        transaction.session = own
        own.connections.append(transaction)


def _after_flush(session: object, _context: object) -> None:
    _of_session(session).unflushed = Unflushed()


def _after_session_end(session: object, ended: Any) -> None:
    own: _OfSession | None = _known.pop(session, None) if ended.parent is None else None
    if not own:
        return
    try:
        for each in own.connections:
            own.has_committed |= each.has_committed
            each.end_if_committed()
            # A session that has joined the transaction of a Connection has committed nothing.
            if each.has_changes():
                each.loss_checks += own.loss_checks
                for hold in set(own.kept.values()):
                    hold._also_keep_for(each)
    finally:
        own.end()
    util = sys.modules["sqlalchemy.util"]
    for release in [future for part in (own, *own.connections) for future in part.releases]:
        # A synchronous session in a coroutine cannot await, so its release ends in the background.
        with contextlib.suppress(sys.modules["sqlalchemy.exc"].MissingGreenlet):
            util.await_only(asyncio.shield(release))


# ---- Registration ----

_EVENTS: dict[str, dict[str, dict[str, Callable[..., object]]]] = {
    "sqlalchemy.engine": {
        "Engine": {
            "begin": lambda _: listen(),  # the application may import the ORM last
            "before_cursor_execute": _before_statement,
            "after_cursor_execute": _after_statement,
            "commit": _before_commit,
            "prepare_twophase": _check_locks,
            "rollback": _before_rollback,
            "handle_error": _on_error,
        }
    },
    "sqlalchemy.pool": {"Pool": {"checkin": _on_return_to_pool, "invalidate": _on_return_to_pool}},
    "sqlalchemy.orm": {
        "Session": {
            "before_attach": _before_attach,
            "after_begin": _after_session_begin,
            "after_flush_postexec": _after_flush,
            "after_transaction_end": _after_session_end,
        }
    },
}


def listen() -> bool:
    """Listen to the parts of SQLAlchemy that are imported. Return False if there are none."""
    if "sqlalchemy" not in sys.modules:
        return False
    for name, classes in _EVENTS.items():
        if name not in _followed and name in sys.modules:
            module = importlib.import_module(name)  # waits for an import on another thread
            if _followed.setdefault(name, mark := object()) is mark:
                _register(module, classes)
    return True


def _register(module: object, classes: dict[str, dict[str, Callable[..., object]]]) -> None:
    # The listeners would fail every statement of an older SQLAlchemy.
    if not hasattr(sys.modules["sqlalchemy.engine"], "AdaptedConnection"):
        if "Engine" in classes:
            logger.warning("locks do not outlast transactions before SQLAlchemy 1.4.24: upgrade it")
        return
    for target, events in classes.items():
        for event, listener in events.items():
            sys.modules["sqlalchemy.event"].listen(getattr(module, target), event, listener)
    if "Session" in classes:
        _unflushed.listen_to_attributes(_on_attribute_change)


class _ImportWatcher:
    """Calls listen() when create_engine() imports its dialect, before any transaction can begin.

    It is an import hook that never finds a module.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name.startswith("sqlalchemy.dialects.") and "sqlalchemy.engine" not in _followed:
            listen()


if not listen():
    sys.meta_path.insert(0, _ImportWatcher())
