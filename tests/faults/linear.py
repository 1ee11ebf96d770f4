"""Two independent linearizability checkers for the history of one exclusive lock.

In the model, a lock is free or held. An acquire needs a free lock and a token above all
earlier ones. A release or an expiry frees it. Expiry is not a call, so the checker may insert
one, but only from expiry(op) on: the deadline reported to the holder, or a fault that removed the
lock. Without that bound, every history would pass.
"""

import collections

from history import NEVER

MAX_STATES = 200000
Step = collections.namedtuple("Step", "begin end kind token")  # optional if end is NEVER


def fast(grants, expiry):
    """Place each grant as early as possible. Return the first conflicting pair, or None."""
    at, last = 0, None
    for op in sorted(grants, key=lambda op: op.token):
        at = max(at, op.start, min(last.release, expiry(last)) if last else 0)
        if at > op.got:
            return last, op
        last = op
    return None


def steps_of(grants, refused_tries, expiry):
    steps = [Step(op.start, op.got, "busy", 0) for op in refused_tries]
    for op in grants:
        steps.append(Step(op.start, op.got, "acquire", op.token))
        steps.append(
            Step(
                min(op.release, expiry(op)),
                op.end if op.end_result == "PAWL_OK" else NEVER,
                "free",
                op.token,
            )
        )
    return sorted(steps)


def after(step, holder, highest):
    """Return the state after the step, or None if the step is not enabled."""
    if step.kind == "acquire":
        return (step.token, step.token) if not holder and step.token > highest else None
    if step.kind == "busy":
        return (holder, highest) if holder else None
    return (0, highest) if holder == step.token else None


def exhaustive(steps):
    """Try every order consistent with real time (Wing and Gong's search, memoized). Return True,
    False, or None if there are too many states.
    """
    must = 0
    for i, step in enumerate(steps):
        if step.end != NEVER:
            must |= 1 << i
    seen = set()
    stack = [(0, 0, 0, 0)]  # bitmap of done steps, holder, highest grant, first pending step
    while stack:
        done, held, highest, first = stack.pop()
        if done & must == must:
            return True
        if (done, held) in seen:
            continue
        seen.add((done, held))
        if len(seen) > MAX_STATES:
            return None
        while done >> first & 1:
            first += 1
        # A step cannot precede a call that returned before the step began.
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
