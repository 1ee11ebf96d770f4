namespace Pawl.Scheduling;

/// <summary>Work for <c>AddScheduledJob</c>. Each run resolves it from a new dependency-injection scope.</summary>
public interface IScheduledJob
{
    /// <summary>Does the work, including its commit. An exception is logged, and the run is not repeated.</summary>
    /// <param name="run">The scheduled time and the lock of this run.</param>
    /// <param name="cancellationToken">
    /// Canceled at a loss of the lock, at the maximum hold time, and at the host's shutdown timeout.
    /// </param>
    Task RunAsync(ScheduledRun run, CancellationToken cancellationToken);
}

/// <summary>Describes one run of a scheduled job. Immutable.</summary>
public sealed class ScheduledRun(DateTimeOffset dueTime, ILockHandle handle)
{
    /// <summary>
    /// The scheduled time, in the job's time zone. It is the same on all instances, so it can be a unique key.
    /// </summary>
    public DateTimeOffset DueTime => dueTime;

    /// <summary>The job's lock, for fencing. Do not dispose it.</summary>
    public ILockHandle Lock => handle;
}
