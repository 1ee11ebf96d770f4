"""The declarations of libpawl that this package uses. A test compares them with the headers."""

import ctypes
import os
import sys
from collections.abc import Callable
from ctypes import (
    CFUNCTYPE,
    POINTER,
    c_char_p,
    c_int,
    c_int64,
    c_size_t,
    c_uint,
    c_uint32,
    c_uint64,
    c_void_p,
)
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TypeAlias

OK, EXPIRING, EINVAL, ENAME, ECLOSED = 0, 2, -1, -4, -7
BUSY_DETAIL = "it was not released in time; retry later, or allow a longer wait"
EBUSY, ENOTHELD, ENOTLOCKED, EUNCONFIRMED = -100, -102, -103, -104
ELOST_TAKEN, ELOST_EXPIRED, ELOST_UNREACHABLE, ELOST_MAX_HOLD, ELOST_REVOKED = range(-110, -115, -1)
ELOST_FENCED = -115
CLASS_USAGE, CLASS_DENIED = 1, 4
EVENT_EXPIRING, EVENT_LOST, EVENT_LONG_HOLD = 2, 3, 4
MODE_EXCLUSIVE, MODE_SHARED, MODE_SEMAPHORE = 0, 1, 2
NO_RENEW, SHORT_HOLD = 1, 2
KEEP_WORKING = 1
EAGER = 2
CAP_FIFO, CAP_FAST_TRY = 0x001, 0x100
KIND_PAWL = 0
FORCE_NOW, FORCE_FOREIGN = 1, 2
DIAGNOSE_PRODUCTION = 2
LOG_ERROR = 1
_LOG_KINDS = """store connected credentials lines_dropped lease_shortened renewal lock_lost
    release_unconfirmed left_to_expire max_hold_near max_hold_lost private_folder long_hold"""
LOG_KINDS = dict(enumerate(_LOG_KINDS.split(), 1))
SQL_SQLITE, SQL_POSTGRESQL, SQL_MYSQL = 0, 1, 2
SQL_TABLE, SQL_CLAIM, SQL_CHECK = 0, 1, 2
FOREVER, NO_WAIT, UNLIMITED, NO_GRACE = -1, -2, -1, -2
LEASE_MIN_MS, LEASE_MAX_MS, WAIT_MAX_MS, MAX_HOLD_MAX_MS = 100, 3600000, 604800000, 2592000000
LIMIT_MAX, NAMES_MAX, DETACHED_SIZE = 10000, 256, 2048

LogCallback = CFUNCTYPE(None, c_void_p, c_int, c_int, c_char_p)
CredentialsCallback = CFUNCTYPE(None, c_void_p, c_void_p)
EventCallback = CFUNCTYPE(None, c_void_p, c_void_p, c_int, c_int)
DoneCallback = CFUNCTYPE(None, c_void_p, c_int)
NO_CALLBACK = DoneCallback(0)
Names: TypeAlias = "c_char_p | ctypes.Array[c_char_p]"  # ctypes passes either as a char **


def _fields(kind: Any, names: str) -> list[tuple[str, Any]]:
    return [(name, kind) for name in names.split()]


class Size(ctypes.Structure):
    _fields_ = _fields(c_uint32, "client_options lock_options")


class ClientOptions(ctypes.Structure):
    _fields_ = [
        ("size", Size),
        *_fields(c_char_p, "name prefix username password password_env password_file"),
        ("credentials", CredentialsCallback),
        ("credentials_arg", c_void_p),
        *_fields(c_char_p, "ca_file cert_file key_file server_name"),
        ("flags", c_uint),
        ("log_level", c_int),
        ("log", LogCallback),
        ("log_arg", c_void_p),
        *_fields(
            c_int64,
            "connect_timeout_ms command_timeout_ms release_timeout_ms "
            "lease_ms wait_ms max_hold_ms grace_ms",
        ),
    ]


class LockOptions(ctypes.Structure):
    _fields_ = [
        ("size", Size),
        ("owner", c_void_p),
        *_fields(c_int64, "lease_ms wait_ms max_hold_ms grace_ms"),
        ("flags", c_uint),
        ("on_event", EventCallback),
        ("on_event_arg", c_void_p),
        ("mode", c_int),
        ("limit", c_int),
        ("min_hold_ms", c_int64),
        ("transactions", POINTER(c_void_p)),
        ("n_transactions", c_size_t),
        ("outer", POINTER(c_void_p)),
        ("n_outer", c_size_t),
    ]


class OwnerInfo(ctypes.Structure):
    _fields_ = [
        ("owner", c_char_p),
        ("mode", c_int),
        ("host", c_char_p),
        *_fields(c_int64, "pid process_start"),
        ("boot_id", c_char_p),
        *_fields(c_int64, "waiting_ms count"),
        ("token", c_uint64),
        *_fields(c_int64, "remaining_ms lease_ms since_ms held_ms hard_deadline_ms"),
        *_fields(c_int, "revoked in_transaction fixed_lease long_hold"),
    ]


class LockInfo(ctypes.Structure):
    _fields_ = [
        ("name", c_void_p),
        ("name_len", c_size_t),
        ("kind", c_int),
        ("layout", c_char_p),
        *_fields(c_int, "mode limit"),
        *_fields(c_size_t, "n_holders n_waiters holders_len waiters_len"),
        *_fields(POINTER(POINTER(OwnerInfo)), "holders waiters"),
        *_fields(c_int, "unconfirmed evicted"),
    ]


class LockList(ctypes.Structure):
    _fields_ = [
        ("n_locks", c_size_t),
        ("locks", POINTER(POINTER(LockInfo))),
        ("truncated", c_int),
        ("n_unreadable", c_size_t),
        ("may_miss_shards", c_int),
    ]


class Finding(ctypes.Structure):
    _fields_ = [
        ("severity", c_int),
        *_fields(c_char_p, "id server message fix format"),
        ("n_args", c_size_t),
        ("args", c_void_p),
    ]


class Report(ctypes.Structure):
    _fields_ = [("worst", c_int), ("n_findings", c_size_t), ("findings", POINTER(POINTER(Finding)))]


class Stats(ctypes.Structure):
    _fields_ = [
        ("size", c_size_t),
        *_fields(
            c_uint64,
            "acquires reentries waits busy canceled failed releases renewals "
            "late_renewals failed_renewals lost_taken lost_expired lost_unreachable "
            "lost_max_hold lost_revoked connects commands held waiting",
        ),
        *_fields(c_uint64 * 21, "wait_ms hold_ms"),  # each is a struct pawl_hist
        ("long_holds", c_uint64),
    ]


SIZE = Size(ctypes.sizeof(ClientOptions), ctypes.sizeof(LockOptions))
_FILE_NAME = {"win32": "libpawl.dll", "darwin": "libpawl.dylib"}.get(sys.platform, "libpawl.so")


def _library_path() -> str:
    bundled = Path(__file__).with_name(_FILE_NAME)
    return os.environ.get("PAWL_LIBRARY") or (str(bundled) if bundled.exists() else "libpawl.so.0")


# If libpawl cannot be loaded, remember the error and raise it at the first call. `import pawl` must
# still succeed, so that tests can use a mock client without the library.
load_error = ""
try:
    _library = ctypes.CDLL(_library_path())
    _library_with_gil = ctypes.PyDLL(_library_path())
except OSError as _error:
    load_error = str(_error)


def _missing(*_: object) -> NoReturn:
    raise ImportError(
        f"cannot load libpawl ({load_error}): install pawl-lock with pip, install "
        "libpawl0, or set PAWL_LIBRARY to the library's path. To include it in a packaged "
        "program, pass --collect-binaries pawl to PyInstaller, or "
        f"--include-data-files=SITE_PACKAGES/pawl/{_FILE_NAME}=pawl/{_FILE_NAME} to Nuitka"
    )


def _function(name: str, result: Any, *arguments: Any, blocks: bool = False) -> Callable[..., Any]:
    """Declare the libpawl function pawl_<name>, with its result type and argument types.

    The call releases the GIL only if `blocks` is true. Quick functions keep the GIL, because
    getting it back from another thread can take 5 ms.
    """
    if load_error:
        return _missing
    function = (_library if blocks else _library_with_gil)["pawl_" + name]
    function.restype = result
    if arguments:
        function.argtypes = arguments
    return function


class AsyncFunction(NamedTuple):
    """A function that starts an asynchronous call."""

    quick: Callable[..., int]
    lone: Callable[..., int]  # releases the GIL, because the only pending call may await its reply


def _async_function(name: str) -> AsyncFunction:
    return AsyncFunction(_function(name, c_int), _function(name, c_int, blocks=True))


_OUT = POINTER(c_void_p)

strerror = _function("strerror", c_char_p, c_int)
result_name = _function("result_name", c_char_p, c_int)
result_class = _function("result_class", c_int, c_int)
error_detail = _function("error_detail", c_char_p)
fence_sql = _function("fence_sql", c_char_p, c_int, c_int)
credentials_set = _function("credentials_set", c_int, c_void_p, c_char_p, c_char_p, c_int64)

client_open = _function("client_open", c_int, c_char_p, POINTER(ClientOptions), _OUT, blocks=True)
client_ready = _function("client_ready", c_int, c_void_p, c_int64, blocks=True)
client_detach = _function("client_detach", None, c_void_p, blocks=True)
client_capabilities = _function("client_capabilities", c_uint, c_void_p)
client_fd = _function("client_fd", ctypes.c_ssize_t if os.name == "nt" else c_int, c_void_p)
client_dispatch = _function("client_dispatch", c_int, c_void_p, c_int64, blocks=True)
client_dispatch_with_gil = _function("client_dispatch", c_int, c_void_p, c_int64)
client_cork = _function("client_cork", c_int, c_void_p, c_int)
client_wake = _function("client_wake", c_int, c_void_p)
client_stats = _function("client_stats", c_int, c_void_p, POINTER(Stats))

owner_parse = _function("owner_parse", c_int, c_char_p, _OUT)
owner_free = _function("owner_free", None, c_void_p)

# Every `with` block calls these functions. They declare no argument types, because ctypes then
# calls them faster.
acquire = _function("lock_acquire_many", c_int, blocks=True)
lock_check = _function("lock_check", c_int)
lock_release = _function("lock_release", c_int, blocks=True)
lock_free = _function("lock_free", None, blocks=True)
acquire_async = _async_function("lock_acquire_many_async")
lock_release_async = _async_function("lock_release_async")

cancel = _function("cancel", c_int, c_void_p, c_uint64, blocks=True)
lock_confirm = _function("lock_confirm", c_int, c_void_p, blocks=True)
lock_confirm_async = _async_function("lock_confirm_async")
lock_extend = _function("lock_extend", c_int, c_void_p, c_int64, blocks=True)
lock_detach = _function("lock_detach", c_int, c_void_p, c_char_p, c_size_t, blocks=True)
lock_name = _function("lock_name", c_char_p, c_void_p)
lock_token = _function("lock_token", c_uint64, c_void_p)
lock_name_token = _function("lock_name_token", c_uint64, c_void_p, c_char_p)
lock_name_owner = _function("lock_name_owner", c_char_p, c_void_p, c_char_p)
lock_assert_sql = _function("lock_assert_sql", c_int, c_void_p, c_char_p, c_size_t)
lock_hold_count = _function("lock_hold_count", c_int, c_void_p)
lock_owner = _function("lock_owner", c_char_p, c_void_p)
lock_lease_ms = _function("lock_lease_ms", c_int64, c_void_p)
lock_max_hold_ms = _function("lock_max_hold_ms", c_int64, c_void_p)
lock_set_short_hold = _function("lock_set_short_hold", c_int, c_void_p, c_int)
lock_remaining_ms = _function("lock_remaining_ms", c_int64, c_void_p)

transaction_new = _function("transaction_new", c_int, c_void_p, _OUT)
transaction_keep = _function("transaction_keep", c_int, c_void_p, c_void_p, c_uint)
transaction_confirm = _function("transaction_confirm", c_int, c_void_p, blocks=True)
transaction_confirm_async = _async_function("transaction_confirm_async")
transaction_end = _function("transaction_end", c_int, c_void_p, blocks=True)
transaction_end_async = _async_function("transaction_end_async")
transaction_free = _function("transaction_free", None, c_void_p)

release_detached = _function("release_detached", c_int, c_void_p, c_char_p, c_char_p, blocks=True)
reject = _function("reject", c_int, c_void_p, c_char_p, c_uint64)
force_release = _function("force_release", c_int, c_void_p, c_char_p, c_uint64, c_uint, blocks=True)
inspect = _function("inspect", c_int, c_void_p, c_char_p, _OUT, blocks=True)
list_locks = _function("list", c_int, c_void_p, c_char_p, c_uint, c_size_t, _OUT, blocks=True)
holder_state = _function("holder_state", c_int, POINTER(LockInfo), POINTER(OwnerInfo))
diagnose = _function("diagnose", c_int, c_void_p, c_uint, _OUT, blocks=True)
report_free = _function("report_free", None, c_void_p)
lock_info_free = _function("lock_info_free", None, c_void_p)
lock_list_free = _function("lock_list_free", None, c_void_p)


def finalizer(free: Callable[..., Any]) -> property:
    """Return a __del__ that calls free(self) without running any Python code.

    Python ignores exceptions in __del__, so a __del__ written in Python could swallow a
    KeyboardInterrupt.
    """
    return property(partial(partial, free))


class ClientPointer(c_void_p):
    """A pointer to a native client.

    Closing a connection watches this object through a weak reference, to wait until no call is
    using the client.
    """


class LockPointer(c_void_p):
    """A pointer to a native lock, which is freed when this object is garbage-collected.

    A release does not free it, because another thread might still be using the pointer.
    """

    __del__ = finalizer(lock_free)


AcquireCallback = CFUNCTYPE(None, c_void_p, c_int, LockPointer)


class OwnerPointer(c_void_p):
    __del__ = finalizer(owner_free)


class TransactionPointer(c_void_p):
    __del__ = finalizer(transaction_free)


class InfoPointer(c_void_p):
    __del__ = finalizer(lock_info_free)


class ListPointer(c_void_p):
    __del__ = finalizer(lock_list_free)


class ReportPointer(c_void_p):
    __del__ = finalizer(report_free)


class Unpicklable:
    """Forbids pickling and copying, for objects that contain native pointers or a password."""

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"cannot pickle or copy a pawl.{type(self).__name__}: create a Client in "
            "each process, and pass it the lock's name or Owner"
        )
