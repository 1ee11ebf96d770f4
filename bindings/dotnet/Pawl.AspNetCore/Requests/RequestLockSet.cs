using System.Net.WebSockets;
using System.Runtime.ExceptionServices;
using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore.Requests;

/// <summary>
/// Holds the locks of one HTTP request, and fails the request if one of them is lost. It is stored in
/// <c>HttpContext.Features</c>.
/// </summary>
/// <remarks>
/// Three layers of pawl surround the application's code. From the outside in:
/// <code>
/// middleware          releases; turns an unhandled failure into the reply       PawlStartupFilter
///   the application's middleware, exception filters, result filters and the result
///     outer filter    acquires, if the endpoint has a lock                      EndpointLock.RunAsync
///       the application's action and endpoint filters
///         inner filter    throws if a lock is lost                              BeginEndpoint, EndEndpoint
///           the endpoint
/// </code>
/// When a lock is lost, RequestAborted is canceled at once. The next of pawl's layers that the request passes, or the
/// next write to the response, then throws LockLostException. If the application handles that exception, its own
/// response is sent, but a response that had already started is aborted. A loss that is discovered only after the
/// pipeline has ended does not affect the request, because its work is already committed.
/// </remarks>
internal sealed class RequestLockSet : LockSet
{
    // The server reuses an HttpContext for later requests. Code that can run in a background task must therefore hold
    // StateLock and check HasEnded before it uses this field.
    private readonly HttpContext http;
    private readonly RequestCancellation cancellation;
    private volatile LossWatch[] watches = []; // changed under StateLock

    // How many RunAsync calls are running. While there is one, TakeLoss leaves RequestAborted canceled, so that the
    // filters under the lock cannot commit with that token.
    private int runningLockFilters;

    // inEndpoint is true from BeginEndpoint until the endpoint has ended. needsNewToken is true if a loss has been
    // reported, but the canceled RequestAborted has not been replaced yet.
    private bool inEndpoint, needsNewToken;
    private bool ignoresDisconnectToEnd;

    /// <summary>
    /// Creates the set, and makes it the current one. Call it from the outermost middleware, so that all code of the
    /// request inherits the set and can re-enter its locks.
    /// </summary>
    public RequestLockSet(HttpContext http) : base(requestLocks: null)
    {
        this.http = http;
        cancellation = new(this, http.Features.Get<IHttpRequestLifetimeFeature>() ?? new HttpRequestLifetimeFeature());
        http.Features.Set<IHttpRequestLifetimeFeature>(cancellation);
        Starting = new(this, http.Features.GetRequiredFeature<IHttpResponseFeature>());
        http.Features.Set(this);
        Enter();
    }

    public override WorkScope Work { get; } = WorkScope.CreateForRequest();

    public StartingCallbacks Starting { get; }

    public override bool HasReportedLoss => !HasUnreportedLoss;

    public bool AreHeld => watches.Length > 0;

    public bool HasUnreportedLoss => Array.Exists(watches, watch => !watch.IsReported && watch.IsLost);

    /// <summary>
    /// A lock error that occurred after the response had started. pawl's middleware then aborts the response, even if
    /// the application handled the exception, so that the client does not take it for a success.
    /// </summary>
    public PawlException? LateFailure { get; set; }

    /// <summary>
    /// The error reply for an endpoint that did not get its lock, until that reply is sent. <see cref="RefusalFilter"/>
    /// sends it even if an application filter has replaced the result.
    /// </summary>
    public LockProblem? Refusal { get; set; }

    /// <summary>The innermost [Lock] or WithLock lock whose filter is running, if any.</summary>
    public EnclosingLocks? Enclosing { get; set; }

    public override LockSet Request => this;

    // The set does not contain a lock with LockScope.Action, but a commit in the endpoint or a filter relies on it too.
    protected override IEnumerable<ScopedLock> LocksInUse => watches.Select(watch => watch.Lock);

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

    public override void CancelRequestIfLost()
    {
        lock (StateLock)
        {
            if (HasUnreportedLoss)
                CancelRequestAborted();
        }
    }

    /// <summary>Lets the request continue if its client disconnects.</summary>
    /// <remarks>
    /// A client that times out or clicks twice drops the request, and sends it again. If that canceled the work between
    /// a payment and its record, the second request would pay again. With a minimum hold time it would be rejected instead.
    /// </remarks>
    /// <param name="untilResponseStarts">True if the response can be an endless stream, which a disconnect must stop.</param>
    /// <exception cref="OperationCanceledException">The request is already canceled, so its work must not begin.</exception>
    public void IgnoreDisconnect(bool untilResponseStarts)
    {
        if (untilResponseStarts && http.Response.HasStarted)
            return;
        if (!cancellation.IgnoreDisconnect())
            throw new OperationCanceledException(cancellation.Source.Token);
        ignoresDisconnectToEnd |= !untilResponseStarts;
        if (!ignoresDisconnectToEnd)
        {
            Starting.AfterCallbacks(() =>
            {
                if (!ignoresDisconnectToEnd)
                    cancellation.ObserveDisconnect();
            });
        }
    }

    /// <summary>
    /// Returns the handle of the request's lock with the given name, or null if there is none. A null name selects the
    /// endpoint's only [Lock] or WithLock lock.
    /// </summary>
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
                ? $"The endpoint holds several locks: {string.Join(", ", several.Select(each => Printable.Escape(each.Name)))}. Call GetLock(name)."
                : $"The request holds lock '{Printable.Escape(name)}' in several stores. Call GetLock of that store's IScopedLocks."),
        };
    }

    /// <summary>
    /// Returns the matching semaphore permit that this HTTP request already holds, for example from an earlier run of
    /// the pipeline, or null. A semaphore is not reentrant, so acquiring again would take a second permit.
    /// </summary>
    public ScopedLock? FindPermit(ILockProvider provider, LockRequest request) =>
        request.Limit is not null && Find(provider, request.NameArray[0]) is { } held
        && held.Request.Limit == request.Limit && held.Request.Names.SequenceEqual(request.Names)
            ? held
            : null;

    /// <summary>
    /// Runs the application's filters and the endpoint under a lock, and throws if a lock was lost in the meantime.
    /// </summary>
    /// <param name="held">The endpoint's lock.</param>
    /// <param name="scope">With <see cref="LockScope.Action"/>, this method releases the lock afterwards.</param>
    /// <param name="enclosing">Runs the filters and the endpoint.</param>
    /// <param name="isNew">True if the lock was just acquired, so that this set takes ownership of it.</param>
    public async ValueTask<object?> RunAsync(ScopedLock held, LockScope scope, EnclosingLocks enclosing, bool isNew)
    {
        ReentryFrame? frame = null;
        if (isNew)
            held.Frame?.LockSet = this;
        try
        {
            if (isNew && scope == LockScope.Request)
            {
                // Middleware may have started a task that runs in parallel with the endpoint. Once the lock is in this
                // set, that task could re-enter it. So the endpoint takes the only re-entry slot first, and the task has
                // to wait.
                frame = held.IsReentrant ? held.Frame!.BeginFirstReentry() : null;
                await AddAsync(held);
                RefuseWebSocket(held.Request);
            }
            var watch = AddWatch(held, scope);
            watch.SurroundsEndpoint = true;
            runningLockFilters++;
            object? result = null;
            Exception? failure = null;
            try
            {
                if (held.Request is { Shared: false, Limit: null } && !HttpMethods.IsGet(http.Request.Method) && !HttpMethods.IsHead(http.Request.Method))
                    IgnoreDisconnect(untilResponseStarts: true);
                result = await enclosing.RunAsync(LinkRequestAborted(watch));
            }
            catch (Exception error)
            {
                failure = error;
            }
            (watch.SurroundsEndpoint, inEndpoint) = (false, false);
            runningLockFilters--;
            // Check for a loss again after the application's filters. That is too late for a commit in a filter, but
            // the exception can still prevent a commit in middleware.
            var loss = scope == LockScope.Action ? EndWatch(watch, failure) : TakeLoss(failure);
            if (scope == LockScope.Action)
                await held.Handle.DisposeAsync();
            if (loss is not null)
                throw loss;
            if (failure is not null)
                ExceptionDispatchInfo.Throw(failure);
            return result;
        }
        finally
        {
            frame?.End();
        }
    }

    /// <summary>Called by the innermost filter just before the endpoint runs.</summary>
    /// <exception cref="LockLostException">A lock of the request is lost, so the endpoint must not run.</exception>
    public void BeginEndpoint()
    {
        foreach (var watch in watches)
        {
            // A filter may have caught the loss and be retrying the endpoint. Throw the loss again, or the retry would
            // run without the lock.
            if (watch.SurroundsEndpoint)
                watch.IsReported = false;
        }
        if (TakeLoss(cause: null) is { } loss)
            throw loss;
        inEndpoint = true;
    }

    /// <summary>Called after the endpoint has returned or thrown, to check that its locks were not lost.</summary>
    /// <param name="error">The endpoint's own exception, if any.</param>
    /// <exception cref="LockLostException">
    /// A lock is lost. This replaces the endpoint's result or exception.
    /// </exception>
    public void EndEndpoint(Exception? error)
    {
        inEndpoint = false;
        if (TakeLoss(error) is { } loss)
            throw loss;
    }

    /// <summary>
    /// Runs the application's code, and then throws for a loss that had not been reported before, even if that code has
    /// caught the loss.
    /// </summary>
    public async Task RunAndThrowIfLostAsync(Func<Task> run)
    {
        var unreported = Array.FindAll(watches, watch => !watch.IsReported);
        await run();
        foreach (var watch in unreported)
            watch.IsReported = false;
        if (TakeLoss(cause: null) is { } loss)
            throw loss;
    }

    /// <summary>
    /// Returns the exception for a lost lock that has not been reported to the application yet. The caller must throw
    /// it in place of its own result or exception.
    /// </summary>
    /// <remarks>
    /// Returns null if there is no such loss, or if <c>cause</c> already is that exception. Unless the endpoint is
    /// still running, this call marks every loss that it finds as reported.
    /// </remarks>
    public LockLostException? TakeLoss(Exception? cause)
    {
        if (!AreHeld)
            return null;
        LockLostException? loss = null;
        lock (StateLock)
        {
            foreach (var watch in watches)
            {
                // Report a loss only once, unless the current exception is a cancellation. The loss has canceled the
                // request's token, which can make a filter's rollback throw, and that exception hides the
                // LockLostException.
                if ((watch.IsReported && cause is not OperationCanceledException) || !watch.IsLost)
                    continue;
                loss ??= cause as LockLostException ?? LockProviderExtensions.LossOf(watch.Handle, cause);
                // Inside the endpoint, leave the loss unreported. If the endpoint catches the exception, EndEndpoint
                // throws it again.
                if (!inEndpoint)
                    watch.IsReported = needsNewToken = true;
            }
            if (loss is not null)
            {
                CancelRequestAborted();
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

    /// <summary>
    /// Releases the request's locks. A loss that is found from now on is logged and counted, but does not fail the
    /// request.
    /// </summary>
    public Task ReleaseAsync()
    {
        Work.End();
        lock (StateLock)
        {
            watches = [];
            return EndAsync(blocking: false);
        }
    }

    protected override async Task<ScopedLock> AcquireFromStoreAsync(LockWait wait, LockRequest request)
    {
        if (request.MinHold > TimeSpan.Zero)
            IgnoreDisconnect(untilResponseStarts: false);
        var held = await base.AcquireFromStoreAsync(wait, request).ConfigureAwait(false);
        AddWatch(held, endpointScope: null);
        RefuseWebSocket(request);
        return held;
    }

    private LossWatch AddWatch(ScopedLock held, LockScope? endpointScope)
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

    /// <summary>
    /// Stops watching a lock that is about to be released, and returns any unreported loss as <see cref="TakeLoss"/>
    /// does. If this lock is found to be lost later, for example by its release, the response is not affected.
    /// </summary>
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

    /// <summary>
    /// Cancels <c>RequestAborted</c> now, because the <c>LostToken</c> callbacks that normally do so may not have run
    /// yet. The caller holds StateLock, so the application's callbacks are left to the thread pool.
    /// </summary>
    private void CancelRequestAborted()
    {
        var lost = LockHandle.Of(Array.Find(watches, watch => watch.IsLost)?.Handle);
        foreach (var source in watches.Select(watch => watch.LinkedSource).Prepend(cancellation.Source))
        {
            source?.CancelAsync().ContinueWith(callbacks => lost?.ReportFailedCallback(callbacks.Exception!),
                CancellationToken.None, TaskContinuationOptions.OnlyOnFaulted, TaskScheduler.Default);
        }
    }

    private void CancelAtLoss()
    {
        CancellationTokenSource? source;
        lock (StateLock)
            source = HasUnreportedLoss ? cancellation.Source : null;
        source?.Cancel();
    }

    /// <summary>
    /// Returns a <c>RequestAborted</c> token that the loss of this lock cancels. If middleware has replaced pawl's
    /// token with its own, installs a new token that is linked to both that token and the lock.
    /// </summary>
    private CancellationToken LinkRequestAborted(LossWatch watch)
    {
        if (http.RequestAborted == cancellation.Source.Token)
            return http.RequestAborted;
        var linked = CancellationTokenSource.CreateLinkedTokenSource(http.RequestAborted);
        watch.LinkedSource = linked;
        watch.Link = watch.Handle.LostToken.Register(linked.Cancel);
        http.Response.RegisterForDispose(linked);
        // Disposal runs in reverse order, so the callback is removed before the source that it cancels is disposed.
        http.Response.RegisterForDispose(watch.Link);
        return http.RequestAborted = linked.Token;
    }

    /// <summary>
    /// Makes any attempt to accept a WebSocket throw, because the request's lock would be held for as long as the
    /// socket is open.
    /// </summary>
    private void RefuseWebSocket(LockRequest request)
    {
        lock (StateLock)
        {
            if (HasEnded || !MayBeWebSocket(http.Request))
                return;
            // UseWebSockets may not have run yet: a SignalR hub calls it inside its own pipeline. In that case, guard the
            // server's feature through which it will accept the socket. Do not install RefusedWebSocket early, because
            // UseWebSockets would then skip its check of the allowed origins.
            if (IsWebSocket)
                http.Features.Set<IHttpWebSocketFeature>(new RefusedWebSocket(request));
            else if (http.Features.Get<IHttpUpgradeFeature>() is { IsUpgradableRequest: true } upgrade)
                http.Features.Set<IHttpUpgradeFeature>(new GuardedUpgrade(this, request, upgrade));
            else if (http.Features.Get<IHttpExtendedConnectFeature>() is { IsExtendedConnect: true } connect)
                http.Features.Set<IHttpExtendedConnectFeature>(new GuardedConnect(this, request, connect));
        }
    }

    // A WebSocket starts with an Upgrade header, or from HTTP/2 on with CONNECT. This test is much faster than looking
    // for the features, which most requests lack.
    private static bool MayBeWebSocket(HttpRequest request) => request.Headers.Upgrade.Count > 0 || HttpMethods.IsConnect(request.Method);

    private static InvalidOperationException CreateWebSocketException(LockRequest request) => new(
        $"Lock '{Printable.Escape(request.ToString())}' lasts for the whole request, so it would last as long as the WebSocket. Set"
        + " Scope = LockScope.Action, and accept the WebSocket in the endpoint's result. For IScopedLocks, create"
        + " a scope for each message, and call BindToScope on it.");

    /// <summary>
    /// Tracks one lock whose loss fails the request, and whether that loss has been thrown to the application.
    /// </summary>
    private sealed class LossWatch(ScopedLock held, LockScope? endpointScope)
    {
        public ScopedLock Lock => held;
        public LockScope? EndpointScope => endpointScope; // null for a lock of IScopedLocks
        public string[] Names => held.Request.NameArray;
        public ILockHandle Handle => held.Handle;
        public bool IsLost => Handle.LostToken.IsCancellationRequested;
        public bool IsReported { get; set; }

        // True while RunAsync is running the application's filters and the endpoint under this lock.
        public bool SurroundsEndpoint { get; set; }
        // The source that LinkRequestAborted created, if any, and the callback by which a loss cancels it.
        public CancellationTokenSource? LinkedSource { get; set; }
        public CancellationTokenRegistration Link { get; set; }
    }

    private sealed class RefusedWebSocket(LockRequest request) : IHttpWebSocketFeature
    {
        public bool IsWebSocketRequest => true;

        public Task<WebSocket> AcceptAsync(WebSocketAcceptContext context) => throw CreateWebSocketException(request);
    }

    /// <summary>Refuses a WebSocket over HTTP/1.1, and allows an upgrade to any other protocol.</summary>
    private sealed class GuardedUpgrade(RequestLockSet locks, LockRequest request, IHttpUpgradeFeature server) : IHttpUpgradeFeature
    {
        public bool IsUpgradableRequest => true;

        public Task<Stream> UpgradeAsync() => locks.IsWebSocket ? throw CreateWebSocketException(request) : server.UpgradeAsync();
    }

    /// <summary>Refuses a WebSocket over HTTP/2, and allows an extended CONNECT for any other protocol.</summary>
    private sealed class GuardedConnect(RequestLockSet locks, LockRequest request, IHttpExtendedConnectFeature server)
        : IHttpExtendedConnectFeature
    {
        public bool IsExtendedConnect => true;
        public string? Protocol => server.Protocol;

        public ValueTask<Stream> AcceptAsync() => locks.IsWebSocket ? throw CreateWebSocketException(request) : server.AcceptAsync();
    }
}
