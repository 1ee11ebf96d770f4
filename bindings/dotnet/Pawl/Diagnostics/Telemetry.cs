using System.Diagnostics;
using System.Diagnostics.Metrics;
using System.Runtime.CompilerServices;

namespace Pawl.Diagnostics;

/// <summary>Records metrics and trace spans, through the meter and the activity source named "Pawl".</summary>
/// <remarks>
/// Lock names appear only in spans. As a metric tag, they would create an unlimited number of time series.
/// </remarks>
internal sealed class Telemetry(Meter meter)
{
    private const string Name = "Pawl";

    private static readonly ActivitySource Source = new(Name);
    private static readonly Meter SharedMeter = new(Name);
    private static readonly ConditionalWeakTable<Meter, Telemetry> ByMeter = [];
    private static readonly KeyValuePair<string, object?> TimeoutTag = new("error.type", "timeout"), StoreErrorTag = new("error.type", "store");

    // Histogram buckets in seconds, from 1 ms (an acquire on a nearby store) to 10 minutes (a long job).
    // OpenTelemetry's default buckets do not fit, because they assume values in milliseconds.
    private static readonly InstrumentAdvice<double> Seconds = new()
    {
        HistogramBucketBoundaries = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 180, 600],
    };

    private readonly Histogram<double> waitDuration = meter.CreateHistogram(
        "pawl.lock.wait.duration", "s", "Time from an acquire call to its outcome.", advice: Seconds);
    private readonly Histogram<double> holdDuration = meter.CreateHistogram(
        "pawl.lock.hold.duration", "s", "Time from a grant until its handle is disposed.", advice: Seconds);
    private readonly UpDownCounter<long> held =
        meter.CreateUpDownCounter<long>("pawl.lock.held", "{handle}", "Handles that are not yet disposed.");
    private readonly Counter<long> lost =
        meter.CreateCounter<long>("pawl.lock.lost", "{handle}", "Handles that lost their lock.");
    private readonly Counter<long> waitFailures =
        meter.CreateCounter<long>("pawl.lock.wait.failures", "{acquire}", "Acquires that timed out, or got an error from the store.");

    /// <summary>
    /// Returns the telemetry on the factory's meter, or on a process-wide meter if there is no factory.
    /// </summary>
    /// <remarks>The factory disposes its own meter. Providers that use the same meter share its instruments.</remarks>
    public static Telemetry For(IMeterFactory? factory, Func<Telemetry, long> countLongHolds) => ByMeter.GetValue(MeterOf(factory), meter =>
    {
        var telemetry = new Telemetry(meter);
        meter.CreateObservableGauge("pawl.lock.long_holds", () => countLongHolds(telemetry),
            "{lock}", "Locks without a MaxHold that are held for over 180 s, and that others want.");
        return telemetry;
    });

    public static Meter MeterOf(IMeterFactory? factory) => factory?.Create(Name) ?? SharedMeter;

    /// <summary>
    /// Starts the counters that alerts use at zero. Prometheus sees no increase in a series that begins with 1.
    /// </summary>
    public Telemetry StartCounters()
    {
        waitFailures.Add(0, TimeoutTag);
        waitFailures.Add(0, StoreErrorTag);
        foreach (var mode in Enum.GetValues<LockMode>())
        {
            foreach (var reason in Enum.GetValues<LockLossReason>())
                lost.Add(0, ModeTag(mode), new("pawl.loss.reason", NameOf(reason)));
        }
        return this;
    }

    public static Phase BeginWait(LockRequest request) => new(request, StartSpan("pawl.acquire", request));

    /// <param name="wait">The result of <see cref="BeginWait"/>.</param>
    /// <param name="granted">False if the lock was busy.</param>
    /// <param name="isTry">True for an acquire that does not wait. It expects a busy lock, so that is no timeout.</param>
    public void EndWait(Phase wait, bool granted, bool isTry)
    {
        wait.End(waitDuration, granted ? "acquired" : "busy", error: null);
        if (!granted && !isTry)
            waitFailures.Add(1, TimeoutTag);
    }

    public void EndWait(Phase wait, Exception error)
    {
        var canceled = error is OperationCanceledException;
        wait.End(waitDuration, canceled ? "canceled" : "error", canceled ? null : error.Message);
        if (error is LockStoreException)
            waitFailures.Add(1, StoreErrorTag);
    }

    /// <summary>Counts a lock as held, and starts the span that lasts until its release.</summary>
    /// <remarks>
    /// Call this from an async method. Starting a span sets <c>Activity.Current</c>, and only an async method keeps
    /// that change from leaking into the application's code.
    /// </remarks>
    public Phase BeginHold(LockRequest request, long fencingToken)
    {
        held.Add(1, ModeTag(request));
        return new(request, StartSpan("pawl.hold", request)?.SetTag("pawl.lock.fencing_token", fencingToken));
    }

    public void EndHold(Phase hold, LockLossReason? loss)
    {
        held.Add(-1, ModeTag(hold.Request));
        hold.End(holdDuration, loss is null ? "released" : "lost", loss is { } reason ? NameOf(reason) : null);
    }

    public void CountLoss(LockRequest request, LockLossReason reason) =>
        lost.Add(1, ModeTag(request), new("pawl.loss.reason", NameOf(reason)));

    private static Activity? StartSpan(string name, LockRequest request) =>
        Source.StartActivity(name)?.SetTag("pawl.lock.name", request.ToString())
            .SetTag("pawl.lock.mode", ModeTag(request).Value);

    private static KeyValuePair<string, object?> ModeTag(LockRequest request) => ModeTag(request.Mode);

    private static KeyValuePair<string, object?> ModeTag(LockMode mode) => new("pawl.lock.mode", mode switch
    {
        LockMode.Exclusive => "exclusive",
        LockMode.Shared => "shared",
        _ => "semaphore",
    });

    private static string NameOf(LockLossReason reason) => reason switch
    {
        LockLossReason.Taken => "taken",
        LockLossReason.Expired => "expired",
        LockLossReason.Unreachable => "unreachable",
        LockLossReason.MaxHold => "max_hold",
        LockLossReason.Revoked => "revoked",
        LockLossReason.Fenced => "fenced",
        _ => "provider_disposed",
    };

    /// <summary>The start time and span of a running measurement: either a wait for a lock, or a hold of it.</summary>
    public readonly struct Phase(LockRequest request, Activity? span)
    {
        private readonly long start = Stopwatch.GetTimestamp();

        public LockRequest Request => request;

        public void End(Histogram<double> duration, string outcome, string? error)
        {
            if (duration.Enabled)
                duration.Record(Stopwatch.GetElapsedTime(start).TotalSeconds,
                    ModeTag(request), new("pawl.outcome", outcome));
            if (error is not null)
                span?.SetStatus(ActivityStatusCode.Error, error);
            span?.SetTag("pawl.outcome", outcome).Stop();
        }
    }
}
