namespace Pawl.Transactions;

/// <summary>
/// The locks of one transaction. libpawl keeps, lends, confirms and releases them, and a subclass reports the commit
/// and the end. Thread-safe.
/// </summary>
/// <remarks>Most transactions meet no lock, so the collections are created on demand.</remarks>
internal abstract class TransactionLocks
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(50);

    // System.Transactions holds its own lock while it calls End, so no code may call a Transaction while it holds this one.
    private static readonly Lock StateLock = new();
    private static readonly Dictionary<(LockProvider, string), (TransactionLocks Transaction, LockHandle Handle)[]> ByKeptName = [];

    private Dictionary<LockProvider, TransactionPointer>? pointers;
    private List<LockHandle>? kept;
    private HashSet<(LockProvider, string)>? namesWithStatement;
    private HashSet<LockHandle>? watched;
    private TaskCompletionSource? ended;
    private Timer? poll;
    private volatile bool hasEnded, hasReleasedEarly;

    public bool HasEnded => hasEnded;

    /// <summary>Unlike <see cref="HasEnded"/>, it also looks for an end that no event has reported.</summary>
    public virtual bool IsOpen => !hasEnded;

    /// <summary>True if the transaction can run statements that pawl does not see.</summary>
    public virtual bool HidesStatements => false;

    /// <summary>The scope in which pawl has first seen the transaction.</summary>
    public WorkScope? Origin { get; } = WorkScope.Current;

    /// <summary>See <see cref="KeptLockEntry"/>.</summary>
    public Task[] LastCallers { get; set; } = [];

    /// <summary>True unless the last holder is known not to have run in one of several parallel jobs of its scope.</summary>
    public bool MayBeOneOfSeveralJobs { get; set; } = true;

    /// <summary>The acquires that wait to enter a kept lock. A thread that is blocked in one is not waiting for another.</summary>
    public ReentryWaiters Waiters => LazyInitializer.EnsureInitialized(ref field!, () => new());

    /// <summary>Completes once the transaction has committed or rolled back.</summary>
    public Task Ended
    {
        get
        {
            lock (StateLock)
                return hasEnded ? Task.CompletedTask : (ended ??= new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        }
    }

    /// <summary>Returns the transactions of this process that keep one of the names.</summary>
    public static TransactionLocks[] FindKeeping(LockProvider provider, IEnumerable<string> names)
    {
        lock (StateLock)
            return ByKeptName.Count == 0 ? [] : [.. names.SelectMany(name => ByKeptName.GetValueOrDefault((provider, name), [])).Select(each => each.Transaction).Distinct()];
    }

    /// <summary>Returns a lost handle through which the transaction keeps one of the acquire's names.</summary>
    public LockHandle? FindLost(LockHandle acquire)
    {
        LockHandle[] found;
        lock (StateLock)
        {
            found = kept is null ? [] : [.. acquire.Keys.SelectMany(key => ByKeptName.GetValueOrDefault(key, []))
                .Where(each => each.Transaction == this).Select(each => each.Handle)];
        }
        return Array.Find(found, handle => handle.IsLost);
    }

    /// <summary>Returns libpawl's transaction for one provider, or null if either of them has ended.</summary>
    public TransactionPointer? PointerFor(LockProvider provider)
    {
        lock (StateLock)
        {
            if (hasEnded || provider.IsDisposed)
                return null;
            if (!(pointers ??= []).TryGetValue(provider, out var pointer) && (pointer = provider.Client.CreateTransaction()) is not null)
                pointers[provider] = pointer;
            return pointer;
        }
    }

    /// <summary>Delays the release of a handle that is being disposed. Returns false if the transaction has ended.</summary>
    /// <param name="handle">An exclusive lock.</param>
    /// <param name="hasStatement">Whether the transaction has run a statement, or recorded a change, under that lock.</param>
    public bool Keep(LockHandle handle, bool hasStatement)
    {
        if (!IsOpen)
            return false;
        lock (StateLock)
        {
            if (hasEnded)
                return false;
            var isKept = PointerFor(handle.Provider) is { } pointer && handle.KeepIn(pointer);
            if (isKept)
                (kept ??= []).Add(handle);
            // Otherwise a loop that locks one name would grow this set.
            if (isKept || handle.FindFailure() is null)
                watched?.Remove(handle);
            else
                (watched ??= []).Add(handle);
            foreach (var key in handle.Keys)
            {
                if (hasStatement)
                    (namesWithStatement ??= []).Add(key);
                if (isKept)
                    ByKeptName[key] = [.. ByKeptName.GetValueOrDefault(key, []), (this, handle)];
            }
        }
        OnKept();
        return true;
    }

    /// <summary>Returns whether the transaction has run a statement under one of the handle's names, which it keeps.</summary>
    public bool HasStatementUnder(LockHandle handle)
    {
        lock (StateLock)
            return namesWithStatement?.Overlaps(handle.Keys) == true;
    }

    /// <summary>Lets a loss of the lock stop the commit.</summary>
    public void Watch(LockHandle handle)
    {
        lock (StateLock)
        {
            if (!hasEnded)
                (watched ??= []).Add(handle);
        }
    }

    /// <summary>Releases the kept locks of a transaction that stays open. If it had any, it can then only roll back.</summary>
    public void ReleaseEarly()
    {
        hasReleasedEarly |= kept is not null;
        Release();
    }

    /// <summary>Releases the kept locks, and waits a short time for the store.</summary>
    private void Release()
    {
        Dictionary<LockProvider, TransactionPointer>? ending;
        List<LockHandle>? handles;
        lock (StateLock)
        {
            (ending, handles, pointers, kept, namesWithStatement, watched, LastCallers) = (pointers, kept, null, null, null, null, []);
            foreach (var key in handles?.SelectMany(handle => handle.Keys) ?? [])
            {
                if (ByKeptName.Remove(key, out var all) && Array.FindAll(all, other => other.Transaction != this) is [_, ..] others)
                    ByKeptName[key] = others;
            }
        }
        foreach (var pointer in ending?.Values.AsEnumerable() ?? [])
        {
            _ = Native.pawl_transaction_end(pointer);
            pointer.Dispose();
        }
        handles?.ForEach(handle => handle.DropReference());
    }

    /// <summary>Returns the reason why the transaction must not commit, or null if there is none.</summary>
    protected Exception? FindFailure()
    {
        if (hasReleasedEarly)
        {
            return new LockUsageException("This transaction cannot commit, because the end of an HTTP request has released its locks."
                + " Begin and commit it in one request, or hold the lock around the whole transaction.");
        }
        if (pointers is null && watched is null)
            return null;
        LockHandle[] all;
        PointerList open;
        lock (StateLock)
            (all, open) = ([.. kept ?? [], .. watched ?? []], new(kept is null ? [] : pointers!.Values));
        // The reply to a release shows a lock that was deleted since its last renewal. For a kept lock, that reply comes
        // after the commit, so query the store now. The handles then report what it has found.
        using (open)
            Array.ForEach(open.Pointers, pointer => _ = Native.pawl_transaction_confirm(pointer));
        return all.Select(handle => handle.FindFailure()).FirstOrDefault(failure => failure is not null);
    }

    /// <summary>Called each time the transaction has kept a lock.</summary>
    protected virtual void OnKept() { }

    /// <summary>Polls for an end that no event reports. Returns false if that has begun before, or is not needed any more.</summary>
    protected bool PollUntil(Func<bool> isOver)
    {
        lock (StateLock)
        {
            if (hasEnded || poll is not null)
                return false;
            using var _ = ExecutionContext.SuppressFlow(); // the timer's thread must not count as working under the caller's locks
            poll = new(Poll, null, PollInterval, PollInterval);
            return true;
        }

        void Poll(object? state)
        {
            if (isOver())
                End();
        }
    }

    /// <summary>Call it after the commit or rollback. Later calls do nothing.</summary>
    protected void End()
    {
        lock (StateLock)
        {
            if (hasEnded)
                return;
            hasEnded = true;
            poll?.Dispose();
        }
        Release();
        OnEnded();
        ended?.SetResult();
    }

    protected abstract void OnEnded();
}
