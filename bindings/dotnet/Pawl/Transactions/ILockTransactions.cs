using System.Transactions;

namespace Pawl.Transactions;

/// <summary>The database transactions that may keep one lock. Code outside this folder names no other of its types.</summary>
internal interface ILockTransactions
{
    /// <summary>True if a transaction may keep the lock, and must then know which method holds it.</summary>
    bool NeedsHolder { get; }

    /// <summary>Begins to follow <c>TransactionScope</c> and EF Core, for the life of the process. Later calls do nothing.</summary>
    static void Subscribe()
    {
        AmbientTransaction.Subscribe();
        EfListener.Subscribe();
    }

    static ILockTransactions For(LockHandle handle) => new LockTransactions(handle);

    /// <summary>Makes the calling method, and the code that it calls or starts, run under the lock.</summary>
    void AddToCaller();

    /// <summary>Makes an ambient transaction keep the lock, wherever the handle is disposed, and lets a loss stop its commit.</summary>
    void Join(Transaction? transaction);

    /// <summary>If the frame's last borrower has not committed, returns a wait for that commit, which gives false at its timeout.</summary>
    Func<LockWait, Task<bool>>? FindBorrowersCommit(ReentryFrame frame);

    /// <summary>
    /// Returns the transactions whose kept locks the acquire may enter, and what is left of the timeout. The acquire re-enters
    /// the names of <paramref name="outer"/>, so it needs no transaction for those.
    /// </summary>
    ValueTask<(TransactionPointer?[] Entered, TimeSpan? Timeout)> EnterKeptLocksAsync(
        LockHandle[] outer, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken);

    /// <summary>Returns advice for the caller if a transaction of this process keeps the busy lock.</summary>
    string? ExplainBusy();

    /// <summary>Call it before the acquire, and not from an async method, because it changes an <c>AsyncLocal</c> of the caller.</summary>
    void OnAcquiring();

    void OnGranted();

    void OnLent(ReentryFrame frame);

    /// <summary>Decides which transactions keep the lock. Call it on the stack of the disposal, and not from an async method.</summary>
    void OnDisposing();

    /// <summary>Called when the lock is released, or its acquire has failed.</summary>
    void OnEnded();
}
