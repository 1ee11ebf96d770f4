"""The rules of accounts.py: what callers were told must match the ledger of the work."""

import collections
import dataclasses

Entry = collections.namedtuple("Entry", "kind subject pid")
Reply = collections.namedtuple("Reply", "order request status body")
LOCK_LOST = "urn:pawl:lock-lost"


@dataclasses.dataclass
class Accounts:
    """What a trial has recorded. An occurrence of a job is named JOB@SECOND."""

    ledger: list  # of Entry
    replies: list  # of Reply. The status is None if no reply arrived.
    nightly: list  # occurrences whose deadline is long after the events
    frequent: list  # occurrences whose deadline may pass during an event
    reported_missed: set
    recorded_by_killed: set  # occurrences whose start a killed instance has recorded in the store
    exit_codes: dict  # of the three commands, for each occurrence of a cron job
    may_repeat: set  # occurrences whose minimum hold the store has lost, or never had
    killed_pids: set
    running_pids: set

    def pids(self, kind, subject):
        return [each.pid for each in self.ledger if (each.kind, each.subject) == (kind, subject)]

    def leaders(self):
        terms = collections.Counter(self.pids("elected", "leader"))
        terms.subtract(self.pids("resigned", "leader"))
        return [pid for pid in terms.elements() if pid in self.running_pids]


def check_orders(accounts):
    orders = collections.Counter(
        int(entry.subject.partition("-")[0]) for entry in accounts.ledger if entry.kind == "order"
    )
    if not orders:
        yield "no order was committed"
    for order, request, status, body in accounts.replies:
        if status is None or LOCK_LOST in body:
            continue  # The client knows that the outcome is unknown.
        if 200 <= status < 300:
            if orders[order] != 1:
                yield f"order {order} got {status}, but was committed {orders[order]} times"
        elif status not in (409, 503):
            yield f"order {order} got the unexpected status {status}"
        elif accounts.pids("order", f"{order}-{request}"):
            yield f"order {order} was refused with {status}, but committed"


def check_repeats(accounts):
    for occurrence in [*accounts.nightly, *accounts.frequent, *accounts.exit_codes]:
        n_starts = len(accounts.pids("started", occurrence))
        if n_starts > 1 and occurrence not in accounts.may_repeat:
            yield f"{occurrence} started {n_starts} times"


def check_scheduled_jobs(accounts):
    for occurrence in accounts.nightly + accounts.frequent:
        started = set(accounts.pids("started", occurrence))
        ended = {*accounts.pids("finished", occurrence), *accounts.pids("lost", occurrence)}
        if started - ended - accounts.killed_pids:
            yield f"{occurrence} did not finish, although it had its lock"
        if started or occurrence in accounts.recorded_by_killed:
            continue
        if occurrence not in accounts.reported_missed:
            yield f"{occurrence} never started, and nobody reported that"
        elif occurrence in accounts.nightly:
            yield f"{occurrence} was missed, although the store granted locks before its deadline"


def check_cron_jobs(accounts):
    for occurrence, codes in accounts.exit_codes.items():
        was_signaled = any(code is not None and (code < 0 or 128 < code < 160) for code in codes)
        if None in codes:
            yield f"a command of {occurrence} is still running"
        elif not accounts.pids("started", occurrence) and not was_signaled:
            yield f"{occurrence} never started, and the exit codes are {codes}"


def check_leader(accounts):
    if (n_leaders := len(accounts.leaders())) != 1:
        yield f"there are {n_leaders} leaders"


def find_problems(accounts):
    checks = (check_orders, check_repeats, check_scheduled_jobs, check_cron_jobs, check_leader)
    return sorted({problem for check in checks for problem in check(accounts)})
