using Microsoft.Extensions.Logging;

namespace Pawl.Scheduling;

/// <summary>The log messages of the logger category "Pawl.Scheduling".</summary>
internal static partial class JobLog
{
    [LoggerMessage(40, LogLevel.Information, "Job {LockName} runs next at {DueTime:yyyy-MM-dd HH:mm:ss zzz} (time zone {TimeZone})")]
    public static partial void JobScheduled(this ILogger logger, string lockName, DateTimeOffset dueTime, string timeZone);

    [LoggerMessage(41, LogLevel.Information, "Job {LockName} has finished its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}")]
    public static partial void JobFinished(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(42, LogLevel.Debug, "Job {LockName}: another instance has the run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}")]
    public static partial void JobStartedElsewhere(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(43, LogLevel.Warning, "Job {LockName} is delayed in its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}: {Reason}")]
    public static partial void JobDelayed(this ILogger logger, string lockName, DateTimeOffset dueTime, string reason);

    [LoggerMessage(44, LogLevel.Warning, "Job {LockName} missed its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}, unless another"
        + " instance starts it: {Reason}")]
    public static partial void JobMissed(this ILogger logger, string lockName, DateTimeOffset dueTime, string reason);

    [LoggerMessage(45, LogLevel.Error, "Job {LockName} failed in its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}, which is not repeated")]
    public static partial void JobFailed(this ILogger logger, Exception error, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(46, LogLevel.Information, "Job {LockName} starts its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}")]
    public static partial void JobStarting(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(47, LogLevel.Error, "Job {LockName} is canceled in its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}, because the"
        + " shutdown has timed out. To let it finish, raise HostOptions.ShutdownTimeout")]
    public static partial void JobAborted(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(48, LogLevel.Warning, "Job {LockName} is still in its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}, so the shutdown"
        + " waits for it. If the process is killed first, the run is not repeated")]
    public static partial void JobDelaysShutdown(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(49, LogLevel.Warning, "Job {LockName} skips its runs before {DueTime:yyyy-MM-dd HH:mm:ss zzz} on this instance,"
        + " because the clock has gone back. To resume them, restart the application")]
    public static partial void JobClockWentBack(this ILogger logger, string lockName, DateTimeOffset dueTime);

    [LoggerMessage(50, LogLevel.Error, "Job {LockName} does not start {JobType} for its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz},"
        + " because a different job with the same name has taken that run: {OtherJob} on {OtherHost}. Give each job its own name."
        + " If the class was only renamed or moved, no run is lost, and this error ends with the deployment")]
    public static partial void JobNameConflict(
        this ILogger logger, string lockName, string jobType, DateTimeOffset dueTime, string otherJob, string otherHost);

    [LoggerMessage(51, LogLevel.Warning, "Job {LockName} may have missed its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}: {Reason}")]
    public static partial void JobMayHaveMissed(this ILogger logger, string lockName, DateTimeOffset dueTime, string reason);

    [LoggerMessage(52, LogLevel.Warning, "Job {LockName} cannot use its checkpoint in the store, so a run that is due during a"
        + " restart may be missed")]
    public static partial void JobCheckpointFailed(this ILogger logger, Exception error, string lockName);

    [LoggerMessage(53, LogLevel.Information, "Job {LockName} catches up on its run of {DueTime:yyyy-MM-dd HH:mm:ss zzz}, which no"
        + " instance has started")]
    public static partial void JobStartsLate(this ILogger logger, string lockName, DateTimeOffset dueTime);
}
