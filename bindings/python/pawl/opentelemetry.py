"""Metrics and spans for OpenTelemetry. Needs the package opentelemetry-api."""

# opentelemetry-api is optional, so its import needs "type: ignore" only where it is not installed.
# mypy: no-warn-unused-ignores
import time
from functools import partial
from typing import Any

from opentelemetry import metrics, trace  # type: ignore

from ._connection.connector import count_long_holds
from ._errors import LOSS_REASONS, LockLost, StoreError
from ._records import Event

__all__ = ["Observer"]

_BUCKETS_S = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10, 30, 60, 180, 600)


class Observer:
    """Records a client's events: `pawl.Client(url, observer=pawl.opentelemetry.Observer())`.

    Lock names appear only in spans, because they would give a metric too many series.

    Args:
        meter_provider: Default: the global one.
        tracer_provider: Default: the global one.
    """

    def __init__(self, meter_provider: Any = None, tracer_provider: Any = None) -> None:
        meter = metrics.get_meter("pawl", meter_provider=meter_provider)
        self._tracer = trace.get_tracer("pawl", tracer_provider=tracer_provider)
        histogram = partial(meter.create_histogram, explicit_bucket_boundaries_advisory=_BUCKETS_S)
        self._wait = histogram(
            "pawl.lock.wait.duration", "s", "Time from the start of an acquire to its result"
        )
        self._hold = histogram("pawl.lock.hold.duration", "s", "Time from the grant to the release")
        self._held = meter.create_up_down_counter("pawl.lock.held", "{lock}", "Unreleased holds")
        self._lost = meter.create_counter("pawl.lock.lost", "{lock}", "Lost locks")
        self._failures = meter.create_counter(
            "pawl.lock.wait.failures",
            "{acquire}",
            "Acquires that timed out, or got an error from the store",
        )
        meter.create_observable_gauge(
            "pawl.lock.long_holds",
            [lambda _: [metrics.Observation(count_long_holds())]],
            "{lock}",
            "Locks without a max_hold that are held for over 180 s, and that others want",
        )
        # Start the counters at zero. Prometheus sees no increase in a series that begins with 1.
        for reason in LOSS_REASONS.values():
            self._lost.add(0, {"pawl.loss.reason": reason})
        for error_type in ("timeout", "store"):
            self._failures.add(0, {"error.type": error_type})

    def __call__(self, event: Event) -> None:
        if event.kind == "lost" and isinstance(event.error, LockLost):
            self._lost.add(1, {"pawl.loss.reason": event.error.reason})
        elif event.kind == "released":
            outcome = "lost" if event.error else "released"
            self._held.add(-1)
            self._hold.record(event.seconds, {"pawl.outcome": outcome})
            self._record_span("pawl.hold", event, outcome)
        else:
            if event.kind == "acquired":
                self._held.add(1)
            elif event.timed_out:
                self._failures.add(1, {"error.type": "timeout"})
            elif isinstance(event.error, StoreError):
                self._failures.add(1, {"error.type": "store"})
            self._wait.record(event.seconds, {"pawl.outcome": event.kind})
            self._record_span("pawl.acquire", event, event.kind)

    def _record_span(self, name: str, event: Event, outcome: str) -> None:
        end_ns = time.time_ns()
        span = self._tracer.start_span(
            name,
            start_time=end_ns - int(event.seconds * 1e9),
            attributes={"pawl.lock.name": ", ".join(event.names), "pawl.outcome": outcome},
        )
        if outcome in ("error", "lost"):
            span.set_status(trace.StatusCode.ERROR, str(event.error))
        span.end(end_ns)
