using System.Net.WebSockets;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore;

/// <summary>One lock of a request, from its grant to its release. It decides what a loss does to the request.</summary>
/// <remarks>
/// While the endpoint runs, a loss becomes an exception, so that everything around the endpoint rolls back. After the
/// endpoint has returned, a commit may be under way. All that is left then is to cancel it, and to keep the client
/// from seeing a success.
/// </remarks>
internal sealed class HeldLock
{
    private readonly HttpContext http;
    private readonly IHttpResponseFeature response; // a loss arrives on another thread, which must not use http
    private readonly IHttpRequestLifetimeFeature? lifetime;
    private readonly IServiceProvider services;
    private readonly ILockProvider provider;
    private readonly LockRequest request;
    private readonly ILockHandle handle;
    private readonly LockScope scope;
    private readonly CancellationToken outerAborted;
    private readonly ILockHandle? outerHandle;
    private readonly CancellationTokenSource stop;
    private readonly CancellationTokenRegistration onLoss;
    private volatile Phase phase;
    private int aborted;

    public HeldLock(HttpContext http, ILockProvider provider, LockRequest request, ILockHandle handle, LockScope scope)
    {
        (this.http, this.provider, this.request, this.handle, this.scope) = (http, provider, request, handle, scope);
        response = http.Features.GetRequiredFeature<IHttpResponseFeature>();
        lifetime = http.Features.Get<IHttpRequestLifetimeFeature>();
        services = http.RequestServices;
        (outerAborted, outerHandle) = (http.RequestAborted, http.Features.Get<ILockHandle>());
        var lost = handle.LostToken;
        // A streamed result can keep this token after the release, so the source lives as long as the response.
        stop = CancellationTokenSource.CreateLinkedTokenSource(outerAborted, lost);
        http.Response.RegisterForDispose(stop);
        onLoss = lost.UnsafeRegister(static held => ((HeldLock)held!).AbortIfTooLateToThrow(), this);
        http.Features.Set(handle);
        if (scope == LockScope.Request && http.Features.Get<IHttpWebSocketFeature>() is { IsWebSocketRequest: true })
            http.Features.Set<IHttpWebSocketFeature>(new RefusedWebSocket(request));
    }

    private enum Phase
    {
        Running, // the endpoint has not returned a result
        Returned,
        Failed, // an exception other than this lock's loss has left the filters
        LossThrown,
    }

    /// <summary>True while the filters inside the one that acquired the lock are running.</summary>
    public bool SurroundsEndpoint { get; private set; }

    public bool IsReleased { get; private set; }

    private bool IsLost => handle.LostToken.IsCancellationRequested;

    public bool IsPermitFor(ILockProvider locks, LockRequest wanted) =>
        wanted.Limit is not null && wanted.Limit == request.Limit && locks == provider
        && !IsReleased && !SurroundsEndpoint && wanted.Names.SequenceEqual(request.Names);

    /// <summary>Runs the application's filters and the endpoint.</summary>
    /// <param name="invoke">It must pass the token in place of the endpoint's own.</param>
    public async Task RunAsync(Func<CancellationToken, Task> invoke)
    {
        (SurroundsEndpoint, phase) = (true, Phase.Running);
        http.RequestAborted = stop.Token;
        try
        {
            await invoke(stop.Token);
        }
        catch (Exception error)
        {
            await LeaveFiltersAsync(error);
            throw;
        }
        await LeaveFiltersAsync(error: null);
    }

    /// <exception cref="LockLostException">The endpoint must not run.</exception>
    public void BeginEndpoint()
    {
        phase = Phase.Running;
        if (TakeLoss(cause: null) is { } loss)
            throw loss;
    }

    /// <summary>If the lock is lost, returns the exception that the caller must throw in place of its outcome.</summary>
    public LockLostException? TakeLoss(Exception? cause)
    {
        // What the application's filters make of a loss stands, unless the canceled token made one of them fail.
        if (!IsLost || (phase == Phase.LossThrown && cause is not OperationCanceledException))
            return null;
        AbortIfTooLateToThrow();
        phase = Phase.LossThrown;
        return cause is LockLostException ? null : LockProviderExtensions.LossOf(handle, cause);
    }

    public void MarkReturned()
    {
        if (phase == Phase.Running)
            phase = Phase.Returned;
    }

    public async ValueTask EndRequestAsync(bool reportsFailure)
    {
        if (IsReleased)
            return;
        await ReleaseAsync();
        // The reply to the release can be the first news of a loss.
        if (phase == Phase.Returned && !reportsFailure && IsLost)
            Abort();
        http.RequestAborted = outerAborted;
    }

    private async ValueTask LeaveFiltersAsync(Exception? error)
    {
        SurroundsEndpoint = false;
        if (scope == LockScope.Action)
            await ReleaseAsync();
        // A loss during a filter's commit is thrown too, because middleware may not have committed yet.
        var loss = TakeLoss(error);
        if (phase != Phase.LossThrown)
            phase = error is null ? Phase.Returned : Phase.Failed;
        // With a canceled token, exception handlers could neither roll back nor write their reply.
        if (scope == LockScope.Action || (phase != Phase.Returned && aborted == 0))
            http.RequestAborted = outerAborted;
        if (loss is not null)
            throw loss;
    }

    private async ValueTask ReleaseAsync()
    {
        IsReleased = true;
        // The server reuses the HttpContext, so a late callback would abort another request. This waits for it.
        await onLoss.DisposeAsync();
        if (http.Features.Get<ILockHandle>() == handle) // an inner lock can have the longer scope
            http.Features.Set(outerHandle);
        await handle.DisposeAsync();
    }

    /// <summary>An abort also ends a write to a client that has stopped reading, which would keep the request alive.</summary>
    private void AbortIfTooLateToThrow()
    {
        var now = phase;
        if ((now == Phase.Returned && scope == LockScope.Request) || (now != Phase.LossThrown && response.HasStarted))
            Abort();
    }

    private void Abort()
    {
        if (Interlocked.Exchange(ref aborted, 1) != 0)
            return;
        lifetime?.Abort();
        RequestLog.For(services).ReplyAborted(request.ToString());
    }

    private sealed class RefusedWebSocket(LockRequest request) : IHttpWebSocketFeature
    {
        public bool IsWebSocketRequest => true;

        public Task<WebSocket> AcceptAsync(WebSocketAcceptContext context) => throw new InvalidOperationException(
            $"Lock '{request}' lasts for the whole request, so it would last as long as the WebSocket. Set"
            + " Scope = LockScope.Action, and accept the WebSocket in the endpoint's result.");
    }
}
