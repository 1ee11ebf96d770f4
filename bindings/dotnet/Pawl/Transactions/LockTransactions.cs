using System.Runtime.CompilerServices;
using System.Transactions;

namespace Pawl.Transactions;

/// <summary>Decides which kept locks an acquire may enter, and which transactions keep the lock when its handle is disposed.</summary>
internal sealed class LockTransactions(LockHandle handle) : ILockTransactions
{
    private const string DeadlockAdvice = "That transaction may be waiting for a database row or another lock that the caller"
        + " holds. To avoid this deadlock, acquire the lock before the transaction begins, or set OutlastTransaction = false if"
        + " the lock does not protect the transaction's data";

    private static readonly ConditionalWeakTable<ReentryFrame, Loan> Loans = [];
    private static int enteredCount;

    // What the acquiring method has done under the lock. Null if no transaction may keep it.
    private readonly LockUse? use = handle.Request.ProtectsTransaction ? new(handle) : null;

    // The ambient transactions in which the lock was acquired or used. Guarded by lock (this).
    private TransactionLocks[] ambient = [];

    // Until the grant: the caller's ambient transaction, a borrower's transaction that the caller shares, and the wait to enter.
    private TransactionLocks? callers, shared;
    private LockWait? wait;

    /// <summary>Whether any handle has <see cref="Entered"/> a kept lock.</summary>
    public static bool HasAnyEntered => enteredCount > 0;

    public LockHandle Handle => handle;
    public bool NeedsHolder => use is not null && EfListener.IsEfInUse;

    /// <summary>
    /// The transactions whose kept lock this handle has entered, and that have run a statement under its name. The list is
    /// cleared by a statement in one of them, which proves that the holder sees their uncommitted data.
    /// </summary>
    public EfTransaction[] Entered
    {
        get;
        set => Interlocked.Add(ref enteredCount, value.Length - Interlocked.Exchange(ref field, value).Length);
    } = [];

    /// <summary>See <see cref="KeptLockEntry.EntersThroughScope"/>.</summary>
    public bool HasEnteredThroughScope { get; private set; }

    public static LockTransactions Of(LockHandle handle) => (LockTransactions)handle.Transactions;

    public void AddToCaller() => CallerLocks.Add(use);

    public void Join(Transaction? transaction) => Join(AmbientTransaction.Of(transaction));

    // ---- Acquire ----

    public void OnAcquiring()
    {
        AddToCaller();
        callers = AmbientTransaction.OfCaller();
    }

    public void OnLent(ReentryFrame frame) => Loans.GetOrAdd(frame, _ => new()).Lenders = ScopeTransactions.Only;

    public Func<LockWait, Task<bool>>? FindBorrowersCommit(ReentryFrame frame)
    {
        if (!Loans.TryGetValue(frame, out var loan) || loan.Borrowers is not { HasEnded: false } uncommitted || uncommitted == (shared ?? callers))
            return null;
        return async commit =>
        {
            var isShared = (uncommitted == loan.Lenders && uncommitted == ScopeTransactions.Only)
                || await KeptLockEntry.WaitAsync(uncommitted, commit).ConfigureAwait(false);
            if (isShared)
                RecordEntry(shared = uncommitted);
            return isShared || await commit.UntilAsync(uncommitted.Ended).ConfigureAwait(false);
        };
    }

    public async ValueTask<(TransactionPointer?[] Entered, TimeSpan? Timeout)> EnterKeptLocksAsync(
        LockHandle[] outer, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken)
    {
        // Only the store decides about an owner that the application has chosen, and each permit is a new one.
        if (handle.Request is not { Owner: null, Limit: null })
            return ([], timeout);
        if (wait is null && EfListener.IsEfInUse)
        {
            wait = new(handle.Provider, handle.Request, timeout ?? handle.Provider.WaitTimeout, blocking, cancellationToken);
            ScopeTransactions.SetWaiting(handle, true);
        }
        TransactionLocks[] entered = callers is null ? [] : [callers];
        var names = outer is [] ? handle.Request.NameArray : handle.Request.NameArray.Except(outer.SelectMany(held => held.Request.NameArray));
        foreach (var keeping in wait is null ? [] : TransactionLocks.FindKeeping(handle.Provider, names))
        {
            if (keeping == callers || !await KeptLockEntry.WaitAsync(keeping, wait!).ConfigureAwait(false))
                continue;
            entered = [.. entered, keeping];
            RecordEntry(keeping);
        }
        TransactionPointer?[] pointers = [];
        foreach (var transaction in entered)
        {
            // libpawl may not know of this loss yet, as after a force-release through this provider.
            if (transaction.FindLost(handle) is { } lost)
                throw lost.CreateLostException(null);
            pointers = [.. pointers, transaction.PointerFor(handle.Provider)];
        }
        return (pointers, wait?.Remaining ?? timeout);
    }

    public string? ExplainBusy() => TransactionLocks.FindKeeping(handle.Provider, handle.Request.NameArray) switch
    {
        [] => null,
        [EfTransaction, ..] => "an EF Core transaction of this process keeps it until the commit or rollback. If"
            + " this call belongs to that transaction, run the code that begins it with 'locks.RunInScopeAsync(async () => { ... })',"
            + " and await the call there. Around Parallel or a thread, hold the lock, and add 'using (handle.Lend()) { ... }'. "
            + DeadlockAdvice,
        _ => "a TransactionScope of this process keeps it until its transaction ends. Code in"
            + $" another transaction, or in a scope with RequiresNew or Suppress, must wait for that. {DeadlockAdvice}",
    };

    public void OnGranted()
    {
        Join(callers);
        EndAcquire();
    }

    private void EndAcquire()
    {
        if (wait is not null)
            ScopeTransactions.SetWaiting(handle, false);
        (callers, shared, wait) = (null, null, null);
    }

    private void RecordEntry(TransactionLocks transaction)
    {
        if (transaction is EfTransaction ef && !Entered.Contains(ef) && ef.HasStatementUnder(handle))
            (Entered, HasEnteredThroughScope) = ([.. Entered, ef], KeptLockEntry.EntersThroughScope(ef));
    }

    private void Join(TransactionLocks? transaction)
    {
        if (transaction is null || use is null)
            return;
        lock (this)
        {
            if (!ambient.Contains(transaction))
                ambient = [.. Array.FindAll(ambient, other => !other.HasEnded), transaction];
        }
        transaction.Watch(handle);
    }

    // ---- Disposal ----

    public void OnDisposing()
    {
        if (use is not null)
            Join(AmbientTransaction.OfCaller()); // it may have begun after the acquire
        foreach (var transaction in ambient)
            KeepFor(transaction, hasStatement: false);
        // A transaction that is still open at the end of a request belongs to a background task.
        if (NeedsHolder && (handle.LockSet is null || handle.LockSet != handle.LockSet.Request))
            KeepForEfTransactions();
        OnEnded();
    }

    public void OnEnded()
    {
        EndAcquire();
        use?.End();
        if (Entered is not [])
            Entered = [];
    }

    private void KeepForEfTransactions()
    {
        var disposers = CallerLocks.Find(use!);
        var (entries, accesses) = (disposers ?? use!).Collect();
        var (open, scope) = ScopeTransactions.FindOpen();
        var used = entries.Where(entry => !IsOfOtherJob(entry, disposers) && entry.Transaction.IsOpen).ToList();
        // A query beside the caller's transaction can decide a write that is saved later, unless the block has saved its own.
        var needsCallers = handle.LockSet is null && (disposers is null || (accesses != Access.None && !accesses.HasFlag(Access.Write)));
        if (open is [var only] && (needsCallers || only.HidesStatements))
            used.Add(new(only, HasStatement: false, Innermost: null));
        else if (used is [] && ambient is [] && IsUncovered(needsCallers, accesses, open))
            handle.Provider.WarnOnce(Log.TransactionUnknown, handle.Request);
        foreach (var each in used.GroupBy(entry => entry.Transaction))
        {
            if (!KeepFor(each.Key, each.Any(entry => entry.HasStatement)))
                continue;
            KeptLockEntry.AddHolder(handle, each.Key, scope);
            if (open is [var own] && own == each.Key)
                ScopeTransactions.WakeWaiters(scope!, handle);
        }
    }

    /// <summary>Returns whether a transaction that pawl cannot find may have to keep the lock.</summary>
    private static bool IsUncovered(bool needsCallers, Access accesses, TransactionLocks[] open) => open is [] && WorkScope.Current?.Request is null
        ? needsCallers ? EfTransaction.IsAnyOpen : accesses == Access.None && EfTransaction.IsAnyHiding
        : open.Any(transaction => needsCallers || (accesses == Access.None && transaction.HidesStatements));

    /// <summary>
    /// In <c>foreach (var id in ids) _ = RunJobAsync(await locks.AcquireAsync(id));</c> each job also inherits the locks of the
    /// earlier jobs. Its statements run under its own lock, so its transaction must not keep theirs.
    /// </summary>
    private bool IsOfOtherJob(LockUse.Entry entry, LockUse? disposers) => disposers == use && use!.HasOwnStatement && !handle.Request.Reentrant
        && entry.Innermost is { Handle: { Request.Reentrant: false, LockSet: null } } later && CallerLocks.Find(later) != later;

    private bool KeepFor(TransactionLocks transaction, bool hasStatement)
    {
        if (!transaction.Keep(handle, hasStatement))
            return false;
        for (var lender = handle.Frame?.Parent; lender is not null; lender = lender.Parent)
        {
            if (lender.IsLent)
                Loans.GetOrAdd(lender, _ => new()).Borrowers = transaction;
        }
        return true;
    }

    /// <summary>The transactions of a frame that was lent with <c>handle.Lend()</c>.</summary>
    private sealed class Loan
    {
        /// <summary>That of the last task that has borrowed the frame. Other borrowers wait until it has ended.</summary>
        public TransactionLocks? Borrowers { get; set; }

        /// <summary>That of the last caller of <c>Lend</c>. The borrowers that share it need not wait for its end.</summary>
        public TransactionLocks? Lenders { get; set; }
    }
}
