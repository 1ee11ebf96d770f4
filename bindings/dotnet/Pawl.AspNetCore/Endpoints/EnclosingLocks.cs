using Microsoft.AspNetCore.Http;

namespace Pawl.AspNetCore;

/// <summary>
/// A linked list of the [Lock] or WithLock locks that have been acquired for the running endpoint, innermost first. Its
/// head is stored in <c>HttpContext.Features</c>.
/// </summary>
internal sealed class EnclosingLocks(HttpContext http, EndpointLock endpointLock, string[] names)
{
    private readonly EnclosingLocks? outer = http.Features.Get<EnclosingLocks>();

    /// <summary>False if the endpoint has another lock to acquire after this one.</summary>
    public bool IsComplete => Length >= (http.GetEndpoint()?.Metadata.GetOrderedMetadata<ILockFilter>().Count ?? 0);

    /// <summary>
    /// Whether this lock or an outer lock has at least one name. A lock has no name if its template refers to a
    /// collection that is empty in this request.
    /// </summary>
    public bool HasName => names.Length > 0 || outer is { HasName: true };

    /// <summary>An action to run once all locks of the endpoint are acquired, before the endpoint itself.</summary>
    public Func<Task>? OnComplete { get; set; }

    private int Length => 1 + (outer?.Length ?? 0);

    /// <summary>
    /// Verifies that the endpoint's arguments still give the lock names that were acquired. Call it after the
    /// application's filters, which may have changed the arguments.
    /// </summary>
    /// <exception cref="LockUsageException">
    /// A name has changed, so the endpoint would run under the wrong lock.
    /// </exception>
    public static void CheckNames(EndpointFilterInvocationContext call) => call.HttpContext.Features.Get<EnclosingLocks>()?.Check(call);

    /// <summary>
    /// Runs the remaining filters and the endpoint, with this lock as the head of the list. If this is the endpoint's
    /// last lock, first runs the <see cref="OnComplete"/> actions of all its locks.
    /// </summary>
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
