"""Owners, and the scopes that make one the default."""
import asyncio
import contextlib
import contextvars
import os
import threading
from collections.abc import Callable, Iterator

from . import _native as native
from ._errors import check


class Owner:
    """The identity that holds a lock. The same owner can acquire it again. Thread-safe.

    label: shown to operators; at most 96 bytes of UTF-8.
    """

    def __init__(self, label: str = "") -> None:
        self._pointer = native.OwnerPointer()
        check(native.owner_new(label.encode(), self._pointer))

    @classmethod
    def parse(cls, text: str) -> "Owner":
        """Recreate an owner from str(owner), or from the PAWL_OWNER that `pawl run` sets."""
        parsed = cls.__new__(cls)
        parsed._pointer = native.OwnerPointer()
        check(native.owner_parse(text.encode(), parsed._pointer))
        return parsed

    def __str__(self) -> str:
        return native.owner_text(self._pointer).decode()


def current_task() -> object:
    """The running asyncio task, or else the running thread."""
    loop = asyncio._get_running_loop()  # exported; avoids the cost of an exception without a loop
    return (loop and asyncio.current_task(loop)) or threading.current_thread()


class Scope:
    """Provides the default owner until end(): to one task, or to all that inherit the context."""

    def __init__(self, get_owner: Callable[[], Owner], task: object = None) -> None:
        self.get_owner: Callable[[], Owner] | None = get_owner
        self.task = task
        self.pid = os.getpid()
        _scopes.set((self, *(scope for scope in _scopes.get() if scope.get_owner)))

    def end(self) -> None:
        """Also affects the copies of the context that child tasks have."""
        self.get_owner = self.task = None


_scopes: contextvars.ContextVar[tuple[Scope, ...]] = contextvars.ContextVar("pawl", default=())


def default_owner() -> Owner | None:
    for scope in _scopes.get():
        task, get_owner = scope.task, scope.get_owner  # in the reverse order of end()
        if get_owner and scope.pid == os.getpid() and task in (None, current_task()):
            return get_owner()
    return None


@contextlib.contextmanager
def owner(label: str | Owner = "") -> Iterator[Owner]:
    """Use one owner for all locks in this block, including those of the tasks that it starts.

    Those tasks re-enter each other's locks, so they do not exclude each other. A task that outlives
    the block, and a forked child, no longer have this owner.
    """
    chosen = label if isinstance(label, Owner) else Owner(label)
    scope = Scope(lambda: chosen)
    try:
        yield chosen
    finally:
        scope.end()
