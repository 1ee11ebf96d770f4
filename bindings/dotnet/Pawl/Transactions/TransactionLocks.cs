using System.Collections.Concurrent;
using System.Transactions;

namespace Pawl;

/// <summary>
/// The locks of one ambient transaction. It keeps each exclusive lock whose handle is disposed before the transaction
/// has ended, and refuses the commit if a lock is lost. Thread-safe.
/// </summary>
/// <remarks>
/// An acquire in the same transaction gets a kept lock by using its owner, but only while no other handle is using
/// that lock. Otherwise it waits in the store as a new owner, and is interrupted when the other handle is disposed.
/// </remarks>
internal sealed class TransactionLocks : IEnlistmentNotification
{
    private static readonly ConcurrentDictionary<Transaction, TransactionLocks> Open = new();

    // Guards the fields of all instances, because one handle can belong to several transactions. System.Transactions
    // holds its own lock while it calls End, so no code may call a Transaction while it holds this one.
    private static readonly Lock StateLock = new();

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

    /// <summary>How an acquire in the transaction calls libpawl.</summary>
    /// <param name="Owner">The owner to acquire as. Null creates a new owner.</param>
    /// <param name="Reentered">The kept lock that the acquire re-enters, if any.</param>
    /// <param name="Interrupt">Canceled when the acquire must stop waiting in the store and start again.</param>
    public readonly record struct Attempt(LockOwner? Owner, LockHandle? Reentered, CancellationToken Interrupt);

    /// <summary>Completes once the transaction has committed or rolled back.</summary>
    public Task Ended => ended.Task;

    /// <summary>Returns the locks of the caller's transaction, or null if the caller has no open transaction.</summary>
    public static TransactionLocks? OfCaller()
    {
        if (AmbientTransaction.Find() is not { } transaction)
            return null;
        if (Open.TryGetValue(transaction, out var known))
            return known;
        var created = new TransactionLocks();
        var locks = Open.GetOrAdd(transaction, created);
        if (locks == created)
            created.Enlist(transaction);
        return locks.Ended.IsCompleted ? null : locks;
    }

    /// <summary>Returns whether a transaction of this process keeps one of the requested names.</summary>
    public static bool IsKept(LockProvider provider, LockRequest request)
    {
        lock (StateLock)
            return Open.Any(open => request.NameArray.Any(name => open.Value.keptByName.ContainsKey((provider, name))));
    }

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
            interrupts.Remove(handle);
            if (!Ended.IsCompleted && handle.TryAttach(this))
                inUse[handle] = handle.OwnerUnlessReleased;
        }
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
            var isFirstAcquire = firstAcquires.Remove(handle);
            if (isHeld && !Ended.IsCompleted && handle.Request.ProtectsTransaction && !IsRedundant(handle))
            {
                handle.KeepForTransaction();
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

    void IEnlistmentNotification.Prepare(PreparingEnlistment enlistment)
    {
        LockHandle[] disposed, all;
        lock (StateLock)
            (disposed, all) = ([.. kept], [.. kept, .. inUse.Keys.Where(handle => handle.Request.ProtectsTransaction)]);
        // The reply to a release shows a lock that was deleted since its last renewal. For a kept lock, that reply
        // comes after the commit, so query the store now. If it does not reply, do not wait for it again.
        foreach (var handle in disposed)
        {
            if (!handle.TryConfirm())
                break;
        }
        if (all.Select(handle => handle.FindFailure()).FirstOrDefault(failure => failure is not null) is { } error)
            enlistment.ForceRollback(error);
        else
            enlistment.Done();
    }

    void IEnlistmentNotification.Commit(Enlistment enlistment) => enlistment.Done();

    void IEnlistmentNotification.Rollback(Enlistment enlistment) => enlistment.Done();

    void IEnlistmentNotification.InDoubt(Enlistment enlistment) => enlistment.Done();

    private void Enlist(Transaction transaction)
    {
        try
        {
            // Enlist for the phase before the database prepares. Npgsql is a volatile participant too, so an ordinary
            // enlistment would make it use PREPARE TRANSACTION, which PostgreSQL refuses by default.
            transaction.EnlistVolatile(this, EnlistmentOptions.EnlistDuringPrepareRequired);
            // Release in this event, which follows the Commit of all participants, and not in pawl's own Commit.
            transaction.TransactionCompleted += (_, _) => End(transaction);
        }
        catch (Exception error) when (error is TransactionException or InvalidOperationException)
        {
            End(transaction); // it has ended, or takes no more work because it is committing
        }
    }

    private void End(Transaction transaction)
    {
        LockHandle[] releasing;
        lock (StateLock)
        {
            ended.SetResult();
            foreach (var handle in inUse.Keys)
                handle.Detach(this);
            releasing = [.. kept];
            inUse.Clear();
            kept.Clear();
            keptByName.Clear();
            spareOwners.Clear();
        }
        Open.TryRemove(transaction, out _);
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
            return new(canShare ? spare!.OwnerUnlessReleased : null, null, (interrupts[handle] = new()).Token);
        }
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
