using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore.Requests;

/// <summary>
/// Replaces <c>HttpContext.RequestAborted</c> with a token that is also canceled when a lock is lost, and that can be
/// made to ignore a client's disconnect.
/// </summary>
/// <remarks>
/// Every request gets this token, even one without a lock, because middleware and model binding copy the token before
/// any lock is acquired.
/// </remarks>
internal sealed class RequestCancellation : IHttpRequestLifetimeFeature
{
    private readonly RequestLockSet locks;
    private readonly IHttpRequestLifetimeFeature server;
    private volatile CancellationTokenSource source = new();
    private CancellationTokenRegistration onDisconnect;
    private CancellationToken token;
    private bool hasReplacedToken;

    public RequestCancellation(RequestLockSet locks, IHttpRequestLifetimeFeature server)
    {
        (this.locks, this.server, token) = (locks, server, source.Token);
        ObserveDisconnect();
    }

    public CancellationToken RequestAborted
    {
        get => token;
        // After ReplaceToken, do not accept a canceled token. Middleware such as UseRequestTimeouts restores the token
        // that it saved earlier, which the loss has canceled, and the error reply could then not be written.
        set => token = hasReplacedToken && value.IsCancellationRequested ? source.Token : value;
    }

    public CancellationTokenSource Source => source;

    /// <summary>
    /// Aborts the connection, unless a lost lock has yet to be reported. A file result calls this when its token is
    /// canceled. If a loss canceled it, pawl ends the response itself, without resetting the connection.
    /// </summary>
    public void Abort()
    {
        if (locks.HasUnreportedLoss)
            return;
        ObserveDisconnect(); // the application itself wants its work canceled
        server.Abort();
    }

    public void ObserveDisconnect()
    {
        IgnoreDisconnect();
        onDisconnect = server.RequestAborted.UnsafeRegister(static self => ((RequestCancellation)self!).source.Cancel(), this);
    }

    /// <summary>Stops a client's disconnect from canceling the token. Returns false if it is too late for that.</summary>
    /// <remarks>
    /// It uses <c>Unregister</c>, because <c>Dispose</c> would wait for a cancellation in progress, whose callbacks may
    /// be running this very request.
    /// </remarks>
    public bool IgnoreDisconnect()
    {
        var isInTime = onDisconnect == default || onDisconnect.Unregister();
        onDisconnect = default;
        return isInTime && !source.IsCancellationRequested;
    }

    /// <summary>
    /// Replaces the token that a loss has canceled with a new one. With a canceled <c>RequestAborted</c>, exception
    /// handlers could neither roll back nor write an error reply.
    /// </summary>
    public void ReplaceToken()
    {
        (source, hasReplacedToken) = (new(), true);
        token = source.Token;
        ObserveDisconnect();
    }
}
