using System.Diagnostics;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Logging.Abstractions;

namespace Pawl;

/// <summary>A connection to a lock store. Thread-safe: create one per store, usually with <c>AddPawl</c>.</summary>
public sealed partial class LockProvider : ILockProvider, IDisposable
{
    private const string LastFrameProperty = "Pawl.LastFrame"; // of an Activity
    internal static readonly TimeSpan DefaultWaitTimeout = TimeSpan.FromSeconds(5);

    private int disposed, reportedReentry, reportedEarlyRelease;

    /// <summary>Starts connecting in the background. The store may be down.</summary>
    /// <param name="url">
    /// A StackExchange.Redis or Npgsql connection string, or a store URL such as <c>redis://host</c> or <c>memory://</c>.
    /// </param>
    /// <param name="options">Null for the defaults. Copied.</param>
    /// <param name="logger">Receives losses and connection problems. No entry contains a secret.</param>
    /// <param name="meterFactory">Creates the meter "Pawl". Null selects one that the whole process shares.</param>
    /// <exception cref="LockUsageException">The address or the prefix is invalid.</exception>
    /// <exception cref="DllNotFoundException">There is no native library for this platform.</exception>
    public LockProvider(string url, PawlOptions? options = null, ILogger? logger = null, IMeterFactory? meterFactory = null)
    {
        ArgumentException.ThrowIfNullOrWhiteSpace(url);
        options ??= new();
        DurationRange.CheckLeaseFits(options.Lease, options.MaxHold);
        WaitTimeout = options.WaitTimeout ?? DefaultWaitTimeout;
        Logger = logger ?? NullLogger.Instance;
        Telemetry = Telemetry.For(meterFactory);
        Client = new(url, options, Logger);
        Address = Redact(url);
        SupportsMinHold = (Native.pawl_client_capabilities(Client.Pointer) & Native.CAP_MIN_HOLD) != 0;
    }

    /// <summary>Whether the store supports <see cref="LockRequest.MinHold"/>. It depends only on the address.</summary>
    public bool SupportsMinHold { get; }

    internal TimeSpan WaitTimeout { get; }
    internal ILogger Logger { get; }
    internal Telemetry Telemetry { get; }
    internal NativeClient Client { get; }
    internal bool IsDisposed => Volatile.Read(ref disposed) != 0;

    /// <inheritdoc/>
    public PendingLock<ILockHandle> AcquireAsync(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default) =>
        Begin(request, timeout, throwIfBusy: true, blocking: false, cancellationToken)!;

    /// <inheritdoc/>
    public PendingLock<ILockHandle?> TryAcquireAsync(
        LockRequest request, TimeSpan timeout = default, CancellationToken cancellationToken = default) =>
        Begin(request, timeout, throwIfBusy: false, blocking: false, cancellationToken);

    /// <inheritdoc/>
    public ILockHandle Acquire(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default) =>
        Begin(request, timeout, throwIfBusy: true, blocking: true, cancellationToken).GetAwaiter().GetResult()!;

    /// <inheritdoc/>
    public ILockHandle? TryAcquire(
        LockRequest request, TimeSpan timeout = default, CancellationToken cancellationToken = default) =>
        Begin(request, timeout, throwIfBusy: false, blocking: true, cancellationToken).GetAwaiter().GetResult();

    /// <summary>Ends all waits, and cancels the <see cref="ILockHandle.LostToken"/> of every lock that is in use.</summary>
    /// <remarks>
    /// Work may still be running under those locks, so they are logged and left to expire with their lease.
    /// </remarks>
    public void Dispose()
    {
        if (Interlocked.Exchange(ref disposed, 1) != 0)
            return;
        foreach (var handle in LockHandle.HeldThrough(this))
            handle.Abandon();
        Client.Close();
    }

    /// <summary>Logs only once, because a dispatcher loop makes this mistake for every job.</summary>
    internal void ReportOutlivingReentry(LockRequest request)
    {
        if (Interlocked.Exchange(ref reportedReentry, 1) == 0)
            Client.Report(() => Logger.ReentryOutlivesHolder(request.ToString()));
    }

    /// <summary>Logs only once, because the same code makes this mistake for every request.</summary>
    internal void ReportReleaseBeforeCommit(LockRequest request)
    {
        if (Interlocked.Exchange(ref reportedEarlyRelease, 1) == 0)
            Client.Report(() => Logger.ReleasedBeforeCommit(request.ToString()));
    }

    private PendingLock<ILockHandle?> Begin(
        LockRequest request, TimeSpan? timeout, bool throwIfBusy, bool blocking, CancellationToken cancellationToken)
    {
        ArgumentNullException.ThrowIfNull(request);
        ObjectDisposedException.ThrowIf(IsDisposed, this);
        request.Validate();
        timeout = DurationRange.Wait.Check(timeout, nameof(timeout));
        return AcquireCoreAsync(request, timeout, throwIfBusy, blocking, cancellationToken);
    }

    // If blocking, this method never yields. The dispatch thread wakes it directly, without the thread pool.
    private async Task<ILockHandle?> AcquireCoreAsync(
        LockRequest request, TimeSpan? timeout, bool throwIfBusy, bool blocking, CancellationToken cancellationToken)
    {
        var caller = Activity.Current;
        var wait = Telemetry.BeginWait(request);
        var handle = new LockHandle(this, request);
        var joinsFlow = request is { Reentrant: true, Limit: null };
        var mayReenter = joinsFlow && request.Owner is null && timeout != TimeSpan.Zero;
        timeout ??= request.DefaultTimeout; // a nested call is not a repeat, so this zero does re-enter
        var plan = new AcquirePlan(Parent: null, request.Owner, timeout);
        var granted = false;
        var result = new Result(Native.EBUSY);
        try
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (mayReenter)
                plan = await WaitToReenterAsync(request, timeout, blocking, cancellationToken).ConfigureAwait(false);
            if (!plan.TimedOut)
            {
                var call = handle.Start(plan.Owner, plan.Timeout);
                using var _ = cancellationToken.UnsafeRegister(static handle => ((LockHandle)handle!).Cancel(), handle);
                if (blocking)
                    call.Wait(CancellationToken.None);
                result = await call.ConfigureAwait(false);
                granted = handle.Accept(result, plan.Parent?.Handle, cancellationToken);
            }
        }
        catch (Exception error)
        {
            (error as PawlException)?.Provider = this;
            var canceled = error is OperationCanceledException;
            Telemetry.EndWait(wait, canceled ? "canceled" : "error", canceled ? null : error);
            throw;
        }
        finally
        {
            if (!granted)
                plan.Parent?.ReentrySemaphore.Release();
        }

        Telemetry.EndWait(wait, granted ? "acquired" : "busy");
        if (!granted && throwIfBusy)
        {
            var busy = CreateBusyException(request, plan, result.Detail, caller);
            busy.Provider = this;
            throw busy;
        }
        if (!granted)
            return null;
        handle.BeginHold(joinsFlow, plan.Parent);
        if (plan.Parent is null)
            caller?.SetCustomProperty(LastFrameProperty, handle.Frame);
        return handle;
    }

    /// <summary>How to ask the store for a lock.</summary>
    /// <param name="Parent">The turn to re-enter, whose gate is now taken.</param>
    /// <param name="Owner">Null for a new owner.</param>
    /// <param name="Timeout">The time that is left.</param>
    /// <param name="TimedOut">True if another re-entry kept the gate for the whole timeout.</param>
    private readonly record struct AcquirePlan(
        ReentryFrame? Parent, LockOwner? Owner, TimeSpan? Timeout, bool TimedOut = false);

    /// <summary>If the caller is nested in a holder of the lock, waits for its turn to re-enter.</summary>
    private async ValueTask<AcquirePlan> WaitToReenterAsync(
        LockRequest request, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken)
    {
        while (ReentryFrame.Find(this, request) is { } frame)
        {
            frame.RefuseUpgrade(request);
            if (request.NameArray.Length > 1 && frame.Handle?.OwnerUnlessDisposed is { } outerOwner
                && ReentryFrame.OfFlow().Any(other => other.Excludes(this, request, outerOwner)))
            {
                throw new LockUsageException($"Lock '{request}' would wait for itself: the caller holds its names with "
                    + "different owners. Acquire them together from the start, or give all of them the same Owner.")
                {
                    LockName = request.ToString(),
                };
            }
            var (limit, start) = (timeout ?? WaitTimeout, Stopwatch.GetTimestamp());
            var admitted = blocking
                ? frame.ReentrySemaphore.Wait(limit, cancellationToken)
                : await frame.ReentrySemaphore.WaitAsync(limit, cancellationToken).ConfigureAwait(false);
            if (!admitted)
                return new() { TimedOut = true };
            if (limit != Timeout.InfiniteTimeSpan)
                timeout = TimeSpan.FromTicks(Math.Max(0, (limit - Stopwatch.GetElapsedTime(start)).Ticks));

            var holder = frame.Handle;
            if (frame.CallerMayReenter && holder is { IsLost: false, OwnerUnlessDisposed: { } owner })
                return new(frame, owner, timeout);
            frame.ReentrySemaphore.Release();
            // A new grant would let the caller continue with what it read under the lost one.
            if (holder is { IsLost: true })
                throw holder.CreateLostException(null);
        }
        return new(Parent: null, Owner: null, timeout);
    }

    private LockBusyException CreateBusyException(
        LockRequest request, AcquirePlan plan, string detail, Activity? caller)
    {
        if (!plan.TimedOut && ReentryFrame.OfCaller().Any(frame => frame.Excludes(this, request, plan.Owner)))
            return LockBusyException.BehindCaller(request);
        // A trace id would not identify the caller: all consumers of one request's messages share it.
        var lastFrame = caller?.GetCustomProperty(LastFrameProperty) as ReentryFrame;
        if (plan.TimedOut || lastFrame?.Excludes(this, request, plan.Owner) == true)
            return LockBusyException.BehindParallelTask(request);
        var hasDetail = detail != "" && detail != Native.Text(Native.pawl_strerror(Native.EBUSY));
        return LockBusyException.For(request, hasDetail ? detail : null);
    }
}
