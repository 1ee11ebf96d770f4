using System.Collections.Concurrent;
using System.Diagnostics;
using System.Runtime.InteropServices;
using System.Transactions;

namespace Pawl;

/// <summary>One libpawl lock, from the request to the release.</summary>
internal sealed partial class LockHandle(LockProvider provider, LockRequest request) : ILockHandle
{
    // Pending and held locks, by the id that events carry. This also keeps the garbage collector from releasing a lock
    // whose work is still running.
    private static readonly ConcurrentDictionary<nint, LockHandle> Active = new();
    private static long lastId;

    private readonly nint id = (nint)Interlocked.Increment(ref lastId);
    private readonly LockPointer pointer = new();
    private ulong cancelId;
    private double maxHoldSeconds; // for messages, which can be written after the release
    private Telemetry.Phase holdPhase;
    private readonly TransactionInformation? transaction = FindAmbientTransaction();

    // Guarded by a lock on pointer.
    private CancellationTokenSource? lostSource;
    private LockLossReason? loss;
    private LockOwner? owner;
    private bool granted, disposed;

    public LockProvider Provider => provider;
    public LockRequest Request => request;

    /// <summary>The trace in which the acquire began, if any.</summary>
    private string? TraceId { get; } =
        Activity.Current is { IdFormat: ActivityIdFormat.W3C } activity ? activity.TraceId.ToHexString() : null;

    /// <summary>Null if nested calls do not re-enter this lock through the call chain.</summary>
    public ReentryFrame? Frame { get; private set; }

    /// <summary>True once the work that acquired the lock has returned, and only its scope keeps it.</summary>
    public bool OutlivesWork { get; set; }

    /// <summary>True once the store has replied that it has released the lock.</summary>
    public bool IsReleaseConfirmed { get; private set; }

    private string MaxHoldAdvice => OutlivesWork ? Log.LongScopeAdvice : Log.SlowWorkAdvice;

    public string Name { get; private set; } = request.NameArray[0];
    public long FencingToken { get; private set; }
    public bool IsHeld => Check() is (Native.OK, null);
    public bool IsLost => Check().Loss is not null;
    public int HoldCount => Native.pawl_lock_hold_count(pointer);
    public TimeSpan Lease => TimeSpan.FromMilliseconds(Native.pawl_lock_lease_ms(pointer));
    public LockOwner Owner => OwnerUnlessDisposed ?? throw new ObjectDisposedException(nameof(ILockHandle));

    public LockOwner? OwnerUnlessDisposed
    {
        get
        {
            lock (pointer)
                return disposed ? null : owner ??= new(Native.Text(Native.pawl_lock_owner(pointer))) { Handle = this };
        }
    }

    public TimeSpan Remaining
    {
        get
        {
            lock (pointer)
            {
                return disposed || loss is not (null or LockLossReason.MaxHold) ? TimeSpan.Zero
                    : TimeSpan.FromMilliseconds(Native.pawl_lock_remaining_ms(pointer));
            }
        }
    }

    public CancellationToken LostToken
    {
        get
        {
            lock (pointer)
                return IsLost ? new(canceled: true) : (lostSource ??= new()).Token;
        }
    }

    /// <summary>The locks that a provider's callers hold.</summary>
    public static IEnumerable<LockHandle> HeldThrough(LockProvider provider) =>
        Active.Select(entry => entry.Value)
            .Where(handle => handle.Provider == provider && handle.granted && !handle.disposed);

    /// <summary>libpawl's warning before the maximum hold time identifies its lock only by the quoted name, which has the prefix.</summary>
    public static string GetMaxHoldAdvice(NativeClient client, string line) =>
        Active.Select(entry => entry.Value).Any(handle => handle.OutlivesWork && handle.Provider.Client == client
            && handle.Request.NameArray.Any(name => line.Contains(name + '"')))
            ? Log.LongScopeAdvice
            : Log.SlowWorkAdvice;

    /// <summary>Finds the lock behind a public handle. A decorator's wrapper leads to it through its owner. Null for a mock.</summary>
    public static LockHandle? Of(ILockHandle? handle)
    {
        try
        {
            return (handle is NamedHandle named ? named.Whole : handle) as LockHandle ?? handle?.Owner?.Handle;
        }
        catch (Exception) // a strict mock throws its own type of exception for a member that was not set up
        {
            return null;
        }
    }

    public long GetFencingToken(string name) => Native.pawl_lock_name_token(pointer, name) is var token and not 0
        ? token : throw new KeyNotFoundException($"'{name}' is not a name of lock '{request}'.");

    /// <summary>Like <see cref="GetFencingToken"/>, but returns 0 instead of throwing.</summary>
    public long FindFencingToken(string name)
    {
        lock (pointer)
            return disposed ? 0 : Native.pawl_lock_name_token(pointer, name);
    }

    public void ThrowIfLost() => ThrowIfFailed(Result.Of(Check().Code));

    public async Task ExtendAsync(TimeSpan lease)
    {
        var leaseMs = Native.ToMs(DurationRange.Lease.Check(lease, nameof(lease)));
        if (Check() is (Native.ENOTHELD, _) or (_, not null))
            ThrowIfLost();
        ThrowIfFailed(await NativeCall.Start(provider.Client.Pointer, leaseMs, StartExtend).ConfigureAwait(false));
    }

    private unsafe int StartExtend(long leaseMs, nint arg) =>
        Native.pawl_lock_extend_async(pointer, leaseMs, &NativeCall.OnDone, arg);

    // ---- Acquire ----

    /// <summary>Starts the acquire. Pass its result to <see cref="Accept"/>.</summary>
    public Task<Result> Start(LockOwner? given, TimeSpan? timeout)
    {
        nint nativeOwner = 0;
        if (given is not null)
            Result.Of(Native.pawl_owner_parse(given.ToString(), out nativeOwner)).ThrowIfFailed(request.ToString());
        else if ((request.Label ?? TraceId) is { } label)
            Result.Of(Native.pawl_owner_new(label, out nativeOwner)).ThrowIfFailed(request.ToString());

        Active[id] = this;
        var call = NativeCall.Start(provider.Client.Pointer, (Handle: this, Owner: nativeOwner, Timeout: timeout),
            static (state, arg) => state.Handle.StartAcquire(state.Owner, state.Timeout, arg));
        if (nativeOwner != 0)
            Native.pawl_owner_free(nativeOwner);
        return call;
    }

    private unsafe int StartAcquire(nint nativeOwner, TimeSpan? timeout, nint arg)
    {
        var options = new Native.LockOptions
        {
            size = Native.Sizes,
            owner = nativeOwner,
            wait_ms = Native.ToMs(timeout, zero: Native.NO_WAIT),
            lease_ms = Native.ToMs(request.Lease),
            max_hold_ms = Native.ToMs(request.MaxHold),
            min_hold_ms = Native.ToMs(request.MinHold),
            flags = request.Renew ? 0 : Native.NO_RENEW,
            mode = request.Limit is not null ? Native.MODE_SEMAPHORE
                : request.Shared ? Native.MODE_SHARED : Native.MODE_EXCLUSIVE,
            limit = request.Limit ?? 0,
            on_event = &OnEvent,
            on_event_arg = id,
        };
        return Native.pawl_lock_acquire_many_async(provider.Client.Pointer, request.NameArray, request.NameArray.Length,
            options, &NativeCall.OnObject, arg, out cancelId);
    }

    /// <summary>Ends the wait, unless its result is already on the way.</summary>
    public void Cancel()
    {
        try
        {
            Native.pawl_cancel(provider.Client.Pointer, cancelId);
        }
        catch (ObjectDisposedException)
        {
            // Closing the client has ended the wait.
        }
    }

    /// <summary>Takes the result of <see cref="Start"/>. Returns false if the lock was busy.</summary>
    /// <param name="result">The result.</param>
    /// <param name="reentered">The handle that this one should have re-entered, if any.</param>
    /// <param name="cancellationToken">The token that could cancel the wait.</param>
    public bool Accept(Result result, LockHandle? reentered, CancellationToken cancellationToken)
    {
        if (result.Code == Native.OK)
        {
            Marshal.InitHandle(pointer, result.Pointer);
            FencingToken = Native.pawl_lock_token(pointer);
            maxHoldSeconds = Native.pawl_lock_max_hold_ms(pointer) / 1000.0;
            if (request.NameArray.Length > 1)
                Name = Native.Text(Native.pawl_lock_name(pointer));
            if (reentered?.FindFencingToken(Name) is { } outerToken and not 0 && outerToken != FencingToken)
                reentered.NotifyLoss(LockLossReason.Taken); // the store has made a new grant
            lock (pointer)
                granted = true;
            // Once the provider is being disposed, it may have missed this handle.
            if (!provider.IsDisposed && reentered is not { IsLost: true })
                return true;
        }
        Free();
        return result.Code switch
        {
            Native.OK when provider.IsDisposed => throw new ObjectDisposedException(nameof(LockProvider)),
            Native.OK => throw reentered!.CreateLostException(null),
            Native.EBUSY => false,
            Native.ECANCELED => throw new OperationCanceledException(cancellationToken),
            _ => throw result.ToException(request.ToString()),
        };
    }

    /// <summary>Prepares an accepted handle for its caller.</summary>
    public void BeginHold(bool reentrant, ReentryFrame? parent)
    {
        Frame = reentrant ? new(this, parent) : null;
        holdPhase = provider.Telemetry.BeginHold(request, FencingToken);
    }

    private static TransactionInformation? FindAmbientTransaction()
    {
        try
        {
            return Transaction.Current?.TransactionInformation;
        }
        catch (InvalidOperationException) // the scope is complete or disposed, so no more work can join it
        {
            return null;
        }
    }

    // ---- Loss ----

    [UnmanagedCallersOnly]
    private static void OnEvent(nint id, nint native, int kind, int code)
    {
        if (Result.LossReason(code) is not { } reason || !Active.TryGetValue(id, out var handle))
            return;
        handle.Provider.Client.Post(() =>
        {
            // Garbage collection must not release what is left: a grace period, or the other names of a multi-key lock.
            if (kind == Native.EVENT_LOST && handle.Request.NameArray.Length == 1)
                Active.TryRemove(id, out _);
            handle.NotifyLoss(reason);
        });
    }

    /// <summary>Tells the holder to stop, unless it has disposed the handle.</summary>
    public void NotifyLoss(LockLossReason reason)
    {
        lock (pointer)
        {
            if (!disposed)
                RecordLoss(reason);
        }
    }

    /// <summary>Tells the holder that the provider is closing, and lets the handle be collected.</summary>
    public void Abandon()
    {
        NotifyLoss(LockLossReason.ProviderDisposed);
        Active.TryRemove(id, out _);
    }

    /// <summary>After a process pause, a caller can see a loss here before its event arrives.</summary>
    private (int Code, LockLossReason? Loss) Check()
    {
        lock (pointer)
        {
            var code = disposed ? Native.ENOTHELD : Native.pawl_lock_check(pointer);
            RecordLoss(code == Native.ECLOSED ? LockLossReason.ProviderDisposed : Result.LossReason(code));
            return (code, loss);
        }
    }

    private void RecordLoss(LockLossReason? reason)
    {
        lock (pointer)
        {
            if (reason is null || loss is not null)
                return;
            loss = reason;
            if (lostSource is { } source)
                LossNotifier.Enqueue(() => CancelLostToken(source));
        }
        ReportLoss(reason.Value);
    }

    private void ReportLoss(LockLossReason reason) => provider.Client.Report(() =>
    {
        if (reason == LockLossReason.ProviderDisposed)
            provider.Logger.LockLeftToExpire(request.ToString());
        else if (reason == LockLossReason.MaxHold)
            provider.Logger.MaxHoldReached(request.ToString(), FencingToken, maxHoldSeconds, MaxHoldAdvice);
        else
            provider.Logger.LockLost(request.ToString(), FencingToken, reason);
        provider.Telemetry.CountLoss(request, reason);
    });

    private void CancelLostToken(CancellationTokenSource source)
    {
        try
        {
            source.Cancel();
        }
        catch (AggregateException error)
        {
            provider.Client.Report(() => provider.Logger.LostCallbackFailed(error, request.ToString()));
        }
    }

    private void ThrowIfFailed(Result result)
    {
        RecordLoss(Result.LossReason(result.Code));
        if (IsLost)
            throw CreateLostException(null);
        ObjectDisposedException.ThrowIf(result.Code is Native.ENOTHELD or Native.ECLOSED, typeof(ILockHandle));
        result.ThrowIfFailed(request.ToString());
    }

    public LockLostException CreateLostException(Exception? cause)
    {
        var reason = Check().Loss.GetValueOrDefault();
        var explanation = reason switch
        {
            LockLossReason.Taken => "it was deleted, or has another owner",
            LockLossReason.Expired => "its lease ended before it was renewed",
            LockLossReason.Unreachable => "the store was unreachable, or rejected the renewals",
            LockLossReason.MaxHold => FormattableString.Invariant(
                $"it has reached its maximum hold time of {maxHoldSeconds} s. {MaxHoldAdvice}"),
            LockLossReason.Revoked => "it was force-released",
            _ => "the provider was disposed",
        };
        return new($"Lock '{request}' was lost: {explanation}.", cause) { LockName = request.ToString(), Reason = reason };
    }

    // ---- Release ----

    public void Dispose() => ReleaseAsync(blocking: true).GetAwaiter().GetResult();

    public ValueTask DisposeAsync() => new(ReleaseAsync(blocking: false));

    private async Task ReleaseAsync(bool blocking)
    {
        lock (pointer)
        {
            if (disposed)
                return;
            Check();
            disposed = true;
            if (Frame is { HasReentry: true })
                provider.ReportOutlivingReentry(request);
            Frame?.End();
        }
        if (transaction is { Status: TransactionStatus.Active } && HoldCount == 1) // a re-entry frees nothing
            provider.ReportReleaseBeforeCommit(request);
        var call = NativeCall.Start(provider.Client.Pointer, pointer, StartRelease);
        var result = blocking ? call.Result : await call.ConfigureAwait(false);
        IsReleaseConfirmed = result.Code >= Native.OK;
        if (Result.LossReason(result.Code) is { } reason)
            RecordLoss(reason);
        else if (result.Code is < 0 and not Native.ECLOSED)
            ReportUnconfirmedRelease(result);
        Free();
        provider.Telemetry.EndHold(holdPhase, loss);
    }

    private static unsafe int StartRelease(LockPointer pointer, nint arg) =>
        Native.pawl_lock_release_async(pointer, &NativeCall.OnDone, arg);

    private void ReportUnconfirmedRelease(Result result) => provider.Client.Report(() =>
        provider.Logger.ReleaseNotConfirmed(result.ToException(request.ToString()), request.ToString()));

    private void Free()
    {
        Active.TryRemove(id, out _);
        pointer.Dispose();
    }
}
