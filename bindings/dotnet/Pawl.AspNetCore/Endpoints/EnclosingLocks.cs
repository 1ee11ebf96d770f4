namespace Pawl.AspNetCore.Endpoints;

/// <summary>
/// A linked list of the [Lock] or WithLock locks that have been acquired for the running endpoint, innermost first. Its
/// head is <see cref="RequestLockSet.Enclosing"/>.
/// </summary>
/// <param name="outer">The lock that the endpoint acquired before this one, if any.</param>
/// <param name="endpointLock">This lock's settings.</param>
/// <param name="names">This lock's names in this request.</param>
/// <param name="call">The request and its arguments.</param>
/// <param name="next">Runs the filters inside this lock, and the endpoint.</param>
internal sealed class EnclosingLocks(
    EnclosingLocks? outer, EndpointLock endpointLock, string[] names, EndpointFilterInvocationContext call, EndpointFilterDelegate next)
{
    private EnclosingLocks? Outer => outer;

    /// <summary>False if the endpoint has another lock to acquire after this one.</summary>
    public bool IsComplete => Length >= (call.HttpContext.GetEndpoint()?.Metadata.GetOrderedMetadata<ILockFilter>().Count ?? 0);

    /// <summary>
    /// Whether this lock or an outer lock has at least one name. A lock has no name if its template refers to a
    /// collection that is empty in this request.
    /// </summary>
    public bool HasName => names.Length > 0 || outer is { HasName: true };

    /// <summary>Whether the filters inside this lock have been called. From then on, an error is not a refusal.</summary>
    public bool HasStarted { get; private set; }

    /// <summary>An action to run once all locks of the endpoint are acquired, before the endpoint itself.</summary>
    public Func<Task>? OnComplete { get; set; }

    private int Length => 1 + (outer?.Length ?? 0);

    private bool HasOnComplete => OnComplete is not null || outer is { HasOnComplete: true };

    /// <summary>
    /// Verifies that the endpoint's arguments still give the lock names that were acquired. Call it after the
    /// application's filters, which may have changed the arguments.
    /// </summary>
    /// <exception cref="LockUsageException">
    /// A name has changed, so the endpoint would run under the wrong lock.
    /// </exception>
    public void CheckNames(EndpointFilterInvocationContext current)
    {
        endpointLock.CheckNames(current, names);
        outer?.CheckNames(current);
    }

    /// <summary>
    /// Runs the remaining filters and the endpoint, which gets <paramref name="stop"/> as its cancellation token. If
    /// this is the endpoint's last lock, first runs the <see cref="OnComplete"/> actions of all its locks.
    /// </summary>
    public ValueTask<object?> RunAsync(CancellationToken stop) => HasOnComplete && IsComplete ? CompleteAndRunAsync(stop) : CallNext(stop);

    private async ValueTask<object?> CompleteAndRunAsync(CancellationToken stop)
    {
        for (var link = this; link is not null; link = link.Outer)
        {
            if (link.OnComplete is { } action)
                await action();
        }
        return await CallNext(stop);
    }

    private ValueTask<object?> CallNext(CancellationToken stop)
    {
        HasStarted = true;
        foreach (var parameter in endpointLock.TokenParameters)
            call.Arguments[parameter.Position] = stop;
        return next(call);
    }
}
