"""Support for gevent and eventlet, whose monkey patches turn threads into greenlets."""

import _thread
import sys
import time
from collections.abc import Callable
from typing import Any, TypeVar

from .._errors import UsageError

_Result = TypeVar("_Result")
_POLL_S = 0.002


def _find_patches() -> tuple[set[str], Callable[[str, str], Any]]:
    """Return which of the modules that pawl needs are monkey-patched by gevent or eventlet.

    The second result is a function that looks up the unpatched version of a module's member.
    """
    modules = {"thread": "threading", "time": "time", "select": "select", "socket": "socket"}
    if monkey := sys.modules.get("gevent.monkey"):
        if patched := {name for name in modules if monkey.is_module_patched(modules[name])}:
            return patched, monkey.get_original
    patcher: Any = sys.modules.get("eventlet.patcher")
    return (
        set(filter(patcher.is_monkey_patched, modules)) if patcher else set(),
        lambda module, name: getattr(patcher.original(module), name),
    )


def original(module: str, name: str) -> Any:
    """Return a function of the standard library as it was before monkey patching."""
    _, get_original = _find_patches()
    return get_original(module, name)


def is_active() -> bool:
    """Return whether gevent or eventlet has replaced threads with greenlets.

    Raises UsageError if only some of the required modules are patched, because waiting for a lock
    would then block all greenlets.
    """
    patched, _ = _find_patches()
    if patched and (missing := {"thread", "time", "select"} - patched):
        raise UsageError(
            "under gevent and eventlet, pawl needs these modules to be monkey-patched "
            f"too: {', '.join(sorted(missing))}"
        )
    return bool(patched)


def run_in_thread(function: Callable[[], _Result]) -> _Result:
    """Run a blocking function on a real thread, and let other greenlets run meanwhile.

    The thread pools of gevent and eventlet are not used, because eventlet's hangs after a fork.
    """
    results: list[_Result] = []
    errors: list[BaseException] = []

    def run() -> None:
        try:
            results.append(function())
        except BaseException as error:
            errors.append(error)

    original("_thread", "start_new_thread")(run, ())
    while not (results or errors):
        time.sleep(_POLL_S)
    if errors:
        raise errors[0]
    return results[0]


def run_without_signals(function: Callable[[], object]) -> None:
    """Run a short function on a real thread, where no signal handler can interrupt it.

    Python runs signal handlers on the main thread. If one raises inside a callback from libpawl,
    ctypes discards the exception, and the callback does not finish. All greenlets are blocked until
    the function returns.
    """
    running = original("_thread", "allocate_lock")()
    running.acquire()

    def run() -> None:
        try:
            function()
        finally:
            running.release()

    original("_thread", "start_new_thread")(run, ())
    running.acquire()


def raise_in_application(error: KeyboardInterrupt | SystemExit) -> None:
    """Raise KeyboardInterrupt or SystemExit in the application's main greenlet.

    It is raised in a new greenlet, from which gevent and eventlet forward it to the main one.
    """

    def fail() -> None:
        raise error

    _thread.start_new_thread(fail, ())
