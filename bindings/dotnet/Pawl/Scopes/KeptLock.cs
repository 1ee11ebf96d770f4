namespace Pawl;

/// <summary>A lock of a <see cref="UnitOfWork"/>. The unit and each running work have a reference to it.</summary>
internal sealed class KeptLock(ILockProvider provider, LockRequest request, ILockHandle handle)
{
    private readonly LockHandle? own = LockHandle.Of(handle); // null for the handle of a mocked provider
    private int references = 1;

    public ILockProvider Provider => provider;
    public LockRequest Request => request;
    public ILockHandle Handle => handle;

    /// <summary>Where the scope's tasks take turns. Null for the handle of a mocked provider.</summary>
    public Turn? Turn { get; } = LockHandle.Of(handle) is { } held ? held.Turn ?? new(held, parent: null) : null;

    /// <summary>Whether calls of <see cref="ILockProvider"/> re-enter it. They never re-enter a semaphore.</summary>
    public bool IsReentrant => own?.Turn is not null;

    /// <summary>Drops one reference to each lock. The last reference releases the lock.</summary>
    /// <remarks>All releases start at once, so that none of them needs a thread of a starved pool.</remarks>
    public static Task ReleaseAllAsync(KeptLock[] locks, bool blocking) =>
        Task.WhenAll(Array.ConvertAll(locks, held => held.ReleaseAsync(blocking).AsTask()));

    public ILockHandle HandleFor(string name) => request.NameArray.Length == 1 ? handle : new NamedHandle(handle, name);

    /// <summary>If the lock reaches its maximum hold time from now on, the cause is the scope, and not slow work.</summary>
    public void EndFirstWork()
    {
        if (own is { IsLost: false })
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
                throw LockBusyException.BehindParallelTask(wait.Request);
            if (parent.Handle is not null)
                return new(own!, parent);
            parent.Gate.Release();
        }
        return null;
    }

    private ValueTask ReleaseAsync(bool blocking)
    {
        if (Interlocked.Decrement(ref references) > 0)
            return default;
        if (!blocking)
            return handle.DisposeAsync();
        handle.Dispose();
        return default;
    }
}
