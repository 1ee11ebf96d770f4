using System.Diagnostics;

namespace Pawl;

/// <summary>A lock of a <see cref="UnitOfWork"/>. The scope and each running work have a reference to it.</summary>
internal sealed class KeptLock(ILockProvider provider, LockRequest request, ILockHandle handle)
{
    private KeptLock? source; // the outer scope's lock, if this is only a turn in it
    private int references = 1;

    public ILockProvider Provider => provider;
    public LockRequest Request => request;
    public ILockHandle Handle => handle;

    /// <summary>Where the scope's tasks take turns. Null for the handle of a mocked provider.</summary>
    public Turn? Turn { get; private init; } = handle is LockHandle own ? own.Turn ?? new(own, parent: null) : null;

    /// <summary>Whether calls of <see cref="ILockProvider"/> re-enter it. They never re-enter a semaphore.</summary>
    public bool IsReentrant => handle is LockHandle { Turn: not null };

    /// <summary>Drops one reference to each lock. The last reference releases the lock.</summary>
    public static async Task ReleaseAllAsync(KeptLock[] locks, bool blocking = false)
    {
        foreach (var held in locks)
            await held.ReleaseAsync(blocking).ConfigureAwait(false);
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
            if (!await parent.Gate.WaitAsync(wait.Remaining, wait.CancellationToken).ConfigureAwait(false))
                throw wait.CreateBusyException();
            if (parent.Handle is not null)
                return new((LockHandle)handle, parent);
            parent.Gate.Release();
        }
        return null;
    }

    /// <summary>Waits for a turn that lasts as long as an inner scope, which may have a commit of its own.</summary>
    public async Task<KeptLock> ShareAsync(LockWait wait)
    {
        var turn = await WaitForTurnAsync(wait).ConfigureAwait(false);
        AddReference();
        return new(provider, request, handle) { Turn = turn, source = this };
    }

    private ValueTask ReleaseAsync(bool blocking)
    {
        if (Interlocked.Decrement(ref references) > 0)
            return default;
        if (source is not null)
        {
            Turn?.End();
            return source.ReleaseAsync(blocking);
        }
        if (!blocking)
            return handle.DisposeAsync();
        handle.Dispose();
        return default;
    }
}

/// <summary>One call's wait, whose timeout covers both the store and the other tasks of its scope.</summary>
internal sealed record LockWait(
    ILockProvider Provider, LockRequest Request, TimeSpan? Timeout, CancellationToken CancellationToken)
{
    private readonly long start = Stopwatch.GetTimestamp();

    /// <summary>It is zero only for a timeout of zero, which has its own rule of re-entry.</summary>
    public TimeSpan Remaining
    {
        get
        {
            var total = Timeout ?? (Provider as LockProvider)?.WaitTimeout ?? LockProvider.DefaultWaitTimeout;
            return total <= TimeSpan.Zero ? total
                : TimeSpan.FromMilliseconds(Math.Max(1, (total - Stopwatch.GetElapsedTime(start)).TotalMilliseconds));
        }
    }

    public LockBusyException CreateBusyException() =>
        new($"Lock '{Request}' is busy: another task or inner scope of the same request or job is using it.")
        {
            LockName = Request.ToString(),
        };
}
