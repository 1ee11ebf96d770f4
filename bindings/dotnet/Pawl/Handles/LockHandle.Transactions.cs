using System.Diagnostics;

namespace Pawl;

// Lets a lock outlast its handle until the transactions that it protects have ended. See TransactionLocks.
internal sealed partial class LockHandle
{
    // The open transactions in which the lock was acquired, re-entered or disposed. Guarded by lock (pointer).
    private TransactionLocks[] transactions = [];

    // One until the handle is disposed, and one for each transaction that keeps the lock. The last one releases it.
    private int references = 1;

    // The holder that this handle has re-entered from a nested call, if any.
    private LockHandle? outer;
    private long grantTimestamp;

    /// <summary>True if the acquire has started with an existing owner.</summary>
    public bool HasGivenOwner { get; private set; }

    public bool IsDisposed => disposed;

    /// <summary>The task that the caller of the acquire awaits. Null until the acquire has returned it.</summary>
    public Task<ILockHandle?>? Acquiring { get; set; }

    /// <summary>Null unless a transaction of EF Core may keep the lock.</summary>
    public HandleTrail? Trail { get; set; }

    /// <summary>Null unless the application uses EF Core.</summary>
    public AcquireCaller? Caller { get; set; }

    /// <summary>True once EF Core, or one of its transactions, has run a statement under the lock. That shows what the lock protects.</summary>
    public bool HasStatement { get; set; }

    /// <summary>The continuation with which a method has awaited the acquire, if any.</summary>
    public Action? Awaiter { get; set; }

    /// <summary>
    /// The transactions of EF Core whose kept lock this handle has entered, and in which it has not run a statement yet.
    /// Only such a statement proves that the holder sees their uncommitted data.
    /// </summary>
    public TransactionLocks[] Entered { get; set; } = [];

    /// <summary>What is left of the minimum hold time. Zero or negative if nothing is.</summary>
    public TimeSpan MinHoldLeft => request.MinHold is { } minHold ? minHold - Stopwatch.GetElapsedTime(grantTimestamp) : TimeSpan.Zero;

    /// <summary>True if the handle is disposed, and only a transaction holds the lock.</summary>
    private bool IsKeptForTransaction { get; set; }

    private TransactionFlow[] Flows => [.. transactions.Select(transaction => transaction.Flow).OfType<TransactionFlow>()];

    /// <summary>Drops a transaction's reference to each lock, and waits for the releases.</summary>
    /// <remarks>All releases start at once, so that a store that does not reply costs one timeout.</remarks>
    public static void ReleaseKept(LockHandle[] handles)
    {
        foreach (var (handle, call) in handles.Where(each => each.DropReference()).Select(each => (each, each.BeginRelease(blocking: true))).ToArray())
            handle.EndRelease(call.Result);
    }

    /// <summary>Makes this lock, and the outer holders that it has re-entered, part of a transaction.</summary>
    public void Join(TransactionLocks transaction)
    {
        for (var handle = this; handle is not null; handle = handle.outer)
        {
            transaction.Add(handle);
            if (handle.Request.ProtectsTransaction && handle.Frame?.Parent is { IsLent: true } lender)
                lender.BorrowersTransaction = transaction;
        }
    }

    /// <summary>Makes the handle notify the transaction when it is disposed. Returns false if it is disposed already.</summary>
    public bool TryAttach(TransactionLocks transaction)
    {
        lock (pointer)
        {
            if (!disposed && !transactions.Contains(transaction))
                transactions = [.. transactions, transaction];
            return !disposed;
        }
    }

    public void Detach(TransactionLocks transaction)
    {
        lock (pointer)
            transactions = Array.FindAll(transactions, other => other != transaction);
    }

    public void KeepForTransaction()
    {
        Interlocked.Increment(ref references);
        IsKeptForTransaction = true;
        _ = Native.pawl_lock_keep(pointer); // the maximum hold time now applies only if another owner requests the lock
    }

    /// <summary>Returns the task of the async method that holds the lock, unless it is unknown or has ended.</summary>
    public Task? FindHolderTask() => AwaitChain.EnumerateCallers(Frame?.Holder ?? Awaiter).FirstOrDefault(task => !task.IsCompleted);

    public bool SharesNameWith(LockHandle other) =>
        provider == other.Provider && request.NameArray.AsSpan().ContainsAny(other.Request.NameArray);

    /// <summary>Returns whether this handle holds the name, and would be kept by a transaction.</summary>
    public bool Protects(LockProvider store, string name) =>
        granted && request.ProtectsTransaction && provider == store && request.NameArray.Contains(name);

    /// <summary>Queries the store, and records a loss if the lock is gone. Returns false if the store has not replied.</summary>
    public bool TryConfirm()
    {
        var code = IsLost ? Native.OK : ConfirmAsync(blocking: true).Result.Code;
        if (code == Native.ENOTLOCKED)
            NotifyLoss(LockLossReason.Taken);
        return code is Native.OK or Native.ENOTLOCKED;
    }

    /// <summary>Returns the reason why a commit must not rely on this lock, or null if there is none.</summary>
    public Exception? FindFailure()
    {
        if (!granted)
            return null;
        var (code, lost) = CheckLock();
        return lost is not null ? CreateLostException(null)
            : code is Native.OK or Native.ENOTHELD ? null : Result.Of(code).ToException(request.ToString());
    }

    /// <summary>
    /// Tells each transaction of EF Core which code disposes the handle, so that this code can acquire the lock again.
    /// This is not an async method, because it may have to set an <c>AsyncLocal</c> of its caller.
    /// </summary>
    private Task RecordFlowsAsync(bool blocking)
    {
        EfTransaction.OnDisposing(this);
        var isUnassigned = request.ProtectsTransaction && !disposed && !HasStatement && EfTransaction.MayIncludeCaller;
        if (isUnassigned && blocking)
            EfTransaction.JoinBegunOnStack(this);
        if (!isUnassigned && !Array.Exists(transactions, transaction => transaction.Flow is not null))
            return Task.CompletedTask;
        Array.ForEach(Flows, flow => flow.RecordStep());
        var holder = FindHolderTask();
        if (holder is not null || !blocking)
            return RecordChainAsync(holder, blocking, isUnassigned);
        Array.ForEach(Flows, flow => flow.MarkCaller());
        // The mark ends with the delegate of a Task.Run, so also record who awaits that task. An async delegate does not
        // count, because it can start several transactions side by side.
        return RuntimeInternals.RunningTask is { Status: TaskStatus.Running } task && !ReturnsTask(task.GetType())
            ? RecordChainAsync(task, blocking, isUnassigned) : Task.CompletedTask;

        static bool ReturnsTask(Type type) => type.GenericTypeArguments is [.., var result] && result.IsAssignableTo(typeof(Task));
    }

    private async Task RecordChainAsync(Task? holder, bool blocking, bool isUnassigned)
    {
        // If the holder ended before its callers have reached their awaits, they would go on without a trace, and wait for
        // themselves at their next acquire.
        var chain = await ChainWait.FindCallersAsync(holder, blocking, needsVariables: isUnassigned).ConfigureAwait(false);
        if (isUnassigned)
            EfTransaction.JoinAwaiting(this, chain);
        foreach (var flow in Flows)
        {
            flow.RecordStep();
            flow.RecordChain(chain);
        }
    }

    private bool DropReference() => Interlocked.Decrement(ref references) == 0;
}
