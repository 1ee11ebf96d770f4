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
locks = pawl.Client(
    "memory://", observer=pawl.opentelemetry.Observer(MeterProvider([reader]), tracing)
)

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

[scope] = reader.get_metrics_data().resource_metrics[0].scope_metrics
points = {
    (metric.name, *point.attributes.values()): getattr(point, "count", None) or point.value
    for metric in scope.metrics
    for point in metric.data.data_points
}
assert points == {
    ("pawl.lock.wait.duration", "acquired"): 1,
    ("pawl.lock.wait.duration", "busy"): 1,
    ("pawl.lock.hold.duration", "lost"): 1,
    ("pawl.lock.lost", "revoked"): 1,
    ("pawl.lock.held",): 0,
}, points
