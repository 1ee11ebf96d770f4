"""Prints the result of each soak rule."""
import verdict


class Verdicts:
    def __init__(self):
        self.counts = {True: 0, False: 0, None: 0}

    def emit(self, passed, what):
        """Print a result. passed=None means skipped."""
        self.counts[passed] += 1
        print({True: "ok      ", False: "FAILED  ", None: "skipped "}[passed] + what)


def check_growth(emit, record):
    print(f"{'':26} {'mean':>9} {'per hour':>9}   95 % interval")
    for name, slope, grows in verdict.slopes(record):
        emit(
            not grows, f"{name:18} {slope.mean:9.2f} {slope.per_hour:+9.3f}   "
            f"{slope.low:+.3f} to {slope.high:+.3f}")


def check_latency(emit, record):
    for name in ("acquire p99", "order p99"):
        factor = verdict.slowdown(record, name)
        if factor is None:
            emit(None, f"{name}: machine load at the start and end is not comparable")
        else:
            emit(factor <= verdict.MAX_SLOWDOWN,
                 f"{name}: changed by a factor of {factor:.2f} (limit "
                 f"{verdict.MAX_SLOWDOWN})")


def check_failures(emit, record, what, lease_s):
    """Allow any number of failures during faults, and 0.1 % otherwise."""
    done, failed = record.columns["done " + what][-1], record.columns["failures " + what][-1]
    n = verdict.unexplained(record, "failures " + what, record.faults + record.stalls, lease_s)
    emit(
        n * 1000 <= done, f"{what}: {done} done, {failed} failed, {n} of them without a fault, one "
        "in 1,000 at most")


def check(record, lease_s):
    """Apply all rules and return (passed, failed, skipped)."""
    verdicts = Verdicts()
    emit = verdicts.emit
    if record.times[-1] - record.warm_up_s >= verdict.MIN_DURATION_S:
        check_growth(emit, record)
        check_latency(emit, record)
    else:
        print("the run is too short to measure growth")
    check_failures(emit, record, "acquires", lease_s)
    check_failures(emit, record, "orders", lease_s)
    fallen = record.columns["fallen tokens"][-1]
    emit(fallen == 0, f"non-increasing tokens: {fallen}")
    # Faults are much shorter than a lease, so only a long stall can explain a loss.
    stalls = [stall for stall in record.stalls if stall[1] - stall[0] > lease_s / 4]
    reasons = {"late renewals": record.faults + record.stalls,
               "lapsed claims": record.faults + record.stalls, "losses": stalls}
    for name, known in reasons.items():
        n = verdict.unexplained(record, "trouble " + name, known, lease_s)
        emit(n == 0, f"{name}: {record.columns['trouble ' + name][-1]}, {n} unexplained")
    if record.left is not None:
        emit(not record.left, f"leaked keys: {len(record.left)} {record.left[:5] or ''}")
    emit(not record.bad, f"errors: {len(record.bad)}")
    for line in record.bad[:10]:
        print(f"        {line}")
    return verdicts.counts[True], verdicts.counts[False], verdicts.counts[None]
