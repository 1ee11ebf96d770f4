"""Remembers a refused __enter__, so that the __exit__ that may follow it releases nothing.

A caller whose __enter__ was refused may still call __exit__, as from a `finally` clause. That call
must not end the block of another thread or task. But a pool's thread that was refused in one job
may be asked to end such a block in a later job. The call stack tells the two apart.
"""

from __future__ import annotations

import sys
from types import CodeType, FrameType

from ._errors import UsageError


class Refusal:
    """One call of __enter__ that was refused because `block` was using `manager`."""

    def __init__(self, manager: object, block: object) -> None:
        self.manager = manager
        self._block = block
        self._callers = _callers()  # not the frames, which would keep the callers' variables alive

    def forbids_ending(self, block: object) -> bool:
        """Return whether the running call of __exit__ may belong to the refused __enter__."""
        if block is self._block or isinstance(sys.exc_info()[1], UsageError):
            return True
        for (code, line), (code_now, line_now) in zip(self._callers, _callers(), strict=False):
            if code is not code_now:
                return False  # the same line, as in a pool's loop, has called another function
            if line != line_now:
                return True  # a function that was refused has gone on to its __exit__
        return False


def _callers() -> list[tuple[CodeType, int]]:
    """The function and the line of each frame on the stack, outermost first."""
    callers = []
    frame: FrameType | None = sys._getframe(1)
    while frame:
        callers.append((frame.f_code, frame.f_lineno))
        frame = frame.f_back
    return callers[::-1]
