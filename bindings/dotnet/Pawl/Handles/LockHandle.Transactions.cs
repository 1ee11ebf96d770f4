using Pawl.Transactions;

namespace Pawl.Handles;

// Lets a transaction keep the lock after its handle is disposed, and records which method and scope have the handle.
internal sealed partial class LockHandle
{
    // One until the handle is disposed, and one for each transaction that keeps the lock. The last one frees the handle.
    private int references = 1;

    public ILockTransactions Transactions => field ??= ILockTransactions.For(this);

    public IEnumerable<(LockProvider, string)> Keys => request.NameArray.Select(name => (provider, name));

    /// <summary>False if pawl itself disposes the handle, in the method that has acquired it.</summary>
    public bool MayBeReturned { get; set; } = true;

    /// <summary>The request or scope that releases the lock, if the application does not.</summary>
    public LockSet? LockSet { get; set; }

    /// <summary>The scope in which the acquire has begun.</summary>
    public WorkScope? Scope { get; } = WorkScope.Current;

    /// <summary>The task of the acquire, until its grant.</summary>
    public Task? Acquiring { get; set; }

    /// <summary>The continuation with which a method has awaited the acquire, if any.</summary>
    public Action? Awaiter { get; set; }

    /// <summary>See <see cref="HandleHolder.RecordReceiver"/>.</summary>
    public Task? Receiver { get; set; }

    /// <summary>True if the handle is disposed, and only a transaction holds the lock.</summary>
    private bool IsKeptForTransaction { get; set; }

    /// <summary>Returns false if the transaction has no need for this handle, because it keeps all of its names already.</summary>
    public bool KeepIn(TransactionPointer transaction)
    {
        var code = Native.pawl_transaction_keep(transaction, pointer, 0);
        // Disposing must not throw, and the transaction must not commit without the lock.
        if (code < 0 && code != Native.ECLOSED)
            NotifyLoss(LockLossReason.Taken);
        if (code != Native.OK)
            return false;
        Interlocked.Increment(ref references);
        return IsKeptForTransaction = true;
    }

    public void DropReference()
    {
        if (Interlocked.Decrement(ref references) > 0)
            return;
        CheckLock(); // the release of a kept lock can have found a loss
        Free();
        provider.Telemetry.EndHold(holdPhase, loss);
    }

    public bool SharesNameWith(LockHandle other) =>
        provider == other.Provider && request.NameArray.AsSpan().ContainsAny(other.Request.NameArray);

    /// <summary>Returns the reason why a commit must not rely on this lock, or null if there is none.</summary>
    public Exception? FindFailure()
    {
        if (!granted)
            return null;
        var (code, lost) = CheckLock();
        return lost is not null ? CreateLostException(null)
            : code is Native.OK or Native.ENOTHELD ? null : Result.Of(code).ToException(request.ToString());
    }
}
