using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Pawl.AspNetCore;

/// <summary>The events of the category "Pawl.AspNetCore.LockAttribute".</summary>
internal static partial class RequestLog
{
    public static ILogger For(IServiceProvider services) => services.GetRequiredService<ILogger<LockAttribute>>();

    [LoggerMessage(20, LogLevel.Warning, "The request failed with 503 because of lock {LockName}")]
    public static partial void RequestFailed(this ILogger logger, Exception error, string? lockName);

    [LoggerMessage(21, LogLevel.Error,
        "The reply was aborted, because lock {LockName} ended before the request did. Its work may have been committed")]
    public static partial void ReplyAborted(this ILogger logger, string lockName);
}
