namespace Pawl;

/// <summary>
/// An HTTP request, a scheduled run, a leader's term or a declared scope, with the transactions that are open in it.
/// Thread-safe.
/// </summary>
internal sealed class WorkScope
{
    private static readonly AsyncLocal<WorkScope?> Ambient = new(change => AsyncFlow.OnScopeChanged(change.CurrentValue));

    private readonly WorkScope? outer;

    // The following fields are guarded by lock (this).
    private List<TransactionLocks>? open;
    private HashSet<LockHandle>? waiting;
    private int nextCleanup = 2;

    private volatile bool hasEnded;

    private WorkScope(WorkScope? outer, bool isRequest)
    {
        while (outer is { hasEnded: true })
            outer = outer.outer;
        (this.outer, Request) = (outer, isRequest ? this : outer?.Request);
    }

    /// <summary>The caller's innermost scope. For a background task, it may have ended.</summary>
    /// <remarks>A request's scope is found through its lock set, because a second <c>AsyncLocal</c> would slow every request.</remarks>
    public static WorkScope? Current => Ambient.Value ?? LockSet.Current?.Work;

    /// <summary>The thread that starts the work, and then the work's task. Null if the scope was declared without its work.</summary>
    public object? Holder { get; set; }

    /// <summary>The caller's transaction, unless its scope has none or several.</summary>
    public static TransactionLocks? OnlyTransaction => FindTransactions().Open is [var only] ? only : null;

    public WorkScope? Request { get; }

    /// <summary>Begins a scope in the calling method, and in all code that it calls or starts.</summary>
    public static WorkScope Begin() => Ambient.Value = new(Current, isRequest: false);

    public static WorkScope CreateForRequest() => new(outer: null, isRequest: true);

    /// <summary>Call it before the set becomes the current one. Any set but that of a request leaves the caller in its scope.</summary>
    public static void OnEntering(LockSet locks) => Ambient.Value = locks.Work is null ? Current : null;

    public static async Task<T> RunAsync<T>(Func<Task<T>> work)
    {
        var scope = Begin();
        try
        {
            scope.Holder = new BlockingHolder();
            var running = work();
            scope.Holder = running;
            return await running.ConfigureAwait(false);
        }
        finally
        {
            scope.End();
        }
    }

    /// <summary>Returns the open transactions of the caller's innermost scope that has any, and that scope.</summary>
    public static (TransactionLocks[] Open, WorkScope? Scope) FindTransactions()
    {
        for (var scope = Current; scope is not null; scope = scope.outer)
        {
            if (scope.FindOpen() is [_, ..] open)
                return (open, scope);
        }
        return ([], null);
    }

    /// <summary>Records that the caller begins or uses the transaction.</summary>
    public static void AddToCurrent(TransactionLocks transaction)
    {
        if (Current is not { } scope)
            return;
        // A transaction that spans requests is that of a test. If the test has begun it through ADO.NET, only its second
        // request shows that. In the first, it could also be the transaction of a background task.
        if (scope.Add(transaction) && transaction.Origin?.Request is { hasEnded: true } earlier && scope.Request is { } request && request != earlier)
            transaction.ReleaseEarly();
    }

    public bool IsWithin(WorkScope other) => this == other || outer?.IsWithin(other) == true;

    /// <summary>Lets <see cref="WakeWaiters"/> interrupt an acquire, until the result is disposed.</summary>
    public static Waiter AddWaiter(LockHandle handle)
    {
        for (var scope = Current; scope is not null; scope = scope.outer)
        {
            lock (scope)
                (scope.waiting ??= []).Add(handle);
        }
        return new(Current, handle);
    }

    /// <summary>Interrupts the acquires that wait in the store for a name that this scope's transaction has begun to keep.</summary>
    public void WakeWaiters(LockHandle kept)
    {
        LockHandle[] found;
        lock (this)
            found = waiting is { Count: > 0 } ? [.. waiting.Where(kept.SharesNameWith)] : [];
        Array.ForEach(found, handle => handle.Interrupt());
    }

    /// <summary>At a request's end, releases the locks of each transaction that began outside it, as in a test that rolls back.</summary>
    public void End()
    {
        (hasEnded, Holder) = (true, Holder is null ? null : Task.CompletedTask);
        foreach (var transaction in Request == this ? FindOpen() : [])
        {
            if (transaction.Origin?.Request != this)
                transaction.ReleaseEarly();
        }
    }

    private bool Add(TransactionLocks transaction)
    {
        lock (this)
        {
            if ((open ??= new(capacity: 1)).Contains(transaction))
                return false;
            open.Add(transaction);
            if (open.Count >= nextCleanup)
                nextCleanup = 2 * (open.Count - open.RemoveAll(each => each.HasEnded));
            return true;
        }
    }

    private TransactionLocks[] FindOpen()
    {
        TransactionLocks[] all;
        lock (this)
            all = open is null or [{ HasEnded: true }] ? [] : [.. open];
        return Array.FindAll(all, transaction => transaction.IsOpen);
    }

    public readonly struct Waiter(WorkScope? innermost, LockHandle handle) : IDisposable
    {
        public void Dispose()
        {
            for (var scope = innermost; scope is not null; scope = scope.outer)
            {
                lock (scope)
                    scope.waiting!.Remove(handle);
            }
        }
    }
}
