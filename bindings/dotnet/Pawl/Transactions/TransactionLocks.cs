namespace Pawl;

/// <summary>
/// The locks of one transaction. It keeps each exclusive lock whose handle is disposed before the transaction has
/// ended, and finds the lost locks that must stop the commit. Thread-safe.
/// </summary>
/// <remarks>
/// An acquire in the same transaction gets a kept lock by using its owner, but only while no other handle is using
/// that lock. Otherwise it waits in the store as a new owner, and is interrupted when the other handle is disposed.
/// <see cref="AmbientTransaction"/> and <see cref="EfTransaction"/> report the commit and the end.
/// </remarks>
/// <param name="flow">Null if the transaction is an ambient one, which its code finds by itself.</param>
internal sealed class TransactionLocks(TransactionFlow? flow)
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(50);

    // Guards the fields of all instances, because one handle can belong to several transactions. System.Transactions
    // holds its own lock while it calls End, so no code may call a Transaction while it holds this one.
    private static readonly Lock StateLock = new();

    // The open transactions that keep a lock. The array is replaced, so that every acquire can read it without a lock.
    private static volatile TransactionLocks[] keeping = [];

    private readonly TaskCompletionSource ended = new(TaskCreationOptions.RunContinuationsAsynchronously);

    // The handles that are being acquired or are not yet disposed, with their owners. A new owner is null until its grant.
    private readonly Dictionary<LockHandle, LockOwner?> inUse = [];
    private readonly Dictionary<LockHandle, CancellationTokenSource> interrupts = [];

    // The disposed handles whose release waits for the end of the transaction, and the latest one for each name.
    private readonly List<LockHandle> kept = [];
    private readonly Dictionary<(LockProvider, string), LockHandle> keptByName = [];

    // A multi-key lock has one owner. So that it can re-enter any names that the transaction keeps, the first acquire of
    // a name uses the owner of an earlier first acquire. Other owners can hold names outside this transaction.
    private readonly HashSet<LockHandle> firstAcquires = [];
    private readonly Dictionary<LockProvider, LockHandle> spareOwners = [];

    // The first acquires under which a transaction of EF Core has not run a statement yet. It does not keep them.
    private readonly HashSet<LockHandle> unused = [];

    // The locks that are held around the transaction. Their loss stops the commit, but the transaction does not keep them.
    private readonly HashSet<LockHandle> watched = [];
    private Timer? poll;

    /// <summary>How an acquire in the transaction calls libpawl.</summary>
    /// <param name="Owner">The owner to acquire as. Null creates a new owner.</param>
    /// <param name="Reentered">The kept lock that the acquire re-enters, if any.</param>
    /// <param name="Interrupt">Canceled when the acquire must stop waiting in the store and start again.</param>
    public readonly record struct Attempt(LockOwner? Owner, LockHandle? Reentered, CancellationToken Interrupt);

    /// <summary>Completes once the transaction has committed or rolled back.</summary>
    public Task Ended => ended.Task;

    /// <summary>The code that continues a transaction of EF Core. Null for an ambient transaction.</summary>
    public TransactionFlow? Flow => flow;

    /// <summary>Returns the transactions of this process that keep one of the requested names.</summary>
    public static TransactionLocks[] FindKeeping(LockProvider provider, LockRequest request)
    {
        if (keeping is [])
            return [];
        lock (StateLock)
            return Array.FindAll(keeping, open => request.NameArray.Any(name => open.keptByName.ContainsKey((provider, name))));
    }

    /// <summary>
    /// Returns the caller's transaction of EF Core if it keeps other names, whose owner the acquire should share. With
    /// different owners, the transaction could not acquire these names together later.
    /// </summary>
    public static async ValueTask<TransactionLocks?> FindSharingOwnerAsync(LockHandle handle, bool blocking, CancellationToken cancellationToken)
    {
        if (!handle.Request.ProtectsTransaction || Array.Find(keeping, open => open.Flow?.MayIncludeCaller == true) is not { } found)
            return null;
        var noWait = new LockWait(handle.Provider, handle.Request, TimeSpan.Zero, blocking, cancellationToken);
        return await found.IsContinuedByCallerAsync(handle, noWait).ConfigureAwait(false) ? found : null;
    }

    /// <summary>Returns whether this is a transaction of EF Core, and the caller of an acquire is continuing it.</summary>
    public Task<bool> IsContinuedByCallerAsync(LockHandle handle, LockWait wait) =>
        flow?.IncludesCallerAsync(handle, wait) ?? Task.FromResult(false);

    /// <summary>Registers an acquire, which must end with <see cref="Add"/> or <see cref="Remove"/>.</summary>
    /// <param name="handle">The handle that is about to start.</param>
    /// <param name="owner">The owner that the caller has passed, or that of the lock that it re-enters.</param>
    /// <exception cref="LockUsageException">The transaction keeps the requested names with different owners.</exception>
    public Attempt BeginAcquire(LockHandle handle, LockOwner? owner)
    {
        lock (StateLock)
        {
            // A semaphore's permit is never a re-entry.
            var attempt = owner is null && handle.Request.Limit is null ? ChooseOwner(handle) : new(owner, null, default);
            inUse[handle] = attempt.Owner;
            return attempt;
        }
    }

    /// <summary>Makes a held lock part of the transaction.</summary>
    public void Add(LockHandle handle)
    {
        lock (StateLock)
        {
            // The first call ends the acquire, and any later one reports a statement.
            if (!interrupts.Remove(handle))
                unused.Remove(handle);
            if (!Ended.IsCompleted && handle.TryAttach(this))
                inUse[handle] = handle.OwnerUnlessReleased;
        }
    }

    /// <summary>Lets a loss of these locks stop the commit.</summary>
    public void Watch(IEnumerable<LockHandle> handles)
    {
        lock (StateLock)
            watched.UnionWith(handles);
    }

    /// <summary>
    /// Called when a handle is disposed or its acquire has failed. Keeps the lock if the commit depends on it, and
    /// interrupts the acquires of this transaction that are waiting for it.
    /// </summary>
    public void Remove(LockHandle handle, bool isHeld)
    {
        CancellationTokenSource[] waiting = [];
        lock (StateLock)
        {
            interrupts.Remove(handle);
            inUse.Remove(handle);
            var isFirstAcquire = firstAcquires.Remove(handle) || (flow is not null && !handle.HasGivenOwner);
            if (unused.Remove(handle))
            {
                // Another transaction or a minimum hold time can still hold the name, and its owner could then re-enter it.
                if (isHeld && handle.HasGivenOwner)
                    spareOwners.Remove(handle.Provider);
            }
            else if (isHeld && !Ended.IsCompleted && handle.Request.ProtectsTransaction && !IsRedundant(handle))
            {
                handle.KeepForTransaction();
                if (kept is [])
                    keeping = [.. keeping, this];
                kept.Add(handle);
                if (isFirstAcquire)
                    spareOwners[handle.Provider] = handle;
                foreach (var name in handle.Request.NameArray)
                    keptByName[(handle.Provider, name)] = handle;
            }
            // After a failed acquire as a new owner, nothing has changed. Two waiters would interrupt each other forever.
            if (isHeld || handle.HasGivenOwner)
                waiting = [.. interrupts.Where(other => other.Key.SharesNameWith(handle) && FindKept(other.Key) is not []).Select(other => other.Value)];
        }
        foreach (var interrupt in waiting)
            interrupt.Cancel();
    }

    /// <summary>Returns the reason why the transaction must not commit, or null if there is none.</summary>
    public Exception? FindFailure()
    {
        LockHandle[] disposed, all;
        lock (StateLock)
            (disposed, all) = ([.. kept], [.. kept, .. inUse.Keys.Where(handle => handle.Request.ProtectsTransaction), .. watched]);
        // The reply to a release shows a lock that was deleted since its last renewal. For a kept lock, that reply
        // comes after the commit, so query the store now. If it does not reply, do not wait for it again.
        foreach (var handle in disposed)
        {
            if (!handle.TryConfirm())
                break;
        }
        return all.Select(handle => handle.FindFailure()).FirstOrDefault(failure => failure is not null);
    }

    /// <summary>Polls for an end of the transaction that no event reports, until <see cref="End"/> is called.</summary>
    public void PollUntil(Func<bool> isOver, Action end)
    {
        using var _ = ExecutionContext.SuppressFlow(); // the timer's thread must not count as working under the caller's locks
        lock (StateLock)
        {
            if (!Ended.IsCompleted)
                poll ??= new(Poll, null, PollInterval, PollInterval);
        }

        void Poll(object? state)
        {
            if (isOver())
                end();
        }
    }

    /// <summary>Releases the kept locks, and waits for the releases. Later calls do nothing.</summary>
    public void End()
    {
        LockHandle[] releasing;
        lock (StateLock)
        {
            ended.TrySetResult();
            poll?.Dispose();
            flow?.End();
            foreach (var handle in inUse.Keys)
                handle.Detach(this);
            releasing = [.. kept];
            if (releasing is not [])
                keeping = Array.FindAll(keeping, other => other != this);
            inUse.Clear();
            kept.Clear();
            keptByName.Clear();
            spareOwners.Clear();
            watched.Clear();
        }
        LockHandle.ReleaseKept(releasing);
    }

    private Attempt ChooseOwner(LockHandle handle)
    {
        var (request, found) = (handle.Request, FindKept(handle));
        if (found is [])
        {
            // An owner that is in use would let its holder re-enter this lock.
            var canShare = spareOwners.TryGetValue(handle.Provider, out var spare) && request.ProtectsTransaction
                && spare.Request.Label == request.Label && !inUse.ContainsValue(spare.OwnerUnlessReleased);
            firstAcquires.Add(handle);
            if (flow is not null)
                unused.Add(handle);
            return new(canShare ? spare!.OwnerUnlessReleased : null, null, (interrupts[handle] = new()).Token);
        }
        if (flow is not null && !handle.Entered.Contains(this))
            handle.Entered = [.. handle.Entered, this];
        var owner = found[0].OwnerUnlessReleased;
        if (found.Any(other => other.OwnerUnlessReleased != owner))
        {
            throw new LockUsageException($"Lock '{request}' would wait for itself: its transaction keeps its names with different"
                + " owners. Acquire them together from the start, or give all of them the same Owner.")
            {
                LockName = request.ToString(),
            };
        }
        // A minimum hold time rejects duplicates inside the transaction too. An explicit owner can have other holders.
        var minHoldLeft = found.Max(other => other.MinHoldLeft);
        var isInUse = found.Any(other => other.Request.Owner is not null && other.HoldCount > 1)
            || inUse.Any(other => other.Value == owner && other.Key.SharesNameWith(handle) && !(request.Shared && other.Key.Request.Shared));
        if (!isInUse && minHoldLeft <= TimeSpan.Zero)
            return new(owner, found[0], default);
        return new(null, null, (interrupts[handle] = minHoldLeft > TimeSpan.Zero ? new(minHoldLeft) : new()).Token);
    }

    private LockHandle[] FindKept(LockHandle handle) =>
        [.. handle.Request.NameArray.Select(name => keptByName.GetValueOrDefault((handle.Provider, name))).OfType<LockHandle>()];

    /// <summary>
    /// Returns whether other handles of the same owner hold all of the handle's names until the transaction ends. Without
    /// this check, a loop that acquires one name would add a hold with every pass.
    /// </summary>
    private bool IsRedundant(LockHandle handle)
    {
        var owner = handle.OwnerUnlessReleased;
        return !handle.IsLost && handle.MinHoldLeft <= TimeSpan.Zero && handle.Request.NameArray.All(name =>
            keptByName.GetValueOrDefault((handle.Provider, name))?.OwnerUnlessReleased == owner
            || inUse.Any(other => other.Value == owner && other.Key.Protects(handle.Provider, name)));
    }
}
