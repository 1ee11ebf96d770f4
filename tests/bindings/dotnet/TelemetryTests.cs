using System.Diagnostics;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.DependencyInjection;
using OpenTelemetry;
using OpenTelemetry.Metrics;
using OpenTelemetry.Trace;

public sealed class TelemetryTests
{
    /// <summary>Gives one grant that is released, one that is lost, one busy try and one error.</summary>
    private static async Task UseLocksAsync()
    {
        using var locks = Connect(NewMemoryUrl());
        var caller = Activity.Current;
        await using (await locks.AcquireAsync("order:1"))
        {
            Assert.Same(caller, Activity.Current);
            Assert.False(await locks.CanEnter("order:1"));
        }
        using (locks.Acquire("order:2"))
            await locks.ForceReleaseAsync("order:2");
        await Fails<InvalidLockNameException>(() => locks.AcquireAsync("pawl:3"));
        Assert.Same(caller, Activity.Current);
    }

    [Fact]
    public async Task MetricsHaveOutcomesButNoLockNames()
    {
        var metrics = new List<Metric>();
        using var meters = Sdk.CreateMeterProviderBuilder().AddMeter("Pawl").AddInMemoryExporter(metrics).Build();
        await UseLocksAsync();

        await Eventually(() =>
        {
            metrics.Clear();
            return meters.ForceFlush() && metrics.SelectMany(Describe).Contains("pawl.lock.lost exclusive revoked = 1");
        });
        var points = metrics.SelectMany(Describe).ToList();
        // Three modes with seven reasons each start at zero.
        Assert.Equal(20, points.RemoveAll(point => point.StartsWith("pawl.lock.lost") && point.EndsWith("= 0")));
        Assert.Equal(
        [
            "pawl.lock.held exclusive = 0",
            "pawl.lock.hold.duration exclusive lost = 1",
            "pawl.lock.hold.duration exclusive released = 1",
            "pawl.lock.long_holds = 0",
            "pawl.lock.lost exclusive revoked = 1",
            "pawl.lock.wait.duration exclusive acquired = 2",
            "pawl.lock.wait.duration exclusive busy = 1",
            "pawl.lock.wait.duration exclusive error = 1",
            "pawl.lock.wait.failures store = 0",
            "pawl.lock.wait.failures timeout = 0",
        ], points.Order(StringComparer.Ordinal));
    }

    [Fact]
    public async Task DurationsAreSecondsOnTheMeterOfTheHost()
    {
        await using var services = new ServiceCollection().AddMetrics().AddPawl(NewMemoryUrl()).BuildServiceProvider();
        var (factory, seconds) = (services.GetRequiredService<IMeterFactory>(), new List<double>());
        using var listener = new MeterListener();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument is Histogram<double> { Name: "pawl.lock.hold.duration", Unit: "s", Advice: not null } && instrument.Meter.Scope == factory)
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<double>((_, value, _, _) => seconds.Add(value));
        listener.Start();

        await UseLocksAsync(); // another provider, which the listener must not see
        var clock = Stopwatch.StartNew();
        await services.GetRequiredService<ILockProvider>().RunAsync("k", (_, ct) => Task.Delay(50, ct));
        Assert.InRange(Assert.Single(seconds), 0.04, clock.Elapsed.TotalSeconds);
    }

    [Fact]
    public async Task SpansNameTheLockAndTheTraceLabelsItsOwner()
    {
        var spans = new List<Activity>();
        using var traces = Sdk.CreateTracerProviderBuilder().AddSource("Pawl", "Test").AddInMemoryExporter(spans).Build();
        using var source = new ActivitySource("Test");
        using var request = source.StartActivity("request")!;
        await UseLocksAsync();

        Assert.All(spans, span => Assert.Equal(request.SpanId, span.ParentSpanId));
        Assert.Equal(
        [
            "pawl.acquire order:1 acquired Unset",
            "pawl.acquire order:1 busy Unset",
            "pawl.hold order:1 released Unset",
            "pawl.acquire order:2 acquired Unset",
            "pawl.hold order:2 lost Error",
            "pawl.acquire pawl:3 error Error",
        ], spans.Select(span => $"{span.DisplayName} {span.GetTagItem("pawl.lock.name")} {span.GetTagItem("pawl.outcome")} {span.Status}"));

        using var locks = Connect(NewMemoryUrl());
        using var handle = locks.Acquire("k");
        Assert.EndsWith($":{request.TraceId}", handle.Owner.ToString());
    }

    private static IEnumerable<string> Describe(Metric metric)
    {
        foreach (var point in metric.GetMetricPoints())
        {
            var words = new List<object?> { metric.Name };
            foreach (var tag in point.Tags)
                words.Add(tag.Value);
            yield return $"{string.Join(' ', words)} = " + metric.MetricType switch
            {
                MetricType.Histogram => point.GetHistogramCount(),
                MetricType.LongGauge => point.GetGaugeLastValueLong(),
                _ => point.GetSumLong(),
            };
        }
    }
}
