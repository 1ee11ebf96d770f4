"""Listens to the public events of SQLAlchemy, without importing it first."""

import functools
import sys
from collections.abc import Callable
from typing import Any

from ..._errors import logger
from .. import usages
from . import changes
from .transactions import (
    ATTRIBUTE,
    EXECUTE_METHODS,
    OfSession,
    await_releases,
    database_of,
    note_use,
    of_connection,
    of_session,
)

_followed: dict[str, object] = {}  # the modules whose events pawl listens to


# ---- Events of a Connection ----


def _before_statement(_cursor: object, sql: str, *rest: Any) -> None:
    if (context := rest[-1]) is None:
        return
    is_read = changes.is_read(context.compiled)
    link = usages.innermost() if usages.held else None
    if is_read and not usages.held:
        return
    connection = context.root_connection
    transaction = of_connection(connection)
    # Without a transaction, SQLAlchemy is examining a new connection.
    is_of_caller = transaction or context.compiled
    if link and link.has_entered and is_of_caller and not changes.is_plain_insert(context):
        driver = connection.connection.dbapi_connection
        usages.refuse_stale_query(link, sql, driver, database_of(connection.engine))
    if not transaction:
        usages.record(link, None, is_statement=True)
        return
    if not is_read:
        if transaction.session:
            transaction.session.has_many_changes = False
        elif transaction.task is None:
            transaction.join_caller()
        transaction.may_have_written = True
        transaction.has_written |= not link and changes.is_change(context)
    if link or (usages.held and transaction.may_have_written):
        note_use(transaction, link, is_statement=True)


def _on_return_to_pool(_dbapi_connection: object, record: Any, *_: object) -> None:
    """End the transaction of a connection that was closed or invalidated."""
    transaction = record.info.pop(ATTRIBUTE, None) if record else None
    if transaction and transaction.is_open:
        transaction.end_without_commit()


# ---- Events of a Session ----


def _on_change(session: object, *_: object) -> None:
    if usages.held:
        note_use(of_session(session), usages.innermost(), is_statement=False)


def _on_attribute_change(state: Any, *_: object) -> None:
    if usages.held and (session := state.session) is not None:
        _on_change(session)


def _after_session_begin(session: object, begun: Any) -> None:
    if begun.parent is None:
        of_session(session)


def _after_connection_begin(session: object, _transaction: object, connection: object) -> None:
    own = of_session(session)
    if (transaction := of_connection(connection)) and transaction not in own.connections:
        transaction.session = own
        own.connections.append(transaction)
        if own.is_followed:
            transaction.follow()


def _after_session_end(session: object, ended: Any) -> None:
    own: OfSession | None = vars(session).pop(ATTRIBUTE, None) if ended.parent is None else None
    if not own:
        return
    if not own.is_followed:
        own.is_open = False
        return
    releases = [*own.end(), *(future for each in own.connections for future in each.releases)]
    proxies = sys.modules.get("sqlalchemy.ext.asyncio")
    await_releases(releases, bool(proxies and proxies.async_session(session)))


# ---- Registration ----

_EVENTS: dict[str, dict[str, dict[str, Callable[..., object]]]] = {
    "sqlalchemy.engine": {"Engine": dict.fromkeys(EXECUTE_METHODS, _before_statement)},
    "sqlalchemy.pool": {
        "Pool": {
            "checkout": lambda *_: len(_followed) == len(_EVENTS) or listen(),  # for a late ORM
            "checkin": _on_return_to_pool,
            "invalidate": _on_return_to_pool,
        }
    },
    "sqlalchemy.orm": {
        "Session": {
            "before_attach": _on_change,
            "after_transaction_create": _after_session_begin,
            "after_begin": _after_connection_begin,
            "after_transaction_end": _after_session_end,
        }
    },
}


def listen() -> bool:
    """Listen to the parts of SQLAlchemy that are imported. Return False if there are none.

    A module that another thread is still importing is left to a later call. Waiting for it inside
    the import hook would deadlock, because that hook runs under the global import lock.
    """
    if "sqlalchemy" not in sys.modules:
        return False
    for name, classes in _EVENTS.items():
        module = None if name in _followed else sys.modules.get(name)
        is_imported = module and not getattr(module.__spec__, "_initializing", False)
        if is_imported and _followed.setdefault(name, mark := object()) is mark:
            _register(module, classes)
    return True


def _register(module: Any, classes: dict[str, dict[str, Callable[..., object]]]) -> None:
    # The listeners would fail every statement of an older SQLAlchemy.
    if not hasattr(sys.modules["sqlalchemy.engine"], "AdaptedConnection"):
        if "Engine" in classes:
            logger.warning("locks do not outlast transactions before SQLAlchemy 1.4.24: upgrade it")
        return
    listen_to = sys.modules["sqlalchemy.event"].listen
    for target, events in classes.items():
        for event, listener in events.items():
            listen_to(getattr(module, target), event, listener)
    if "Session" in classes:
        _listen_to_attributes()
        _listen_to_deletions(module.Session)


def _listen_to_deletions(session_class: Any) -> None:
    """Wrap Session.delete(), which has no event."""
    delete = session_class.delete

    @functools.wraps(delete)
    def delete_and_report(session: object, *args: object, **kwargs: object) -> None:
        delete(session, *args, **kwargs)
        _on_change(session)

    session_class.delete = delete_and_report


def _listen_to_attributes() -> None:
    """Listen to each change of an attribute of any mapped class."""
    sqlalchemy = sys.modules["sqlalchemy"]

    def follow(_class: object, _key: object, attribute: object) -> None:
        for event in ("set", "append", "remove", "modified"):
            sqlalchemy.event.listen(attribute, event, _on_attribute_change, raw=True)

    sqlalchemy.event.listen(object, "attribute_instrument", follow, propagate=True)
    # SQLAlchemy has no public list of the classes that are already mapped.
    kind = sys.modules["sqlalchemy.orm.attributes"].InstrumentedAttribute
    classes: dict[int, type] = {id(object): object}
    while classes:
        for each in classes.values():
            for key, attribute in vars(each).copy().items():
                if type(attribute) is kind:
                    follow(each, key, attribute)
        classes = {id(sub): sub for each in classes.values() for sub in type.__subclasses__(each)}


class _ImportWatcher:
    """Calls listen() when create_engine() imports its dialect, before any transaction can begin.

    It is an import hook that never finds a module.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name.startswith("sqlalchemy.dialects.") and "sqlalchemy.engine" not in _followed:
            listen()


if not listen():
    sys.meta_path.insert(0, _ImportWatcher())
