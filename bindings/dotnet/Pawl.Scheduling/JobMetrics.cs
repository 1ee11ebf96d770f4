using System.Collections.Concurrent;
using System.Diagnostics.Metrics;

namespace Pawl.Scheduling;

/// <summary>The metrics of all scheduled jobs of one application. Their tag is the job's class.</summary>
internal sealed class JobMetrics : IDisposable
{
    // For each schedule, the due time that follows the last run that is known to have started on some instance.
    private readonly ConcurrentDictionary<Schedule, long> dueSeconds = new();
    private readonly Counter<long> failures;

    public JobMetrics(IMeterFactory? factory)
    {
        var meter = Telemetry.MeterOf(factory);
        failures = meter.CreateCounter<long>("pawl.job.failures", "{run}", "Runs of a scheduled job that failed.");
        meter.CreateObservableGauge("pawl.job.due.timestamp", ObserveDueTimes, "s", "Unix time at which a job should start next.");
    }

    public void Start(Schedule schedule, Occurrence first)
    {
        failures.Add(0, TagOf(schedule.JobType));
        dueSeconds[schedule] = first.Due.ToUnixTimeSeconds();
    }

    public void RecordStart(Schedule schedule, Occurrence started) => Update(schedule, started.Next, Math.Max);

    public void RecordSkip(Schedule schedule, Occurrence skipped) => Update(schedule, skipped.Due, Math.Min);

    public void CountFailure(Schedule schedule) => failures.Add(1, TagOf(schedule.JobType));

    // The process-wide meter outlives the application's container, and would go on reporting its jobs.
    public void Dispose() => dueSeconds.Clear();

    private void Update(Schedule schedule, DateTimeOffset due, Func<long, long, long> choose) =>
        dueSeconds.AddOrUpdate(schedule, due.ToUnixTimeSeconds(), (_, old) => choose(old, due.ToUnixTimeSeconds()));

    // One class can have several schedules. Report the earliest time, so that any of them can become overdue.
    private IEnumerable<Measurement<long>> ObserveDueTimes() =>
        dueSeconds.GroupBy(entry => entry.Key.JobType, entry => entry.Value)
            .Select(times => new Measurement<long>(times.Min(), TagOf(times.Key)));

    private static KeyValuePair<string, object?> TagOf(Type job) => new("pawl.job.type", job.ToString());
}
