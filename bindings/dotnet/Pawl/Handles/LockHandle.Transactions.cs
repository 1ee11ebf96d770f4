namespace Pawl;

// Decides which transactions keep a lock when its handle is disposed.
internal sealed partial class LockHandle
{
    private static int enteredCount;

    // The ambient transactions in which the lock was acquired or used. Guarded by lock (pointer).
    private TransactionLocks[] ambient = [];

    // One until the handle is disposed, and one for each transaction that keeps the lock. The last one frees the handle.
    private int references = 1;

    /// <summary>Whether any handle has <see cref="Entered"/> a kept lock.</summary>
    public static bool HasAnyEntered => enteredCount > 0;

    public IEnumerable<(LockProvider, string)> Keys => request.NameArray.Select(name => (provider, name));

    /// <summary>What the acquiring method has done under the lock. Null if no transaction may keep it.</summary>
    public LockUse? Use => request.ProtectsTransaction ? field ??= new(this) : null;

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

    /// <summary>True if the handle is disposed, and only a transaction holds the lock.</summary>
    private bool IsKeptForTransaction { get; set; }

    /// <summary>Makes an ambient transaction keep the lock, wherever the handle is disposed, and lets a loss stop its commit.</summary>
    public void Join(TransactionLocks? transaction)
    {
        if (transaction is null || !request.ProtectsTransaction)
            return;
        lock (pointer)
        {
            if (!ambient.Contains(transaction))
                ambient = [.. Array.FindAll(ambient, other => !other.HasEnded), transaction];
        }
        transaction.Watch(this);
    }

    /// <summary>Records that the acquire enters a lock that the transaction keeps.</summary>
    public void MarkEntered(TransactionLocks transaction)
    {
        if (transaction is EfTransaction ef && !Entered.Contains(ef) && ef.HasStatementUnder(this))
            (Entered, HasEnteredThroughScope) = ([.. Entered, ef], KeptLockEntry.EntersThroughScope(ef));
    }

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

    /// <summary>Call it on the stack of the disposal, whose flow shows what has run under the lock.</summary>
    private void KeepForTransactions()
    {
        Join(AmbientTransaction.OfCaller()); // it may have begun after the acquire
        foreach (var transaction in ambient)
            KeepFor(transaction, hasStatement: false);
        // A transaction that is still open at the end of a request belongs to a background task.
        if (!EfListener.IsEfInUse || (LockSet is not null && LockSet == LockSet.Request))
            return;
        var use = CallerLocks.Find(Use!);
        var (entries, accesses) = (use ?? Use!).Collect();
        var (open, scope) = WorkScope.FindTransactions();
        var used = entries.Where(entry => !IsOfOtherJob(entry, use) && entry.Transaction.IsOpen).ToList();
        // A query beside the caller's transaction can decide a write that is saved later, unless the block has saved its own.
        var needsCallers = LockSet is null && (use is null || (accesses != Access.None && !accesses.HasFlag(Access.Write)));
        if (open is [var only] && (needsCallers || only.HidesStatements))
            used.Add(new(only, HasStatement: false, Innermost: null));
        else if (used is [] && ambient is [] && IsUncovered(needsCallers, accesses, open))
            provider.ReportUnknownTransaction(request);
        foreach (var each in used.GroupBy(entry => entry.Transaction))
        {
            if (!KeepFor(each.Key, each.Any(entry => entry.HasStatement)))
                continue;
            KeptLockEntry.AddHolder(this, each.Key, scope);
            if (open is [var own] && own == each.Key)
                scope!.WakeWaiters(this);
        }
    }

    /// <summary>Returns whether a transaction that pawl cannot find may have to keep the lock.</summary>
    private static bool IsUncovered(bool needsCallers, Access accesses, TransactionLocks[] open) => open is [] && WorkScope.Current?.Request is null
        ? needsCallers ? EfTransaction.IsAnyOpen : accesses == Access.None && EfTransaction.IsAnyHiding
        : open.Any(transaction => needsCallers || (accesses == Access.None && transaction.HidesStatements));

    /// <summary>
    /// A loop that passes each handle to a job also passes it to all later jobs. Their statements run under a lock of their
    /// own, which the job of this handle has not inherited.
    /// </summary>
    private bool IsOfOtherJob(LockUse.Entry entry, LockUse? use) => use == Use && use!.HasOwnStatement && !request.Reentrant
        && entry.Innermost is { Handle: { Request.Reentrant: false, LockSet: null } } later && CallerLocks.Find(later) != later;

    private bool KeepFor(TransactionLocks transaction, bool hasStatement)
    {
        if (!transaction.Keep(this, hasStatement))
            return false;
        for (var lender = Frame?.Parent; lender is not null; lender = lender.Parent)
        {
            if (lender.IsLent)
                lender.BorrowersTransaction = transaction;
        }
        return true;
    }
}
