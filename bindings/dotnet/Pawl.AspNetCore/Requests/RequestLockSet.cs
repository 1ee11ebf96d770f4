using System.Net.WebSockets;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.Extensions.DependencyInjection;

namespace Pawl.AspNetCore;

/// <summary>The locks of one request, and what their loss does to it. It is a feature of the request.</summary>
/// <remarks>
/// Three layers work on it. From the outside in:
/// <code>
/// middleware          releases; turns an unhandled failure into the reply       PawlStartupFilter
///   the application's middleware, exception filters, result filters and the result
///     outer filter    acquires, if the endpoint has a lock                      EndpointLock.RunAsync
///       the application's action and endpoint filters
///         inner filter    throws if a lock is lost                              BeginEndpoint, EndEndpoint
///           the endpoint
/// </code>
/// A loss cancels RequestAborted at once. The next of these layers, or the next write of the reply, reports it by
/// throwing. What the application makes of that exception stands, unless the reply had already started.
/// A loss that is unknown when the pipeline ends does not affect the request, whose work is committed.
/// </remarks>
internal sealed class RequestLockSet : LockSet
{
    private readonly HttpContext http; // the server reuses it, so background tasks must check HasEnded under StateLock
    private readonly RequestCancellation cancellation;
    private volatile LossWatch[] watches = []; // changed under StateLock
    private int runningLockFilters; // how many are running
    private bool inEndpoint, needsNewToken;

    /// <summary>Call it from the outermost middleware, so that all code of the request can re-enter its locks.</summary>
    public RequestLockSet(HttpContext http) : base(requestLocks: null)
    {
        this.http = http;
        cancellation = new(this, http.Features.Get<IHttpRequestLifetimeFeature>() ?? new HttpRequestLifetimeFeature());
        http.Features.Set<IHttpRequestLifetimeFeature>(cancellation);
        http.Features.Set(this);
        Enter();
    }

    public bool AreHeld => watches.Length > 0;

    public bool HasUnreportedLoss => Array.Exists(watches, watch => !watch.IsReported && watch.IsLost);

    /// <summary>A failure after the start of the reply. That reply must not look complete, whoever handles it.</summary>
    public PawlException? LateFailure { get; set; }

    /// <summary>Why the endpoint did not run, until that reply is sent. See <see cref="RefusalFilter"/>.</summary>
    public LockProblem? Refusal { get; set; }

    protected override LockSet Request => this;

    private bool IsWebSocket => http.Features.Get<IHttpWebSocketFeature>() is { IsWebSocketRequest: true };

    public static RequestLockSet Of(HttpContext http) => http.Features.Get<RequestLockSet>()
        ?? throw new InvalidOperationException(
            "[Lock] and WithLock need AddPawl or AddKeyedPawl, also if you register an ILockProvider of your own.");

    public override bool Owns(ScopeLifetime services)
    {
        IServiceProvider? own;
        lock (StateLock)
            own = HasEnded ? null : http.RequestServices;
        try
        {
            return own?.GetService<ScopeLifetime>() == services;
        }
        catch (ObjectDisposedException) // the caller runs in the background, and the request has just ended
        {
            return false;
        }
    }

    public override void OnThrowingLoss() => TakeLoss(cause: null);

    /// <summary>Call it before acquiring a lock with a minimum hold time.</summary>
    /// <remarks>At a double click, a browser drops the first request. The second is rejected, so the first must finish.</remarks>
    /// <exception cref="OperationCanceledException">It is too late. The repeat must find the lock free.</exception>
    public void IgnoreDisconnect(LockScope scope)
    {
        cancellation.IgnoreDisconnect();
        cancellation.Source.Token.ThrowIfCancellationRequested();
        if (scope == LockScope.Action && !http.Response.HasStarted) // no maximum hold time would end its stream
        {
            http.Response.OnStarting(() =>
            {
                cancellation.ObserveDisconnect();
                return Task.CompletedTask;
            });
        }
    }

    /// <summary>Finds the request's lock with a name, or without a name the only lock of its endpoint.</summary>
    /// <exception cref="InvalidOperationException">Several locks match.</exception>
    public ILockHandle? FindHandle(string? name)
    {
        var candidates =
            from watch in watches
            from held in watch.Names
            where name is null ? watch.EndpointScope is not null : held == name
            select (Name: held, watch.Lock);
        return candidates.DistinctBy(each => (each.Name, each.Lock.Provider)).ToArray() switch
        {
            [] => null,
            [var only] => only.Lock.HandleFor(only.Name),
            var several => throw new InvalidOperationException(name is null
                ? $"The endpoint holds several locks: {string.Join(", ", several.Select(each => each.Name))}. Call GetLock(name)."
                : $"The request holds lock '{name}' in several stores. Call GetLock of that store's IScopedLocks."),
        };
    }

    /// <summary>Finds the permit that an earlier run of the pipeline acquired. A semaphore cannot be re-entered.</summary>
    public KeptLock? FindPermit(ILockProvider provider, LockRequest request) =>
        request.Limit is not null && Find(provider, request.NameArray[0]) is { } held
        && held.Request.Limit == request.Limit && held.Request.Names.SequenceEqual(request.Names)
            ? held
            : null;

    /// <summary>Takes over an endpoint's new lock, and runs the application's filters and the endpoint.</summary>
    public async Task AddAndRunAsync(KeptLock held, LockScope scope, Func<CancellationToken, Task> invoke)
    {
        held.Frame?.LockSet = this;
        if (scope == LockScope.Action)
        {
            await RunAsync(held, scope, invoke);
            return;
        }
        // Outer code may have started a task that runs beside the endpoint. That task must not re-enter while the
        // endpoint works, so the endpoint takes the first turn.
        var frame = held.IsReentrant ? held.Frame!.BeginFirstReentry() : null;
        try
        {
            await AddAsync(held);
            RefuseWebSocket(held.Request);
            await RunAsync(held, scope, invoke);
        }
        finally
        {
            frame?.End();
        }
    }

    /// <summary>Runs the application's filters and the endpoint. With the action scope, it then releases the lock.</summary>
    public async Task RunAsync(KeptLock held, LockScope scope, Func<CancellationToken, Task> invoke)
    {
        var watch = AddWatch(held, scope);
        watch.SurroundsEndpoint = true;
        runningLockFilters++;
        try
        {
            await invoke(LinkRequestAborted(watch));
        }
        catch (Exception error)
        {
            await LeaveFiltersAsync(error);
            throw;
        }
        await LeaveFiltersAsync(error: null);

        async ValueTask LeaveFiltersAsync(Exception? error)
        {
            (watch.SurroundsEndpoint, inEndpoint) = (false, false);
            runningLockFilters--;
            // A loss during a filter's commit is thrown too, because middleware may not have committed yet.
            var loss = scope == LockScope.Action ? EndWatch(watch, error) : TakeLoss(error);
            if (scope == LockScope.Action)
                await held.Handle.DisposeAsync();
            if (loss is not null)
                throw loss;
        }
    }

    /// <exception cref="LockLostException">The endpoint must not run.</exception>
    public void BeginEndpoint()
    {
        foreach (var watch in watches)
        {
            if (watch.SurroundsEndpoint) // a filter may be retrying after the loss
                watch.IsReported = false;
        }
        if (TakeLoss(cause: null) is { } loss)
            throw loss;
        inEndpoint = true;
    }

    /// <param name="error">The endpoint's own exception, if any.</param>
    /// <exception cref="LockLostException">It replaces the endpoint's outcome.</exception>
    public void EndEndpoint(Exception? error)
    {
        inEndpoint = false;
        if (TakeLoss(error) is { } loss)
            throw loss;
    }

    /// <summary>If a loss is unreported, returns the exception that the caller must throw in place of its outcome.</summary>
    public LockLostException? TakeLoss(Exception? cause)
    {
        if (!AreHeld)
            return null;
        LockLostException? loss = null;
        lock (StateLock)
        {
            foreach (var watch in watches)
            {
                // The canceled token can make a filter's rollback fail, which hides the first exception.
                if ((watch.IsReported && cause is not OperationCanceledException) || !watch.IsLost)
                    continue;
                loss ??= cause as LockLostException ?? LockProviderExtensions.LossOf(watch.Handle, cause);
                if (!inEndpoint) // an endpoint that catches the exception must still fail
                    watch.IsReported = needsNewToken = true;
            }
            if (loss is not null)
            {
                _ = cancellation.Source.CancelAsync(); // the lock's own callback may not have run yet
                if (http.Response.HasStarted)
                    LateFailure ??= loss;
            }
            if (needsNewToken && runningLockFilters == 0)
            {
                needsNewToken = false;
                cancellation.ReplaceToken();
            }
        }
        return loss == cause ? null : loss;
    }

    /// <summary>Ends the request's locks. From now on, a loss is only logged and counted.</summary>
    public Task ReleaseAsync()
    {
        lock (StateLock)
        {
            watches = [];
            return EndAsync(blocking: false);
        }
    }

    protected override async Task<KeptLock> AcquireFromStoreAsync(LockWait wait, LockRequest request)
    {
        if (request.MinHold > TimeSpan.Zero)
            IgnoreDisconnect(LockScope.Request);
        var held = await base.AcquireFromStoreAsync(wait, request).ConfigureAwait(false);
        AddWatch(held, endpointScope: null);
        RefuseWebSocket(request);
        return held;
    }

    private LossWatch AddWatch(KeptLock held, LockScope? endpointScope)
    {
        var watch = new LossWatch(held, endpointScope);
        lock (StateLock)
        {
            if (!HasEnded)
                watches = [watch, .. watches];
        }
        held.Handle.LostToken.UnsafeRegister(static self => ((RequestLockSet)self!).CancelAtLoss(), this);
        return watch;
    }

    /// <summary>Like <see cref="TakeLoss"/>. A later loss of this lock, as at its release, leaves the reply alone.</summary>
    private LockLostException? EndWatch(LossWatch watch, Exception? cause)
    {
        watch.Link.Unregister();
        lock (StateLock)
        {
            var loss = TakeLoss(cause);
            watches = Array.FindAll(watches, other => other != watch);
            return loss;
        }
    }

    private void CancelAtLoss()
    {
        CancellationTokenSource? source;
        lock (StateLock)
            source = HasUnreportedLoss ? cancellation.Source : null;
        source?.Cancel();
    }

    /// <summary>Middleware may have replaced RequestAborted by a token that a loss would not cancel.</summary>
    private CancellationToken LinkRequestAborted(LossWatch watch)
    {
        if (http.RequestAborted == cancellation.Source.Token)
            return http.RequestAborted;
        var linked = CancellationTokenSource.CreateLinkedTokenSource(http.RequestAborted);
        watch.Link = watch.Handle.LostToken.Register(linked.Cancel);
        http.Response.RegisterForDispose(linked);
        http.Response.RegisterForDispose(watch.Link); // disposed first
        return http.RequestAborted = linked.Token;
    }

    private void RefuseWebSocket(LockRequest request)
    {
        lock (StateLock)
        {
            if (!HasEnded && IsWebSocket)
                http.Features.Set<IHttpWebSocketFeature>(new RefusedWebSocket(request));
        }
    }

    /// <summary>A lock whose loss fails the request.</summary>
    private sealed class LossWatch(KeptLock held, LockScope? endpointScope)
    {
        public KeptLock Lock => held;
        public LockScope? EndpointScope => endpointScope; // null for a lock of IScopedLocks
        public string[] Names => held.Request.NameArray;
        public ILockHandle Handle => held.Handle;
        public bool IsLost => Handle.LostToken.IsCancellationRequested;
        public bool IsReported { get; set; }
        public bool SurroundsEndpoint { get; set; }
        public CancellationTokenRegistration Link { get; set; } // see LinkRequestAborted
    }

    private sealed class RefusedWebSocket(LockRequest request) : IHttpWebSocketFeature
    {
        public bool IsWebSocketRequest => true;

        public Task<WebSocket> AcceptAsync(WebSocketAcceptContext context) => throw new InvalidOperationException(
            $"Lock '{request}' lasts for the whole request, so it would last as long as the WebSocket. Set"
            + " Scope = LockScope.Action, and accept the WebSocket in the endpoint's result. For IScopedLocks, create"
            + " a scope for each message, and call BindToScope on it.");
    }
}
