"""Lends the lock of a block to a call in another thread, while the holder waits for that call.

A loan gives such a call the same guarantee as a plain nested call, by three rules:

1. The holder waits for the call when the loan begins.
2. Each name has one borrower at a time. Gathered calls take turns.
3. The holder, and every task between it and the call, stays suspended until the loan has ended. A
   thread cannot be canceled, so after a timeout it would otherwise work beside the holder.
"""

import functools
import time
from collections.abc import Collection, Iterator

from .. import _native as native
from .._callers import awaiting
from .._hold import Hold
from .._owner import scope_owner
from .._web.frameworks import ends_before_yield
from .block import Block, TransactionBlock, blocks_with_names, enclosing_blocks

_MIN_PAUSE_S, _MAX_PAUSE_S = 0.001, 0.05


class Loan:
    """One acquire that re-enters the lock of another task or thread."""

    def __init__(
        self, hold: Hold, block: Block | None, call: awaiting.Call, lenders: list[Block]
    ) -> None:
        self.hold = hold
        self.call = call
        self.is_withdrawn = False
        self._block = block
        self._lenders = lenders

    def is_working(self) -> bool:
        """Return whether the call still runs with the lock, so that the holder must not."""
        return self._is_valid() and self.call.is_running()

    def is_in_use(self) -> bool:
        """Like is_working(), but also true if the call has returned its handle to a task."""
        is_open = self._block.is_open if self._block else not self.hold.has_ended
        return self._is_valid() and (is_open or self.call.is_running())

    def _is_valid(self) -> bool:
        # A loss ends the loan. Otherwise a hung thread would suspend the holder beyond max_hold.
        has_ended = self.is_withdrawn or self.hold.is_released
        return not has_ended and not any(lender.hold.find_loss() for lender in self._lenders)


class Reentry:
    """Decides which of the enclosing blocks an acquire may re-enter.

    Attributes:
        enclosing: The enclosing blocks that share a name with the acquire.
        admitting: Those of them that belong to the caller, or have lent it their lock.
        options: The acquire's options, whose wait timeout is reduced by the time spent here.
    """

    def __init__(self, hold: Hold, block: Block | None) -> None:
        self.enclosing: list[Block] = []
        self.admitting: list[Block] = []
        self.options = hold.settings.options
        self._hold = hold
        self._block = block

    def pauses(self, default_wait_ms: int) -> Iterator[float]:
        """Yield how long the caller must sleep, until it may re-enter or should ask the store.

        A call can reach its acquire before the holder has begun to await it. It must not wait in
        the store then, because the holder would never release the lock.
        """
        started_at = time.monotonic()
        wait_ms = self.options.wait_ms or default_wait_ms
        while not self._decide():
            waited = time.monotonic() - started_at
            if wait_ms != native.FOREVER and waited * 1000 >= wait_ms:
                self._decide(is_last_try=True)
                self._set_wait(native.NO_WAIT)
                return
            yield min(max(waited / 10, _MIN_PAUSE_S), _MAX_PAUSE_S)
            if wait_ms != native.FOREVER:
                self._set_wait(max(wait_ms - int((time.monotonic() - started_at) * 1000), 1))

    def _set_wait(self, wait_ms: int) -> None:
        self.options = native.LockOptions.from_buffer_copy(self.options)
        self.options.wait_ms = wait_ms

    def _decide(self, is_last_try: bool = False) -> bool:
        """Set the attributes. Return False if a later try could admit the caller to more blocks."""
        self.enclosing = blocks_with_names(self._hold)
        own = self.admitting = [each for each in self.enclosing if each.belongs_to_caller()]
        if len(own) == len(self.enclosing) and not any(each.loans for each in own):
            return True
        settings = self._hold.settings
        if settings.owner or settings.options.mode == native.MODE_SEMAPHORE:
            return True
        call = awaiting.current_call()
        lenders = self._find_lenders()
        can_be_awaited = call and any(awaiting.loop_of(each.holder()) for each in lenders)
        is_lost = any(each.hold.find_loss() for each in lenders)
        if can_be_awaited and (is_last_try or is_lost):
            for each in lenders:
                awaiting.settle(each.holder())
        if call and lenders and self._borrow(call, lenders):
            self.admitting = own + lenders
            return True
        # While a thread waits in async_to_sync(), it runs the calls of sync_to_async(). Such a call
        # finds the thread's own blocks, whose lock another call may have borrowed.
        nested_in = () if lenders else _enclosing_holds()
        if any(loan.is_working() for loan in self._rivals(own, call, nested_in)):
            self.admitting = []
            return False
        return not can_be_awaited or is_lost or self._only_reads(lenders)

    def _find_lenders(self) -> list[Block]:
        """Return the innermost open block of each name, where it belongs to another caller."""
        innermost = {
            name: each
            for each in reversed(self.enclosing)
            for name in each.hold.names
            if each.is_open and name in self._hold.names
        }
        return [
            each
            for each in dict.fromkeys(innermost.values())
            if not each.belongs_to_caller()
            and allows_reentry(each, self._hold, self._block)
            and each.hold.owner != scope_owner()
        ]

    def _only_reads(self, lenders: list[Block]) -> bool:
        holds = [self._hold, *(each.hold for each in lenders)]
        return all(hold.settings.options.mode == native.MODE_SHARED for hold in holds)

    def _borrow(self, call: awaiting.Call, lenders: list[Block]) -> bool:
        waits: list[awaiting.Wait] = []
        for lender in lenders:
            if (found := awaiting.find_waits(call, lender.holder())) is None:
                return False
            waits += found
        if self._only_reads(lenders):
            return True
        loan = Loan(self._hold, self._block, call, lenders)
        blocks = [each for each in self.enclosing if each.is_open]
        # Publish the loan before looking for others, so that of two racing calls one sees the other.
        for each in blocks:
            for ended in [other for other in each.loans.copy() if not other.is_in_use()]:
                each.loans.pop(ended, None)
            each.loans[loan] = None
        loan.is_withdrawn = (
            any(other.is_in_use() for other in self._rivals(blocks, call, _enclosing_holds()))
            or any(awaiting.is_working(each.holder()) for each in lenders)
            or not all(map(functools.partial(awaiting.suspend, while_true=loan.is_working), waits))
        )
        return not loan.is_withdrawn

    def _rivals(
        self, blocks: list[Block], call: awaiting.Call | None, nested_in: Collection[Hold]
    ) -> Iterator[Loan]:
        """Yield the earlier loans of these names, other than those in which the caller runs."""
        for block in blocks:
            for loan in block.loans.copy():
                if loan.hold is self._hold and not loan.is_withdrawn:
                    break
                is_own = loan.call == call or loan.hold in nested_in
                if not is_own and loan.hold.shares_a_name_with(self._hold):
                    yield loan


def allows_reentry(outer: Block, hold: Hold, block: Block | None) -> bool:
    """Return whether the acquire of `hold` may re-enter `outer`, which admits its caller."""
    # A transaction cannot release a lock early, so it must not wait for a name that it already has.
    if isinstance(outer, TransactionBlock) and isinstance(block, TransactionBlock):
        return True
    is_reentrant = outer.hold.settings.reentrant and hold.settings.reentrant
    return is_reentrant and not are_rival_generators(outer, block)


def are_rival_generators(outer: Block, block: Block | None) -> bool:
    """Return whether two blocks would take turns at each `yield`, as in zip(sell(), sell())."""
    if not (block and (own := block.generator) and outer.generator and outer.belongs_to_caller()):
        return False
    is_suspended = outer.generator.f_back is None
    return is_suspended and not ends_before_yield(own.f_code.co_filename, own.f_lineno)


def _enclosing_holds() -> set[Hold]:
    return {block.hold for block in enclosing_blocks() if block.is_open}
