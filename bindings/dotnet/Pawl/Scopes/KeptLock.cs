namespace Pawl;

/// <summary>A lock of a <see cref="LockSet"/>. The unit and each running work have a reference to it.</summary>
internal sealed class KeptLock(ILockProvider provider, LockRequest request, ILockHandle handle)
{
    private readonly LockHandle? unwrapped = LockHandle.Of(handle); // null for the handle of a mocked provider
    private int references = 1;

    public ILockProvider Provider => provider;
    public LockRequest Request => request;
    public ILockHandle Handle => handle;

    /// <summary>Where the scope's tasks take turns. Null for the handle of a mocked provider.</summary>
    public ReentryFrame? Frame { get; } =
        LockHandle.Of(handle) is { } held ? held.Frame ?? new(held, parent: null) : null;

    /// <summary>Whether calls of <see cref="ILockProvider"/> re-enter it. They never re-enter a semaphore.</summary>
    public bool IsReentrant => unwrapped?.Frame is not null;

    /// <summary>Drops one reference to each lock. The last reference releases the lock.</summary>
    /// <remarks>All releases start at once, so that none of them needs a thread of a starved pool.</remarks>
    public static Task ReleaseAllAsync(KeptLock[] locks, bool blocking) =>
        Task.WhenAll(Array.ConvertAll(locks, held => held.ReleaseAsync(blocking).AsTask()));

    public ILockHandle HandleFor(string name) => request.NameArray.Length == 1 ? handle : new NamedHandle(handle, name);

    /// <summary>If the lock reaches its maximum hold time from now on, the cause is the scope, and not slow work.</summary>
    public void MarkOutlivesWork()
    {
        if (unwrapped is { IsLost: false })
            unwrapped.OutlivesWork = true;
    }

    public void AddReference() => Interlocked.Increment(ref references);

    /// <summary>Waits until no parallel task works under the lock. The caller must end the result.</summary>
    public async Task<ReentryFrame?> WaitToReenterAsync(LockWait wait)
    {
        while (Frame is not null)
        {
            ObjectDisposedException.ThrowIf(Frame.Handle is null, typeof(ILockHandle));
            var parent = Frame.FindInnermost() ?? Frame;
            parent.RefuseUpgrade(wait.Request);
            if (!await wait.EnterAsync(parent.ReentrySemaphore).ConfigureAwait(false))
                throw LockBusyException.BehindParallelTask(wait.Request);
            if (parent.Handle is not null)
                return new(unwrapped!, parent);
            parent.ReentrySemaphore.Release();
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
