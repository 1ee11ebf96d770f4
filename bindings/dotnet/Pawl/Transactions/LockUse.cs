namespace Pawl.Transactions;

/// <summary>What code has done with a database.</summary>
[Flags]
internal enum Access
{
    None = 0,

    /// <summary>A query, or a statement of an unknown kind.</summary>
    Read = 1,
    Write = 2,

    /// <summary>A change that EF Core has tracked, and saves later.</summary>
    Change = 4,
}

/// <summary>What one method, and the code that it calls or starts, has done under a handle. Thread-safe.</summary>
internal sealed class LockUse
{
    private readonly LockUse? callee;
    private readonly LockUse first;
    private volatile LockHandle? handle;

    // Guarded by lock (this).
    private Entry[] entries = [];
    private Access accesses;

    /// <summary>Creates the use of the acquiring method. The handle may still be waiting for its grant.</summary>
    public LockUse(LockHandle handle) => (this.handle, first) = (handle, this);

    /// <summary>Creates the use of a method to which the callee may have returned the handle.</summary>
    public LockUse(LockUse callee) => (this.callee, first, Depth) = (callee, callee.first, callee.Depth + 1);

    /// <summary>Null once the handle is disposed, so that a task which has inherited this object does not keep the handle alive.</summary>
    public LockHandle? Handle => first.handle;

    public int Depth { get; }
    public bool HasEnded => Handle is null;

    /// <summary>True once a statement has run with this lock as the innermost one.</summary>
    public bool HasOwnStatement { get; private set; }

    public bool IsOfSameHandleAs(LockUse other) => first == other.first;

    public void End() => handle = null;

    /// <param name="transaction">Null outside a transaction.</param>
    /// <param name="access">None for the begin of the transaction.</param>
    /// <param name="innermost">The caller's innermost lock, if that is another one.</param>
    public void Record(TransactionLocks? transaction, Access access, LockUse? innermost)
    {
        lock (this)
        {
            accesses |= access;
            HasOwnStatement |= innermost is null && access != Access.None;
            // A query before the begin can decide a write that is saved after the block.
            if (transaction is null || (access == Access.None && !accesses.HasFlag(Access.Read) && !transaction.HidesStatements))
                return;
            Entry added = new(transaction, HasStatement: access != Access.None, innermost);
            if (!Array.Exists(entries, old => old.Transaction == transaction && old.HasStatement && (old.Innermost is null || innermost is not null)))
                entries = [.. Array.FindAll(entries, old => !old.Transaction.HasEnded && old.Transaction != transaction), added];
        }
    }

    /// <summary>Returns what this method and those that have returned the handle to it have recorded.</summary>
    public (Entry[] Entries, Access Accesses) Collect()
    {
        var inner = callee?.Collect() ?? ([], Access.None);
        lock (this)
            return ([.. inner.Entries, .. entries], inner.Accesses | accesses);
    }

    public readonly record struct Entry(TransactionLocks Transaction, bool HasStatement, LockUse? Innermost);
}
