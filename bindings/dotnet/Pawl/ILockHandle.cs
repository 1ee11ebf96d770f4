namespace Pawl;

/// <summary>One hold on a lock. Thread-safe. Dispose it to release the hold.</summary>
/// <remarks>
/// Disposing is idempotent and never throws. If the store does not confirm the release within a second, it is retried
/// in the background. Garbage collection does not release a lock.
/// </remarks>
public interface ILockHandle : IDisposable, IAsyncDisposable
{
    /// <summary>
    /// The lock name, without the prefix. For a multi-key lock, the name that has <see cref="FencingToken"/>.
    /// </summary>
    string Name { get; }

    /// <summary>1 to 2^53 - 1. Every new grant has a larger token. Re-entry keeps it.</summary>
    long FencingToken { get; }

    /// <summary>
    /// Canceled when the work must stop: the lock is lost, the maximum hold time is reached, or the provider is
    /// disposed. A normal release does not cancel it. It fires even if the thread pool is starved.
    /// </summary>
    CancellationToken LostToken { get; }

    /// <summary>Whether the work may continue right now. Does not contact the store.</summary>
    bool IsHeld { get; }

    /// <summary>How long the lock stays held even if every further renewal fails. Zero once it has ended.</summary>
    TimeSpan Remaining { get; }

    /// <summary>The owner. Set it as <see cref="LockRequest.Owner"/> to re-enter from anywhere.</summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    LockOwner Owner { get; }

    /// <summary>How many times the owner holds the lock.</summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    int HoldCount { get; }

    /// <summary>The effective lease, which the store may have rounded or capped.</summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    TimeSpan Lease { get; }

    /// <summary>Gets the fencing token for one name of a multi-key lock.</summary>
    /// <exception cref="KeyNotFoundException">The lock does not include the name.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    long GetFencingToken(string name);

    /// <summary>Throws with the reason unless <see cref="IsHeld"/> is true.</summary>
    /// <exception cref="LockLostException">The work must stop.</exception>
    /// <exception cref="LockStoreException">The lock may have ended early, as in a clock jump, and is being confirmed.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed while it still held the lock.</exception>
    void ThrowIfLost();

    /// <summary>Makes the lock last at least this long from now.</summary>
    /// <param name="lease">100 ms to 1 hour. Later renewals use it too.</param>
    /// <exception cref="LockLostException">The work must stop.</exception>
    /// <exception cref="LockStoreException">The store failed. The previous lease is still valid.</exception>
    /// <exception cref="LockUsageException">The store cannot extend a lease, or the lock has several names.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    Task ExtendAsync(TimeSpan lease);
}
