namespace Pawl;

/// <summary>
/// Interrupts an acquire that waits in the store for a lock that its own EF Core transaction keeps. That happens if the
/// acquire began while a parallel task of the transaction was still using the lock.
/// </summary>
internal sealed class KeptLockWatch : IDisposable
{
    // No event tells that the parallel task has ended, or that a method has begun to await the acquire.
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(20);

    private readonly CancellationTokenSource interrupt = new();
    private readonly Timer poll;

    public KeptLockWatch(LockHandle handle, AcquireCaller caller)
    {
        using var _ = ExecutionContext.SuppressFlow(); // the timer's thread must not count as working under the caller's locks
        poll = new(_ =>
        {
            if (Array.Find(TransactionLocks.FindKeeping(handle.Provider, handle.Request), open => open.Flow?.Includes(caller) == true) is not { } found)
                return;
            KeepingTransaction = found;
            interrupt.Cancel();
        }, null, PollInterval, PollInterval);
    }

    /// <summary>The caller's transaction, once <see cref="Interrupt"/> is canceled.</summary>
    public TransactionLocks? KeepingTransaction { get; private set; }

    public CancellationToken Interrupt => interrupt.Token;

    public void Dispose() => poll.Dispose();
}
