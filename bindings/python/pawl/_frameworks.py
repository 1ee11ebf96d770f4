"""Detects blocks whose end would not fit a web framework's commit.

This must work where the application has forgotten the middleware, and so never imports it. A
framework is used only if the application has already loaded it.
"""

# Django has type stubs only in some environments.
# mypy: no-warn-unused-ignores
import inspect
import sys
from types import FrameType

from . import _native as native
from ._atomic import open_transaction
from ._errors import UsageError, describe
from ._hold import Hold
from ._request import Middleware, RequestScope, current


def require_middleware_for_dependency(caller: FrameType) -> None:
    """Refuse a `with` block in a synchronous FastAPI dependency, unless the middleware guards it.

    FastAPI leaves that block after it has sent the response, too late to report a loss.
    """
    if "fastapi" in sys.modules and not current.get() and _is_sync_dependency(caller):
        raise UsageError(
            "a lock in a synchronous FastAPI dependency could be lost without failing "
            "the request. Call app.add_middleware(pawl.asgi.ErrorMiddleware)"
        )


def _is_sync_dependency(frame: FrameType | None) -> bool:
    """FastAPI wraps the generator with contextlib, and enters that on a worker thread of AnyIO."""
    is_wrapped = False
    while frame:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package != "contextlib" and not frame.f_code.co_flags & inspect.CO_GENERATOR:
            return is_wrapped and package == "anyio"
        is_wrapped, frame = package == "contextlib", frame.f_back
    return False


def scope_that_keeps(hold: Hold) -> RequestScope | None:
    """Return the request that must keep a block's hold after the block, if any.

    Raises:
        UsageError: The hold would end before the commit of ATOMIC_REQUESTS.
    """
    if hold._settings.guards_endpoint:
        return current.get()
    if "django.db" not in sys.modules or hold._settings.options.mode != native.MODE_EXCLUSIVE:
        return None
    if set(hold.names) <= {name for outer in hold._reentered for name in outer.names}:
        return None  # the outer holds last long enough
    return _scope_of_atomic_request(hold.names)


def check_before_commit(hold: Hold, request: RequestScope) -> None:
    """Make Django's open transactions roll back if a hold is lost after its block has ended."""
    if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
        connections = sys.modules["django.db"].connections.all()
        for transaction in filter(None, map(open_transaction, connections)):
            transaction.holds.append(hold)
            if transaction not in request.transactions:
                request.transactions.append(transaction)


def _scope_of_atomic_request(names: tuple[str, ...]) -> RequestScope | None:
    """Outside a request, as in a view's test, there is none."""
    from django.conf import settings  # type: ignore
    from django.db import connections  # type: ignore
    from django.utils.module_loading import import_string  # type: ignore

    if not settings.configured or not any(
        database.get("ATOMIC_REQUESTS") and connections[alias].in_atomic_block
        for alias, database in settings.DATABASES.items()
    ):
        return None
    scope = current.get()
    if not scope and not any(
        isinstance(middleware, type) and issubclass(middleware, Middleware)
        for middleware in map(import_string, settings.MIDDLEWARE)
    ):
        raise UsageError(
            f"{describe(names)}: it would be released before ATOMIC_REQUESTS commits. "
            "Add 'pawl.django.ErrorMiddleware' to MIDDLEWARE, which keeps it until then"
        )
    return scope
