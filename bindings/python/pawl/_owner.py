"""Owner, the identity that holds a lock, and pawl.owner(), which sets the default owner."""

import contextlib
import contextvars
import os
import secrets
from collections.abc import Iterator
from typing import Any

from . import _native as native
from ._errors import check
from ._options import encode


class Owner:
    """The identity that holds a lock. The same owner can acquire the lock again.

    An owner is immutable and thread-safe. It is compared and pickled by its text form, str(owner).

    Args:
        label: Shown to operators. At most 96 bytes of UTF-8, without control characters.

    Raises:
        UsageError: The label is invalid.
    """

    def __init__(self, label: str = "") -> None:
        self._set_text(secrets.token_hex(16) + (f":{label}" if label else ""))

    @classmethod
    def parse(cls, text: str) -> "Owner":
        """Recreate an owner from str(owner), or from the PAWL_OWNER that `pawl run` sets."""
        parsed = cls.__new__(cls)
        parsed._set_text(text)  # noqa: SLF001
        return parsed

    def _set_text(self, text: str) -> None:
        self._text = text
        # Skip the native owner if libpawl is missing, so that tests with a mock client can still
        # create owners.
        if not native.load_error:
            self._pointer = native.OwnerPointer()
            check(native.owner_parse(encode("owner", text), self._pointer))

    @property
    def label(self) -> str:
        """The label, or "" if there is none."""
        return self._text.partition(":")[2]

    def __str__(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return f"<pawl.Owner {self._text}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Owner) and self._text == other._text

    def __hash__(self) -> int:
        return hash(self._text)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self).parse, (self._text,)


def pointer_of(owner: Owner) -> native.OwnerPointer:
    return owner._pointer  # noqa: SLF001


class _Scope:
    """One `with pawl.owner():` block.

    Child tasks have copies of the context, which the block cannot reset. So the block clears
    `owner` in this shared object when it ends, and those tasks lose the owner too.
    """

    def __init__(self, chosen: Owner) -> None:
        self.owner: Owner | None = chosen
        self.pid = os.getpid()


_scopes: contextvars.ContextVar[tuple[_Scope, ...]] = contextvars.ContextVar("scopes", default=())


def scope_owner() -> Owner | None:
    for scope in _scopes.get():
        if (chosen := scope.owner) and scope.pid == os.getpid():
            return chosen
    return None


@contextlib.contextmanager
def owner(label: str | Owner = "") -> Iterator[Owner]:
    """Use one owner for all locks in this block, including those of the tasks that it starts.

    Those tasks re-enter each other's locks, so they do not exclude each other. Semaphores are the
    exception: each acquire still takes a permit. A task that outlives the block, and a forked
    child, no longer have this owner.

    Args:
        label: The label of a new owner, or an existing owner.
    """
    chosen = label if isinstance(label, Owner) else Owner(label)
    scope = _Scope(chosen)
    try:
        _scopes.set((scope, *(outer for outer in _scopes.get() if outer.owner)))
        yield chosen
    finally:
        scope.owner = None
