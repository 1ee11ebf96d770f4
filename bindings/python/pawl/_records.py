"""The plain data types of the API."""

import ctypes
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Literal, get_args

from . import _native as native
from ._errors import Error

EventKind = Literal["acquired", "busy", "canceled", "error", "lost", "released"]
# These three must keep the order of their enums in libpawl, whose values are indexes into them.
_MODES = ("exclusive", "shared", "semaphore")
Severity = Literal["ok", "info", "skipped", "warn", "fail"]
HolderState = Literal[
    "healthy",
    "fixed-lease",
    "min-hold",
    "foreign",
    "ending",
    "revoked",
    "in-transaction",
    "late",
    "corrupt",
    "no-expiry",
    "evicted",
]


@dataclass(frozen=True)
class Credentials:
    """What a credentials callback returns.

    Attributes:
        password: A password or an access token.
        username: None or "" for the user of the client or the URL.
        valid_for: Seconds until the password expires. None if that is unknown.
    """

    password: str = field(repr=False)
    username: str | None = None
    valid_for: float | timedelta | None = None


@dataclass(frozen=True)
class Event:
    """An acquire, loss or release of a lock, as reported to the `observer` of a Client.

    Attributes:
        kind: An acquire ends with "acquired", "busy", "canceled" or "error". A hold ends with
            "released", which may follow one "lost".
        names: The names of the lock.
        seconds: For "lost" and "released", the time since the grant. Otherwise the time waited.
        error: Why the acquire failed, or why the lock was lost.
        timed_out: True if a "busy" acquire had a wait time. False for a try that does not wait.
    """

    kind: EventKind
    names: tuple[str, ...]
    seconds: float
    error: Error | None = None
    timed_out: bool = False


@dataclass(frozen=True)
class DetachedHold:
    """The result of Lock.acquire_detached(): a held lock that any process can release.

    Attributes:
        token: The fencing token.
        text: The argument for Client.release_detached(). Do not log it.
    """

    token: int
    text: str = field(repr=False)


@dataclass(frozen=True)
class Holder:
    """An owner that holds a lock. Values that the store does not know are "", 0 or None.

    Attributes:
        owner: The text form of the owner.
        host: The holder's host name.
        pid: The holder's process id.
        token: The fencing token.
        count: The hold count. 0 if only the minimum hold time keeps the lock.
        held: Seconds since the grant.
        remaining: Seconds until the lease expires. None if it never does.
        revoked: Whether Client.force_release() has stopped the renewal.
        state: As in `pawl ls`. A holder whose process has died is "late" once a renewal is overdue.
    """

    owner: str
    host: str
    pid: int
    token: int
    count: int
    held: float | None
    remaining: float | None
    revoked: bool
    state: HolderState


@dataclass(frozen=True)
class Waiter:
    """An owner in a lock's wait queue. `waiting` is the time it has waited so far, in seconds."""

    owner: str
    host: str
    pid: int
    waiting: float


@dataclass(frozen=True)
class LockInfo:
    """A snapshot of a held lock.

    Attributes:
        name: The name, without the client's prefix.
        mode: "exclusive", "shared" or "semaphore".
        limit: The number of holders allowed at once. None for no limit.
        foreign: Whether another library, such as Redisson, holds the lock.
        holders: Up to 100 holders.
        waiters: Up to 100 waiters, in queue order.
        holder_count: The number of all holders.
        waiter_count: The length of the store's queue. More callers can wait inside their clients.
        evicted: Whether Redis has evicted the lock's key. The lock is still held.
    """

    name: str
    mode: str
    limit: int | None
    foreign: bool
    holders: tuple[Holder, ...]
    waiters: tuple[Waiter, ...]
    holder_count: int
    waiter_count: int
    evicted: bool = False


@dataclass(frozen=True)
class Finding:
    """The result of one check of the store.

    Attributes:
        severity: "skipped" if the check could not be run.
        id: The stable name of the check, such as "eviction".
        server: The address of the server concerned. "" for the store as a whole.
        message: What was observed, in English.
        fix: What to do, in English, or "".
    """

    severity: Severity
    id: str
    server: str
    message: str
    fix: str

    def __str__(self) -> str:
        server, fix = self.server and f" [{self.server}]", self.fix and f" -> {self.fix}"
        return f"{self.severity}: {self.message}{server}{fix}"


@dataclass(frozen=True)
class Report:
    """The result of Client.diagnose(). It contains no secrets, and prints as one line per finding.

    Attributes:
        worst: The highest severity of the findings.
        findings: The results of all checks, the most serious first.
    """

    worst: Severity
    findings: tuple[Finding, ...]

    def __str__(self) -> str:
        return "\n".join(map(str, self.findings))


@dataclass(frozen=True)
class Stats:
    """A client's counters in this process. All are running totals, except the last three.

    Attributes:
        acquires: Successful acquires.
        reentries: Successful acquires by an owner that already held the lock.
        busy: Acquires that gave up because the lock was busy.
        canceled: Acquires that were canceled.
        failed: Acquires that ended with an error.
        releases: Locks released.
        renewals: Successful renewals, counted per lock.
        late_renewals: Renewals that succeeded after more than half of the lease.
        failed_renewals: Renewal attempts that failed.
        lost_taken: Locks lost because they were deleted or have another owner.
        lost_expired: Locks lost because their lease ended.
        lost_unreachable: Locks lost because the store was unreachable or rejected renewals.
        lost_max_hold: Locks lost because they reached `max_hold`.
        lost_revoked: Locks lost because they were revoked.
        connects: Connections established.
        commands: Requests sent to the store.
        held: Locks held now.
        waiting: Pending acquires, including those that wait in this client.
        long_holds: Locks without a `max_hold` that are held for over 180 s, and that others want.
    """

    acquires: int
    reentries: int
    busy: int
    canceled: int
    failed: int
    releases: int
    renewals: int
    late_renewals: int
    failed_renewals: int
    lost_taken: int
    lost_expired: int
    lost_unreachable: int
    lost_max_hold: int
    lost_revoked: int
    connects: int
    commands: int
    held: int
    waiting: int
    long_holds: int = 0


def _seconds(ms: int) -> float | None:
    return ms / 1000 if ms >= 0 else None


def read_lock_info(info: native.LockInfo) -> LockInfo:
    holders = (pointer.contents for pointer in info.holders[: info.holders_len])
    waiters = (pointer.contents for pointer in info.waiters[: info.waiters_len])
    return LockInfo(
        name=ctypes.string_at(info.name, info.name_len).decode(errors="surrogateescape"),
        mode=_MODES[info.mode],
        limit=info.limit or None,
        foreign=info.kind != native.KIND_PAWL,
        holders=tuple(
            Holder(
                one.owner.decode(),
                one.host.decode(),
                one.pid,
                one.token,
                one.count,
                _seconds(one.held_ms),
                _seconds(one.remaining_ms),
                bool(one.revoked),
                get_args(HolderState)[native.holder_state(info, one)],
            )
            for one in holders
        ),
        waiters=tuple(
            Waiter(one.owner.decode(), one.host.decode(), one.pid, one.waiting_ms / 1000)
            for one in waiters
        ),
        holder_count=info.n_holders,
        waiter_count=info.n_waiters,
        evicted=bool(info.evicted),
    )


def read_report(report: native.Report) -> Report:
    severities = get_args(Severity)
    raw = (pointer.contents for pointer in report.findings[: report.n_findings])
    findings = (
        Finding(
            severities[one.severity], *map(bytes.decode, (one.id, one.server, one.message, one.fix))
        )
        for one in sorted(raw, key=lambda one: -int(one.severity))
    )
    return Report(severities[report.worst], tuple(findings))
