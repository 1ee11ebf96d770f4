"""Checks pawl.opentelemetry against the OpenTelemetry SDK."""

import contextlib

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import pawl.opentelemetry

reader, exporter, tracing = InMemoryMetricReader(), InMemorySpanExporter(), TracerProvider()
tracing.add_span_processor(SimpleSpanProcessor(exporter))
observer = pawl.opentelemetry.Observer(MeterProvider([reader]), tracing)
locks = pawl.Client("memory://", observer=observer)

with tracing.get_tracer("app").start_as_current_span("request") as request:
    with contextlib.suppress(pawl.LockLost), locks.lock("k"):
        locks.lock("k", owner=pawl.Owner()).try_acquire()
        locks.force_release("k")

*spans, _ = exporter.get_finished_spans()
assert [(span.name, span.attributes["pawl.outcome"], span.status.is_ok) for span in spans] == [
    ("pawl.acquire", "acquired", True),
    ("pawl.acquire", "busy", True),
    ("pawl.hold", "lost", False),
]
assert {(span.parent.span_id, span.attributes["pawl.lock.name"]) for span in spans} == {
    (request.get_span_context().span_id, "k")
}


def points():
    [scope] = reader.get_metrics_data().resource_metrics[0].scope_metrics
    return {
        (metric.name, *point.attributes.values()): getattr(point, "count", None) or point.value
        for metric in scope.metrics
        for point in metric.data.data_points
    }


other_reasons = "taken", "expired", "unreachable", "max_hold", "released", "closed", "fenced"
assert points() == {
    ("pawl.lock.wait.duration", "acquired"): 1,
    ("pawl.lock.wait.duration", "busy"): 1,
    ("pawl.lock.hold.duration", "lost"): 1,
    ("pawl.lock.lost", "revoked"): 1,
    ("pawl.lock.held",): 0,
    ("pawl.lock.long_holds",): 0,
    ("pawl.lock.wait.failures", "timeout"): 0,
    ("pawl.lock.wait.failures", "store"): 0,
    **{("pawl.lock.lost", reason): 0 for reason in other_reasons},
}, points()

with locks.lock("hot"), contextlib.suppress(pawl.LockBusy):
    locks.lock("hot", owner=pawl.Owner(), wait=0.05).acquire()
with contextlib.suppress(pawl.InvalidLockName):
    locks.lock("pawl:reserved").acquire()
with contextlib.suppress(pawl.StoreError):
    pawl.Client("redis+unix:///missing", observer=observer).lock("k").try_acquire()
assert [points()["pawl.lock.wait.failures", kind] for kind in ("timeout", "store")] == [1, 1]
