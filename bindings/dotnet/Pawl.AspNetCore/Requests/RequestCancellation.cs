using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore;

/// <summary>Supplies a <c>RequestAborted</c> that a loss cancels, and that can ignore a disconnect.</summary>
/// <remarks>Every request gets it, because middleware and model binding copy the token before any lock is acquired.</remarks>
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
        // UseRequestTimeouts, for example, restores the token that it found, which a loss has canceled since.
        set => token = hasReplacedToken && value.IsCancellationRequested ? source.Token : value;
    }

    public CancellationTokenSource Source => source;

    /// <summary>A file result aborts when its token is canceled. After a loss, pawl ends the reply without a reset.</summary>
    public void Abort()
    {
        if (!locks.HasUnreportedLoss)
            server.Abort();
    }

    public void ObserveDisconnect() =>
        onDisconnect = server.RequestAborted.UnsafeRegister(static self => ((RequestCancellation)self!).source.Cancel(), this);

    /// <summary>It does not wait for a cancellation that is under way, whose callbacks may be running the request.</summary>
    public void IgnoreDisconnect() => onDisconnect.Unregister();

    /// <summary>Replaces the canceled token. With it, exception handlers could neither roll back nor reply.</summary>
    public void ReplaceToken()
    {
        (source, hasReplacedToken) = (new(), true);
        token = source.Token;
        IgnoreDisconnect();
        ObserveDisconnect();
    }
}
