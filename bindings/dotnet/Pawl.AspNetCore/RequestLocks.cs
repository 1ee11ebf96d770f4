using Microsoft.AspNetCore.Http;

namespace Pawl.AspNetCore;

/// <summary>The locks that the endpoints of one request have acquired. It is a feature of the request.</summary>
/// <remarks>
/// Three layers work on it. From the outside in:
/// <code>
/// middleware          releases; turns an unhandled failure into the reply       PawlStartupFilter
///   the application's middleware, exception filters, result filters and the result
///     outer filter    acquires                                                  EndpointLock.RunAsync
///       the application's action and endpoint filters
///         inner filter    throws if the lock is lost                            BeginEndpoint, EndEndpoint
///           the endpoint
/// </code>
/// A request has several locks if its endpoint has several, or if middleware runs the pipeline again.
/// </remarks>
internal sealed class RequestLocks
{
    private HeldLock[] locks = []; // newest first

    public HoldScope Holds { get; } = new();

    public bool AreHeld => Array.Exists(locks, held => !held.IsReleased);

    /// <summary>Call it from the outermost middleware, so that all code of the request can re-enter its locks.</summary>
    public static RequestLocks Begin(HttpContext http)
    {
        var locks = new RequestLocks();
        http.Features.Set(locks);
        locks.Holds.Begin();
        return locks;
    }

    public static RequestLocks Of(HttpContext http) => http.Features.Get<RequestLocks>()
        ?? throw new InvalidOperationException(
            "[Lock] and WithLock need AddPawl or AddKeyedPawl, also if you register an ILockProvider of your own.");

    public void Add(HeldLock held) => locks = [held, .. locks];

    /// <summary>Finds the permit that an earlier run of the pipeline acquired. A semaphore cannot be re-entered.</summary>
    public HeldLock? FindPermit(ILockProvider provider, LockRequest request)
    {
        foreach (var held in locks)
        {
            if (held.IsPermitFor(provider, request))
                return held;
        }
        return null;
    }

    /// <exception cref="LockLostException">The endpoint must not run.</exception>
    public void BeginEndpoint()
    {
        foreach (var held in locks)
        {
            if (held.SurroundsEndpoint)
                held.BeginEndpoint();
        }
    }

    /// <summary>Returns the exception that replaces the endpoint's outcome, or null.</summary>
    /// <param name="error">The endpoint's own exception, if any.</param>
    public LockLostException? EndEndpoint(Exception? error)
    {
        // One loss fails the endpoint under all of its locks, so none of them may treat it as returned.
        LockLostException? loss = null;
        foreach (var held in locks)
        {
            if (held.SurroundsEndpoint)
                loss = held.TakeLoss(loss ?? error) ?? loss;
        }
        foreach (var held in locks)
        {
            if (held.SurroundsEndpoint && loss is null && error is null)
                held.MarkReturned();
        }
        return loss;
    }

    /// <param name="reportsFailure">True if the reply will be a <see cref="LockProblem"/>, which need not be aborted.</param>
    public async ValueTask ReleaseAsync(bool reportsFailure)
    {
        foreach (var held in locks)
            await held.EndRequestAsync(reportsFailure);
    }
}
