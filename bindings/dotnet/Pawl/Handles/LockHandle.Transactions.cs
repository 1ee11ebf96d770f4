using System.Diagnostics;

namespace Pawl;

// Lets a lock outlast its handle until the ambient transactions that it protects have ended. See TransactionLocks.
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

    /// <summary>What is left of the minimum hold time. Zero or negative if nothing is.</summary>
    public TimeSpan MinHoldLeft => request.MinHold is { } minHold ? minHold - Stopwatch.GetElapsedTime(grantTimestamp) : TimeSpan.Zero;

    /// <summary>True if the handle is disposed, and only a transaction holds the lock.</summary>
    private bool IsKeptForTransaction { get; set; }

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
            transaction.Add(handle);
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
    }

    public bool SharesNameWith(LockHandle other) =>
        provider == other.Provider && request.NameArray.AsSpan().ContainsAny(other.Request.NameArray);

    /// <summary>Returns whether this handle holds the name, and would be kept by a transaction.</summary>
    public bool Protects(LockProvider store, string name) =>
        granted && request.ProtectsTransaction && provider == store && request.NameArray.Contains(name);

    /// <summary>Queries the store, and records a loss if the lock is gone. Returns false if the store has not replied.</summary>
    public bool TryConfirm()
    {
        var hasEnded = IsLost ? false : HasOneEndedAsync(GetGrants(), blocking: true).GetAwaiter().GetResult();
        if (hasEnded == true)
            NotifyLoss(LockLossReason.Taken);
        return hasEnded is not null;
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

    private bool DropReference() => Interlocked.Decrement(ref references) == 0;
}
