"""Finds the changes in the objects of a SQLAlchemy session that are not flushed yet."""

from __future__ import annotations

import collections
import json
import sys
import weakref
from collections.abc import Callable, Iterator
from typing import Any

# Examining all unflushed objects at every lock would make a loop over many rows quadratic.
_MAX_OBJECTS = 32
CONTAINERS = (dict, list)


class Unflushed:
    """The unflushed objects of one session. Create a new instance after each flush."""

    def __init__(self) -> None:
        self._has_many = False
        self._latest: collections.deque[weakref.ref[object]] = collections.deque([], _MAX_OBJECTS)

    def watch_containers_of(self, instance: object) -> None:
        self._latest.append(weakref.ref(instance))

    def has_changes(self, session: Any) -> bool:
        if self._has_many:
            return True
        new, deleted, dirty = session.new, session.deleted, session.dirty
        self._has_many = len(new) + len(deleted) + len(dirty) > _MAX_OBJECTS
        return bool(self._has_many or new or deleted or any(map(session.is_modified, dirty)))

    def snapshot(self, session: Any) -> object:
        """Return a value that differs after the changes that no event reports.

        These are Session.delete(), and a change inside the JSON document of a recent object.
        """
        # The public property copies the objects.
        deleted = getattr(session, "_deleted", None) or session.deleted
        instances = (each for ref in self._latest.copy() if (each := ref()) is not None)
        values = [v for each in instances for v in vars(each).values() if type(v) in CONTAINERS]
        try:
            return len(deleted), json.dumps(values, default=id)
        except (TypeError, ValueError):  # an unusual key, or a cycle
            return object()


def changed_tables(session: Any) -> Iterator[tuple[Any, set[str]]]:
    """Yield the mapper of each changed class, with the tables that a flush may write for it."""
    inspect = sys.modules["sqlalchemy"].inspect
    changed = [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]
    for mapper in {inspect(each).mapper for each in changed}:
        related = [each for each in mapper.relationships if each.direction.name != "MANYTOONE"]
        tables = [
            *mapper.tables,
            *(r.target if r.secondary is None else r.secondary for r in related),
        ]
        yield mapper, {str(getattr(table, "name", "")).lower() for table in tables}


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
