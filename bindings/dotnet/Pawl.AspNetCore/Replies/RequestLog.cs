namespace Pawl.AspNetCore.Replies;

/// <summary>The log messages of the logger category "Pawl.AspNetCore.LockAttribute".</summary>
internal static partial class RequestLog
{
    public static ILogger For(IServiceProvider services) => services.GetRequiredService<ILogger<LockAttribute>>().WithEscaping();

    [LoggerMessage(20, LogLevel.Warning, "The request failed with {StatusCode} because of lock {LockName}: {Reason}")]
    public static partial void RequestFailed(this ILogger logger, Exception? error, int statusCode, string? lockName, string reason);

    [LoggerMessage(21, LogLevel.Error,
        "The reply was cut off, because lock {LockName} failed after it had started. Its work may have been committed")]
    public static partial void ReplyCutOff(this ILogger logger, string? lockName);

    [LoggerMessage(22, LogLevel.Warning, "This version of ASP.NET Core lacks the non-public member {Member}. An endpoint"
        + " filter or middleware may commit after a lock is lost, unless it passes RequestAborted. Update Pawl.AspNetCore")]
    public static partial void FrameworkMemberMissing(this ILogger logger, string member);

    [LoggerMessage(23, LogLevel.Warning,
        "The dashboard lacks a permission: {Reason}. On Redis, it needs the ACL rule that pawl acl --operator prints")]
    public static partial void DashboardDenied(this ILogger logger, string reason);
}

/// <summary>
/// Logs the requests that failed because of a lock. A store outage fails every request, so at most one entry per second
/// includes the stack trace.
/// </summary>
internal sealed class FailureLog(ILogger logger)
{
    private const long TraceIntervalMs = 1000;

    private long nextTraceMs;

    public void Write(int status, PawlException error)
    {
        var (now, next) = (Environment.TickCount64, Volatile.Read(ref nextTraceMs));
        var hasTrace = now >= next && Interlocked.CompareExchange(ref nextTraceMs, now + TraceIntervalMs, next) == next;
        logger.RequestFailed(hasTrace ? error : null, status, error.LockName, error.Message);
    }
}
