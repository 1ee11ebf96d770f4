namespace Pawl.Transactions;

/// <summary>The transactions that are open in one <see cref="WorkScope"/>, and the acquires that wait there. Thread-safe.</summary>
internal sealed class ScopeTransactions(WorkScope owner) : IDisposable
{
    // The following fields are changed only under lock (owner).
    private volatile TransactionLocks[] transactions = [];
    private HashSet<LockHandle>? waiting;

    /// <summary>The caller's transaction, unless its scope has none or several.</summary>
    public static TransactionLocks? Only => FindOpen().Open is [var only] ? only : null;

    /// <summary>Returns the open transactions of the caller's innermost scope that has any, and that scope.</summary>
    public static (TransactionLocks[] Open, WorkScope? Scope) FindOpen()
    {
        for (var scope = WorkScope.Current; scope is not null; scope = scope.Outer)
        {
            if (scope.Transactions is ScopeTransactions own && Array.FindAll(own.transactions, each => each.IsOpen) is [_, ..] open)
                return (open, scope);
        }
        return ([], null);
    }

    /// <summary>Records that the caller begins or uses the transaction.</summary>
    public static void Add(TransactionLocks transaction)
    {
        if (WorkScope.Current is not { } scope)
            return;
        lock (scope)
        {
            var own = Of(scope);
            if (own.transactions.Contains(transaction))
                return;
            own.transactions = [.. Array.FindAll(own.transactions, each => !each.HasEnded), transaction];
        }
        // A transaction that spans requests is that of a test. If the test has begun it through ADO.NET, only its second
        // request shows that. In the first, it could also be the transaction of a background task.
        if (transaction.Origin?.Request is { HasEnded: true } earlier && scope.Request is { } request && request != earlier)
            transaction.ReleaseEarly();
    }

    /// <summary>Lets <see cref="WakeWaiters"/> interrupt an acquire, or ends that.</summary>
    public static void SetWaiting(LockHandle handle, bool isWaiting)
    {
        for (var scope = handle.Scope; scope is not null; scope = scope.Outer)
        {
            lock (scope)
            {
                var waiting = Of(scope).waiting ??= [];
                _ = isWaiting ? waiting.Add(handle) : waiting.Remove(handle);
            }
        }
    }

    /// <summary>Interrupts the acquires that wait in the store for a name that the scope's transaction has begun to keep.</summary>
    public static void WakeWaiters(WorkScope scope, LockHandle kept)
    {
        LockHandle[] found;
        lock (scope)
            found = Of(scope).waiting is { Count: > 0 } waiting ? [.. waiting.Where(kept.SharesNameWith)] : [];
        Array.ForEach(found, handle => handle.Interrupt());
    }

    /// <summary>At a request's end, releases the locks of each transaction that began outside it, as in a test that rolls back.</summary>
    public void Dispose()
    {
        foreach (var transaction in owner.Request == owner ? transactions : [])
        {
            if (transaction.IsOpen && transaction.Origin?.Request != owner)
                transaction.ReleaseEarly();
        }
    }

    private static ScopeTransactions Of(WorkScope scope) => (ScopeTransactions)(scope.Transactions ??= new ScopeTransactions(scope));
}
