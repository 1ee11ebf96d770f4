"""The pending asynchronous calls of one libpawl client, and the delivery of their results.

libpawl may run a completion callback on the main thread, where Python runs signal handlers. If one
raised inside a callback, ctypes would discard the exception, and the callback would drop a granted
lock. So the callbacks run no Python code: they only record an outcome, which deliver() passes on.

An outcome is forgotten only after its delivery, so that an interrupted delivery can be repeated.
Two threads may therefore deliver the same outcome, and completions must tolerate that.
"""

from __future__ import annotations

import asyncio
import collections
import functools
from collections.abc import Callable
from typing import Any

from .. import _native as native
from .waiters import Waiter, wake_all

# Receives libpawl's error detail and result code. That of an acquire also receives a LockPointer.
Completion = Callable[..., None]

_NESTED_TUPLES: Any = functools.reduce(lambda inner, _: (inner,), range(12), tuple[Any, ...]())


class _Outcome(BaseException):
    """A call's number, result and lock. The base class stores them in `args` without Python code."""


class Calls:
    """Matches the outcomes that libpawl reports with the calls that wait for them, by number."""

    def __init__(self) -> None:
        self.pending: dict[int, tuple[Completion, Waiter]] = {}
        # The pending calls that depend on the dispatch thread, because no LoopWatch serves them.
        self.unwatched: set[int] = set()
        # Each outcome with its error detail, which libpawl overwrites at the next callback.
        self._outcomes: dict[_Outcome, bytes] = collections.defaultdict(native.error_detail)

        # The callback is this class. ctypes creates an instance from the arguments, and drops it.
        # The finalizer then looks the instance up in the defaultdict, which adds it.
        class RecordedOutcome(_Outcome):
            __del__ = native.finalizer(self._outcomes.__getitem__)

        self.on_acquired = native.AcquireCallback(RecordedOutcome)
        self.on_done = native.DoneCallback(RecordedOutcome)

    def add(self, number: int, completion: Completion, waiter: Waiter, is_watched: bool) -> None:
        """Expect the outcome of a call that is about to start."""
        # Before Python 3.12, a callback near the recursion limit would fail, and its call would
        # never end. isinstance() recurses into tuples, so it raises RecursionError here instead.
        isinstance(None, _NESTED_TUPLES)
        if not is_watched:
            self.unwatched.add(number)
        self.pending[number] = completion, waiter

    def deliver(self, own_loop: asyncio.AbstractEventLoop | None = None) -> int:
        """Complete the calls that have an outcome, wake their waiters, and return their number."""
        outcomes = self._outcomes.copy()
        wake_all([waiter for each in outcomes if (waiter := self._complete(each))], own_loop)
        for outcome in outcomes:
            self._forget(outcome)
        return len(outcomes)

    def deliver_own(self, number: int) -> bool:
        """Deliver the outcome of the call that this thread has just started, if there is one."""
        for outcome in self._outcomes.copy():
            if outcome.args[0] == number:
                if waiter := self._complete(outcome):
                    waiter.wake()
                self._forget(outcome)
                return True
        return False

    def _complete(self, outcome: _Outcome) -> Waiter | None:
        call, detail = self.pending.get(outcome.args[0]), self._outcomes.get(outcome)
        if call is None or detail is None:  # another thread has delivered the outcome
            return None
        call[0](detail, *outcome.args[1:])
        return call[1]

    def _forget(self, outcome: _Outcome) -> None:
        number = outcome.args[0]
        self.unwatched.discard(number)
        self.pending.pop(number, None)
        self._outcomes.pop(outcome, None)

    def fail(self, number: int, result: int) -> None:
        """Record the outcome of a call whose callback libpawl will not run."""
        self._outcomes[_Outcome(number, result)] = native.error_detail()
