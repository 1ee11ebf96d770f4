namespace Pawl.Scopes;

/// <summary>A lock that a <see cref="LockSet"/> holds until its request or scope ends.</summary>
/// <remarks>
/// It is reference-counted. The set has one reference, and so has each running <c>RunAndHold</c> call that uses the
/// lock. The lock therefore stays held if the scope ends while such work is still running.
/// </remarks>
internal sealed class ScopedLock(ILockProvider provider, LockRequest request, ILockHandle handle)
{
    private readonly LockHandle? unwrapped = LockHandle.Of(handle); // null for the handle of a mocked provider
    private int references = 1;

    public ILockProvider Provider => provider;
    public LockRequest Request => request;
    public ILockHandle Handle => handle;

    /// <summary>
    /// The frame that makes the scope's parallel tasks work under this lock one at a time. Null if the handle is a
    /// mock.
    /// </summary>
    public ReentryFrame? Frame { get; } =
        LockHandle.Of(handle) is { } held ? held.Frame ?? new(held, parent: null) : null;

    /// <summary>
    /// Whether a direct acquire through <see cref="ILockProvider"/> in the same scope re-enters this lock. False for a
    /// semaphore, and with <c>Reentrant = false</c>.
    /// </summary>
    public bool IsReentrant => unwrapped?.Frame is not null;

    /// <summary>Drops one reference to each lock. The last reference releases the lock.</summary>
    /// <remarks>
    /// Unless the call is blocking, all releases start at once. If each were awaited before the next, the next would
    /// need a thread pool thread to start, and a starved pool would delay it.
    /// </remarks>
    public static Task ReleaseAllAsync(ScopedLock[] locks, bool blocking) => locks switch
    {
        [] => Task.CompletedTask,
        [var only] => only.ReleaseAsync(blocking).AsTask(),
        _ => Task.WhenAll(Array.ConvertAll(locks, held => held.ReleaseAsync(blocking).AsTask())),
    };

    public ILockHandle HandleFor(string name) => request.NameArray.Length == 1 ? handle : new NamedHandle(handle, name);

    /// <summary>
    /// Records that the work which acquired the lock has returned. If the lock reaches its maximum hold time after
    /// this, the error message names the long-lived scope as the cause, instead of slow work.
    /// </summary>
    public void MarkOutlivesWork()
    {
        if (unwrapped is { IsLost: false })
            unwrapped.OutlivesWork = true;
    }

    public void AddReference() => Interlocked.Increment(ref references);

    /// <summary>
    /// Waits until no other task of the scope is working under the lock. Returns a new frame, which the caller must
    /// end after its work, or null if the handle is a mock.
    /// </summary>
    public async Task<ReentryFrame?> WaitToReenterAsync(LockWait wait)
    {
        while (Frame is not null)
        {
            ObjectDisposedException.ThrowIf(Frame.Handle is null, typeof(ILockHandle));
            var parent = Frame.FindInnermost() ?? Frame;
            parent.RefuseUpgrade(wait.Request);
            if (await wait.EnterAsync(parent).ConfigureAwait(false) is var admission and not Admission.Admitted)
                throw BusyAdvice.NotAdmitted(wait.Request, admission);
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
