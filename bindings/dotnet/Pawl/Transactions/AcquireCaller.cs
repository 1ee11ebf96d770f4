namespace Pawl;

/// <summary>The code that calls an acquire, as <see cref="TransactionFlow"/> needs to know it. Create it on that code's stack.</summary>
internal sealed class AcquireCaller
{
    private readonly LockHandle handle;
    private readonly Task? running;

    public AcquireCaller(LockHandle handle, bool blocking)
    {
        (this.handle, IsBlocking, running) = (handle, blocking, blocking ? RuntimeInternals.RunningTask : null);
        // Reading the stack is slow, so an async acquire does it only if a transaction might let it in.
        IsWorkItem = EfTransaction.HasBegunOffStack && Task.CurrentId is null
            && (blocking || Array.Exists(TransactionLocks.FindKeeping(handle.Provider, handle.Request), open => open.Flow?.MayIncludeCaller == true))
            && RuntimeInternals.FindResumedTasks() is [] && !new CallStack().HidesWaiter;
    }

    public bool IsBlocking { get; }

    /// <summary>
    /// True if code in a transaction has started the caller as a thread, a work item or a timer. The transaction's own code
    /// is either still on the stack of the begin, or has resumed after an await.
    /// </summary>
    public bool IsWorkItem { get; }

    public Thread Thread { get; } = Thread.CurrentThread;
    public Trail[] Steps { get; } = Trail.OfCaller;

    /// <summary>The task that waits for the acquire. Null if it is unknown, or does not exist yet.</summary>
    public Task? Task => IsBlocking ? running : handle.Acquiring;
}
