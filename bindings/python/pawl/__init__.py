"""A distributed lock whose lifetime follows the work it protects.

    locks = pawl.Client("redis://localhost")

    with locks.lock("order:1") as handle:
        save_order(fencing_token=handle.token)

Durations are seconds or timedeltas. Renewal runs on a native thread and does not need the GIL.
"""

from ._client import Client
from ._errors import (
    AccessDenied,
    Error,
    InvalidLockName,
    LockBusy,
    LockLost,
    StoreError,
    UsageError,
)
from ._fence import Fence
from ._handle import Handle, current_handle
from ._lock import Lock
from ._owner import Owner, owner
from ._records import (
    Credentials,
    DetachedHold,
    Event,
    Finding,
    Holder,
    LockInfo,
    Report,
    Stats,
    Waiter,
)

__all__ = [
    "AccessDenied",
    "Client",
    "Credentials",
    "DetachedHold",
    "Error",
    "Event",
    "Fence",
    "Finding",
    "Handle",
    "Holder",
    "InvalidLockName",
    "Lock",
    "LockBusy",
    "LockInfo",
    "LockLost",
    "Owner",
    "Report",
    "Stats",
    "StoreError",
    "UsageError",
    "Waiter",
    "current_handle",
    "owner",
]
