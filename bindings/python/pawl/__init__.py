"""A distributed lock whose lifetime follows the work it protects.

    with pawl.Client("redis://localhost").lock("order:1") as lock:
        save_order(fencing_token=lock.token)

Durations are seconds. Renewal runs on a native thread and does not need the GIL.
"""
from ._errors import AccessDenied, Error, LockBusy, LockLost, StoreError, UsageError
from ._lock import Client, Handle, Lock
from ._owner import Owner, owner

__all__ = ["AccessDenied", "Client", "Error", "Handle", "Lock", "LockBusy", "LockLost", "Owner",
           "StoreError", "UsageError", "owner"]
