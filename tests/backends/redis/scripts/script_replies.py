"""Names the parts of the scripts' replies, which the comment at the top of each script specifies.

    assert lock.release(hold=2) == StillHeld(holds=1)

This compares the code and the given fields, and no others.
"""

from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Optional

import embed

CONSTANTS = embed.c_constants()
CODE_NAMES = {int(value): name for name, value in CONSTANTS.items() if name.startswith("PAWL_")} | {
    int(CONSTANTS[name]): name for name in ("QUEUED", "STALE_TOKEN")
}

# The fields after the code and now_us. A script may omit those with "?", which are then None.
# A field with "*" is the list of all remaining values.
COMMON_FIELDS = {"PAWL_ESERVER": "message", "PAWL_ENOTREADY": "remaining_ms cause"}
FIELDS = {
    ("acquire", "PAWL_OK"): "token holds ttl_ms lifetime_left_ms",
    ("acquire", "PAWL_EBUSY"): "ttl_ms ticket position foreign_ttl_ms?",
    ("acquire", "QUEUED"): "ttl_ms ticket position foreign_ttl_ms?",
    ("acquire", "PAWL_EMODE"): "mode limit",
    ("heartbeat", "PAWL_OK"): "ttl_ms position notification waiters*",
    ("inspect", "PAWL_OK"): "layout mode limit n_holders holders n_waiters waiters",
    ("probe", "PAWL_OK"): "period_ms? process? epoch?",
    ("probe", "PAWL_ESERVER"): "message command",
    ("reclaim", "PAWL_OK"): "ttl_ms",
    ("release", "PAWL_OK"): "holds notification",
    ("release", "PAWL_STILL_HELD"): "holds notification",
    ("release", "PAWL_ENOTHELD"): "holds notification",
    ("release", "PAWL_EUNCONFIRMED"): "holds notification",
    ("renew", "PAWL_OK"): "locks*",
    ("vote", "PAWL_OK"): "token holds ttl_ms lifetime_left_ms",
    ("vote", "PAWL_EBUSY"): "token owner foreign_ttl_ms?",
    ("vote", "PAWL_EWRONGTYPE"): "token owner foreign_ttl_ms?",
    ("vote", "STALE_TOKEN"): "counter",
}


class Reply(SimpleNamespace):
    """code is the name of the result, such as "PAWL_EBUSY".

    is_short is true if the script sent no code: it replied with a single value, or renew.lua did
    not list the lock.
    """


@dataclass
class Holder:
    """A holder in the reply of inspect.lua. That of a foreign lock has only four fields."""

    owner: bytes
    info: bytes
    count: int
    ttl_ms: int
    token: Optional[int] = None
    granted_ms: Optional[int] = None
    lease_ms: Optional[int] = None
    lifetime_ms: Optional[int] = None
    revoked: Optional[int] = None


class Expected:
    """Equals a Reply with this code and these fields. A field that the reply lacks is an error."""

    def __init__(self, code, **fields):
        self.fields = {"code": code, **fields}

    def __eq__(self, reply):
        return all(getattr(reply, name) == value for name, value in self.fields.items())

    def __repr__(self):
        return repr(Reply(**self.fields))


Ok = partial(Expected, "PAWL_OK")
StillHeld = partial(Expected, "PAWL_STILL_HELD")
Queued = partial(Expected, "QUEUED")
StaleToken = partial(Expected, "STALE_TOKEN")
Busy = partial(Expected, "PAWL_EBUSY")
NotHeld = partial(Expected, "PAWL_ENOTHELD")
Unconfirmed = partial(Expected, "PAWL_EUNCONFIRMED")
NotLocked = partial(Expected, "PAWL_ENOTLOCKED")
NotReady = partial(Expected, "PAWL_ENOTREADY")
LostTaken = partial(Expected, "PAWL_ELOST_TAKEN")
LostRevoked = partial(Expected, "PAWL_ELOST_REVOKED")
QueueFull = partial(Expected, "PAWL_EQUEUEFULL")
WrongType = partial(Expected, "PAWL_EWRONGTYPE")
Invalid = partial(Expected, "PAWL_EINVAL")
DeadlineError = partial(Expected, "PAWL_EDEADLINE")
ModeError = partial(Expected, "PAWL_EMODE")
ServerError = partial(Expected, "PAWL_ESERVER")
UpgradeError = partial(Expected, "PAWL_EUPGRADE")
VersionError = partial(Expected, "PAWL_EVERSION")


def parse_short_reply(script, value):
    ok = partial(Reply, code="PAWL_OK", is_short=True)
    if script == "release" and isinstance(value, bytes):
        return ok(holds=0, notification=value)
    assert isinstance(value, int), f"{script}.lua replied {value!r}"
    if script == "acquire" and value < 0:
        return Reply(code="QUEUED", is_short=True, ticket=-value)
    assert value > 0, f"{script}.lua replied {value}, which is not a time"
    if script == "release":
        return ok(now_us=value, holds=0, notification=b"")
    if script == "vote":
        return ok(now_us=value)
    assert script == "acquire", f"{script}.lua has no short reply, but replied {value}"
    return ok(now_us=value, token=value)


def parse_reply(script, raw):
    """Return the Reply to one request. Fails if it has too few or too many values."""
    if not isinstance(raw, list):
        return parse_short_reply(script, raw)
    number, now_us, *values = raw
    code, fields = CODE_NAMES[number], {}
    for name in FIELDS.get((script, code), COMMON_FIELDS.get(code, "")).split():
        if name.endswith("*"):
            fields[name.rstrip("*")], values = values, []
        else:
            assert values or name.endswith("?"), f"{script}.lua replied {raw} without {name}"
            fields[name.rstrip("?")] = values.pop(0) if values else None
    assert not values, f"{script}.lua replied {raw}, which is too long for {code}"
    return Reply(code=code, is_short=False, now_us=now_us, **fields)
