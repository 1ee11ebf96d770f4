"""Is the history of one lock linearizable? Two checkers that share nothing but the model.

The model: free, or held under a token; an acquire needs it free and a token above all before; a
release or an expiry frees it. Nobody calls an expiry: the checker may put one in, but not before
the moment until which the holder was told that it certainly holds, or a fault that took the lock
away at the server. Without it every lock with a lease looks broken; without its bound every broken
lock looks right."""
from history import NEVER

PATIENCE = 200000


def end_of(op, excuse):
    """The earliest moment at which the hold may have ended; excuse(op): when a fault ended it."""
    return min(op.rel, max(op.until, op.said), excuse(op))


def fast(grants, excuse):
    """Each grant, in order, is put as early as can be. The first pair that cannot be, or None."""
    at, last = 0, None
    for op in grants:
        free = at if last is None else max(at, end_of(last, excuse))
        at = max(free, op.ask)
        if at > op.got:
            return last, op
        last = op
    return None


class Step:
    """One operation of the model: begin and end of the call; kind is acquire, release, expire or
    busy. One with no end may also not happen."""
    __slots__ = ("begin", "end", "kind", "order")

    def __init__(self, begin, end, kind, order):
        self.begin, self.end, self.kind, self.order = begin, end, kind, order


def steps_of(ops, excuse):
    steps = []
    for op in ops:
        if op.held:
            steps.append(Step(op.ask, op.got, "acquire", op.order))
            if op.rel != NEVER:
                done = op.end if op.end_result == "PAWL_OK" else NEVER
                steps.append(Step(op.rel, done, "release", op.order))
            steps.append(Step(min(max(op.until, op.said), excuse(op)), NEVER, "expire", op.order))
        elif op.result == "PAWL_BUSY":
            steps.append(Step(op.ask, op.got, "busy", 0))
    return sorted(steps, key=lambda step: step.begin)


def after(step, held, highest):
    """The state after this step, None if it cannot be now."""
    if step.kind == "acquire":
        return (step.order, step.order) if not held and step.order > highest else None
    if step.kind == "busy":
        return (held, highest) if held else None
    return (0, highest) if held == step.order else None


def exhaustive(steps):
    """Tries every order that real time allows (Wing and Gong's search, with a memory of what was
    tried). True, False, or None if it gave up."""
    must = 0
    for i, step in enumerate(steps):
        if step.end != NEVER:
            must |= 1 << i
    seen = set()
    stack = [(0, 0, 0, 0)]  # steps done, held, highest so far, first that is not done
    while stack:
        done, held, highest, first = stack.pop()
        if done & must == must:
            return True
        if (done, held) in seen:
            continue
        seen.add((done, held))
        if len(seen) > PATIENCE:
            return None
        while done >> first & 1:
            first += 1
        # Nothing may come before a call that had ended when it began.
        limit, i, candidates = NEVER, first, []
        while i < len(steps) and steps[i].begin <= limit:
            if not done >> i & 1:
                limit = min(limit, steps[i].end)
                candidates.append(i)
            i += 1
        for i in reversed(candidates):
            state = after(steps[i], held, highest) if steps[i].begin <= limit else None
            if state is not None:
                stack.append((done | 1 << i, *state, first))
    return False
