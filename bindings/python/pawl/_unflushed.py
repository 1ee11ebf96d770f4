"""Finds the changes in the objects of a SQLAlchemy session that are not flushed yet."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Any

# Examining all unflushed objects at every lock would make a loop over many rows quadratic.
MANY = 32


def count_changes(session: Any) -> int:
    """Return the number of changed objects. Above MANY, it includes those with an equal value."""
    count, dirty = len(session.new) + len(session.deleted), session.dirty
    if count + len(dirty) > MANY:
        return count + len(dirty)
    return count + sum(bool(session.is_modified(each)) for each in dirty)


def listen_to_deletions(session_class: Any, on_change: Callable[[object], None]) -> None:
    """Call `on_change(session)` after Session.delete(), which has no event."""
    delete = session_class.delete

    @functools.wraps(delete)
    def delete_and_report(session: object, *args: object, **kwargs: object) -> None:
        delete(session, *args, **kwargs)
        on_change(session)

    session_class.delete = delete_and_report


def listen_to_attributes(on_change: Callable[..., None]) -> None:
    """Call `on_change(state, ...)` for each change of an attribute of any mapped class."""
    sqlalchemy = sys.modules["sqlalchemy"]

    def listen(_class: object, _key: object, attribute: object) -> None:
        for event in ("set", "append", "remove", "modified"):
            sqlalchemy.event.listen(attribute, event, on_change, raw=True)

    sqlalchemy.event.listen(object, "attribute_instrument", listen, propagate=True)
    # SQLAlchemy has no public list of the classes that are already mapped.
    kind = sys.modules["sqlalchemy.orm.attributes"].InstrumentedAttribute
    classes: dict[int, type] = {id(object): object}
    while classes:
        for each in classes.values():
            for key, attribute in vars(each).copy().items():
                if type(attribute) is kind:
                    listen(each, key, attribute)
        classes = {id(sub): sub for each in classes.values() for sub in type.__subclasses__(each)}
