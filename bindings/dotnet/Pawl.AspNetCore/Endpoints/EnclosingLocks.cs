using Microsoft.AspNetCore.Http;

namespace Pawl.AspNetCore;

/// <summary>The locks around the running endpoint, innermost first. It is a feature of the request.</summary>
internal sealed class EnclosingLocks(HttpContext http, EndpointLock endpointLock, string[] names)
{
    private readonly EnclosingLocks? outer = http.Features.Get<EnclosingLocks>();

    /// <summary>False if the endpoint has another lock to acquire after this one.</summary>
    public bool IsComplete => Length >= (http.GetEndpoint()?.Metadata.GetOrderedMetadata<ILockFilter>().Count ?? 0);

    /// <summary>False if this lock and those around it have only empty collections.</summary>
    public bool HasName => names.Length > 0 || outer is { HasName: true };

    /// <summary>Runs once the endpoint has all of its locks.</summary>
    public Func<Task>? OnComplete { get; set; }

    private int Length => 1 + (outer?.Length ?? 0);

    /// <summary>Call it after the application's filters, with the arguments that the endpoint will get.</summary>
    /// <exception cref="LockUsageException">The endpoint must not run.</exception>
    public static void CheckNames(EndpointFilterInvocationContext call) => call.HttpContext.Features.Get<EnclosingLocks>()?.Check(call);

    /// <summary>Runs what is inside this lock.</summary>
    public async Task RunAsync(Func<CancellationToken, Task> invoke, CancellationToken stop)
    {
        for (var link = IsComplete ? this : null; link is not null; link = link.outer)
        {
            if (link.OnComplete is { } action)
                await action();
        }
        http.Features.Set(this);
        try
        {
            await invoke(stop);
        }
        finally
        {
            http.Features.Set(outer);
        }
    }

    private void Check(EndpointFilterInvocationContext call)
    {
        endpointLock.CheckNames(call, names);
        outer?.Check(call);
    }
}
