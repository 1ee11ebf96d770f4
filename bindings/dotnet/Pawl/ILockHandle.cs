namespace Pawl;

/// <summary>An acquired lock. Dispose the handle to release the lock. Thread-safe.</summary>
/// <remarks>
/// Disposing is idempotent and never throws. It waits for the store to confirm the release, by default for up to 4.5 s.
/// After that, the release is retried in the background. Garbage collection does not release a lock. Inside a
/// <c>TransactionScope</c> or an EF Core transaction, the release waits for the end of the transaction: see
/// <see cref="LockRequest.OutlastTransaction"/>.
/// </remarks>
public interface ILockHandle : IDisposable, IAsyncDisposable
{
    /// <summary>
    /// The lock name, without the prefix. For a multi-key lock, it is the name to which <see cref="FencingToken"/>
    /// belongs.
    /// </summary>
    string Name { get; }

    /// <summary>
    /// A number from 1 to 2^53 - 1 that increases each time the lock is granted. A database can use it to reject the
    /// writes of an earlier holder. A re-entry has the same token as the outer acquire.
    /// </summary>
    long FencingToken { get; }

    /// <summary>
    /// Canceled when the work must stop: the lock is lost, the maximum hold time is reached, or the provider is
    /// disposed. A normal release does not cancel it. It fires even if the thread pool is starved.
    /// </summary>
    CancellationToken LostToken { get; }

    /// <summary>
    /// Whether the work may continue: the lock is held and has not reached its maximum hold time. Does not contact the
    /// store, so it can still be true for a lock that was deleted there since the last renewal.
    /// </summary>
    bool IsHeld { get; }

    /// <summary>How long the lock stays held even if every further renewal fails. Zero once it has ended.</summary>
    TimeSpan Remaining { get; }

    /// <summary>
    /// The identity that holds the lock. Pass it as <see cref="LockRequest.Owner"/> to re-enter the lock from another
    /// task or process.
    /// </summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    LockOwner Owner { get; }

    /// <summary>
    /// How many times the owner holds the lock: 1 after the first acquire, plus 1 for each open re-entry.
    /// </summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    int HoldCount { get; }

    /// <summary>The effective lease, which the store may have rounded or capped.</summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    TimeSpan Lease { get; }

    /// <summary>Gets the fencing token for one name of a multi-key lock.</summary>
    /// <exception cref="KeyNotFoundException">The lock does not include the name.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    long GetFencingToken(string name);

    /// <summary>Throws if <see cref="IsHeld"/> is false. The exception gives the reason.</summary>
    /// <exception cref="LockLostException">
    /// The lock is lost or has reached its maximum hold time. The work must stop.
    /// </exception>
    /// <exception cref="LockStoreException">
    /// The lock may have expired early, for example after a clock jump, and the store has not yet confirmed that it is
    /// still held.
    /// </exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed while it still held the lock.</exception>
    void ThrowIfLost();

    /// <summary>Makes the lock last at least this long from now, but not beyond its maximum hold time.</summary>
    /// <param name="lease">The new lease: 100 ms to 1 hour. Later automatic renewals use the same length.</param>
    /// <exception cref="LockLostException">
    /// The lock is lost or has reached its maximum hold time. The work must stop.
    /// </exception>
    /// <exception cref="LockStoreException">The extension is not confirmed. <see cref="Remaining"/> tells for how long the lock is still held.</exception>
    /// <exception cref="LockUsageException">The store cannot extend a lease, or the lock has several names.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    Task ExtendAsync(TimeSpan lease);
}
