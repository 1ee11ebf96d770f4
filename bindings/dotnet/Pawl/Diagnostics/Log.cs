using Microsoft.Extensions.Logging;

namespace Pawl.Diagnostics;

/// <summary>The log messages of the logger category "Pawl".</summary>
internal static partial class Log
{
    public const string SlowWorkAdvice =
        "For longer work, raise MaxHold in the LockRequest, in PawlOptions or in a scheduled job's options, or MaxHoldSeconds in [Lock]";
    public const string MissedReleaseAdvice =
        "If the work has already ended, the lock was never released: dispose its handle with 'await using'. " + SlowWorkAdvice;
    public const string LongHoldAdvice = "MaxHold in the LockRequest or in PawlOptions. If the work has already ended, the"
        + " lock was never released: dispose its handle with 'await using', or end its scope";
    public const string LongScopeAdvice = "Its scope has not ended, and IScopedLocks holds a lock until then. Create a scope"
        + " for each job, row or event, and call BindToScope on it";
    public const string LongTransactionAdvice = "Its transaction has not ended, and keeps the lock until then. Raise MaxHold,"
        + " or set OutlastTransaction = false if the lock does not protect the transaction's data";

    [LoggerMessage(2, LogLevel.Error, "Lock {LockName} with token {FencingToken} was lost: {Reason}, because {Cause}")]
    public static partial void LockLost(this ILogger logger, string lockName, long fencingToken, LockLossReason reason, string cause);

    [LoggerMessage(3, LogLevel.Warning, "Lock {LockName} is still in use at shutdown, and is left to expire")]
    public static partial void LockLeftToExpire(this ILogger logger, string lockName);

    [LoggerMessage(4, LogLevel.Warning,
        "The release of lock {LockName} was not confirmed, and is retried in the background")]
    public static partial void ReleaseNotConfirmed(this ILogger logger, Exception error, string lockName);

    [LoggerMessage(5, LogLevel.Error, "A LostToken callback of lock {LockName} failed")]
    public static partial void LostCallbackFailed(this ILogger logger, Exception error, string lockName);

    [LoggerMessage(6, LogLevel.Error, "The Credentials callback failed")]
    public static partial void CredentialsFailed(this ILogger logger, Exception error);

    [LoggerMessage(7, LogLevel.Warning,
        "Lock {LockName} was disposed, or its Lend block ended, while a task that had re-entered it was still running, so the "
        + "two did not exclude each other. Set Reentrant = false, or await that task. This is logged only once")]
    public static partial void ReentryOutlivesHolder(this ILogger logger, string lockName);

    [LoggerMessage(8, LogLevel.Error, "Lock {LockName} with token {FencingToken} was lost: it has reached its maximum"
        + " hold time of {MaxHoldSeconds} s. {Advice}")]
    public static partial void MaxHoldReached(
        this ILogger logger, string lockName, long fencingToken, double maxHoldSeconds, string advice);

    [LoggerMessage(10, LogLevel.Information, "{Service} starts when this instance gets lock {LockName}")]
    public static partial void LeaderWaiting(this ILogger logger, string service, string lockName);

    [LoggerMessage(11, LogLevel.Information, "Starting {Service}: this instance has lock {LockName} with token {FencingToken}")]
    public static partial void LeaderStarting(this ILogger logger, string service, string lockName, long fencingToken);

    [LoggerMessage(12, LogLevel.Information, "{Service} has finished. It runs again only when lock {LockName} gets a new holder")]
    public static partial void LeaderFinished(this ILogger logger, string service, string lockName);

    [LoggerMessage(13, LogLevel.Error, "{Service} or its lock {LockName} failed, so this instance is not the leader")]
    public static partial void LeaderFailed(this ILogger logger, Exception error, string service, string lockName);

    [LoggerMessage(14, LogLevel.Error, "{Service} is still running although it has lost lock {LockName}, so there may be two"
        + " leaders. It must stop when its cancellation token is canceled")]
    public static partial void LeaderOutlivesLock(this ILogger logger, string service, string lockName);

    [LoggerMessage(15, LogLevel.Error, "{Service} has failed, but has not stopped yet. Until it stops, it keeps lock {LockName},"
        + " and no other instance can lead")]
    public static partial void FailedLeaderKeepsLock(this ILogger logger, string service, string lockName);

    [LoggerMessage(16, LogLevel.Error, "pawl does not support .NET {Version}, which lacks {Members}. Nested calls can time"
        + " out or overlap, and a lock can end before its TransactionScope. Upgrade pawl")]
    public static partial void RuntimeNotSupported(this ILogger logger, Version version, string members);

    [LoggerMessage(17, LogLevel.Warning, "A nested acquire of lock {LockName} cannot re-enter it: the holder waits for that"
        + " call with WaitAsync or WhenAny, and so can resume while it runs. Put the wait inside 'using (handle.Lend())'."
        + " This is logged only once")]
    public static partial void ReentryNeedsLoan(this ILogger logger, string lockName);

    [LoggerMessage(18, LogLevel.Warning, "Lock {LockName} was released while EF Core transactions were open, and pawl cannot"
        + " tell whether one of them depends on it. Run each job that has a transaction with 'locks.RunInScopeAsync(async () =>"
        + " {{ ... }})'. If the lock protects no transaction, set OutlastTransaction = false. This is logged only once")]
    public static partial void TransactionUnknown(this ILogger logger, string lockName);
}
