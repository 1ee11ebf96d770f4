namespace Pawl;

/// <summary>A lock of a <see cref="UnitOfWork"/>. The unit and each running work have a reference to it.</summary>
internal sealed class KeptLock(ILockProvider provider, LockRequest request, ILockHandle handle)
{
    private KeptLock? source; // the request's lock, if this is only a turn in it
    private int references = 1;
    private volatile bool hasWork;
    private UnitOfWork? lender; // the request to which the source belongs

    public ILockProvider Provider => provider;
    public LockRequest Request => request;
    public ILockHandle Handle => handle;

    /// <summary>Where the scope's tasks take turns. Null for the handle of a mocked provider.</summary>
    public Turn? Turn { get; private init; } = handle is LockHandle own ? own.Turn ?? new(own, parent: null) : null;

    /// <summary>Whether calls of <see cref="ILockProvider"/> re-enter it. They never re-enter a semaphore.</summary>
    public bool IsReentrant => handle is LockHandle { Turn: not null };

    /// <summary>Whether its unit has worked under it. That work may be uncommitted until the unit ends.</summary>
    public bool HasWork => hasWork;

    /// <summary>Drops one reference to each lock. The last reference releases the lock.</summary>
    /// <remarks>All releases start at once, so that none of them needs a thread of a starved pool.</remarks>
    public static Task ReleaseAllAsync(KeptLock[] locks, bool blocking) =>
        Task.WhenAll(Array.ConvertAll(locks, held => held.ReleaseAsync(blocking).AsTask()));

    public ILockHandle HandleFor(string name) => request.NameArray.Length == 1 ? handle : new NamedHandle(handle, name);

    /// <summary>Whether a scope inside this lock's request may work under it. A reader has nothing to commit.</summary>
    public bool CanLendTo(LockRequest other) => (request.Shared && other.Shared) || (!HasWork && request.Reentrant && other.Reentrant);

    /// <summary>Closes the lock to all other units of work. The caller must have the turn.</summary>
    public void BeginWork(UnitOfWork unit)
    {
        hasWork = true;
        Turn?.Unit = unit;
    }

    /// <summary>If the lock reaches its maximum hold time from now on, the cause is the scope, and not slow work.</summary>
    public void EndFirstWork()
    {
        if (handle is LockHandle { IsLost: false } own)
            own.OutlivesWork = true;
    }

    public void AddReference() => Interlocked.Increment(ref references);

    /// <summary>Waits until no parallel task works under the lock. The caller must end the result.</summary>
    public async Task<Turn?> WaitForTurnAsync(LockWait wait)
    {
        while (Turn is not null)
        {
            ObjectDisposedException.ThrowIf(Turn.Handle is null, typeof(ILockHandle));
            var parent = Turn.FindInnermost() ?? Turn;
            parent.RefuseUpgrade(wait.Request);
            if (!await wait.EnterAsync(parent.Gate).ConfigureAwait(false))
                throw wait.CreateBusyException();
            if (parent.Handle is not null)
                return new((LockHandle)handle, parent);
            parent.Gate.Release();
        }
        return null;
    }

    /// <summary>Waits for a turn that lasts as long as an inner scope, which may have a commit of its own.</summary>
    public async Task<KeptLock> LendAsync(LockWait wait, UnitOfWork from)
    {
        var turn = await WaitForTurnAsync(wait).ConfigureAwait(false);
        AddReference();
        return new(provider, request, handle) { Turn = turn, source = this, lender = from };
    }

    private ValueTask ReleaseAsync(bool blocking)
    {
        if (Interlocked.Decrement(ref references) > 0)
            return default;
        if (source is not null)
        {
            if (HasWork) // the inner scope may have left its commit to the request
                source.BeginWork(lender!);
            Turn?.End();
            return source.ReleaseAsync(blocking);
        }
        if (!blocking)
            return handle.DisposeAsync();
        handle.Dispose();
        return default;
    }
}
