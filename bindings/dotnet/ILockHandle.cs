namespace Pawl;

/// <summary>One hold on a lock. Thread-safe. Dispose it to release the hold.</summary>
/// <remarks>
/// Disposing is idempotent and never throws. If the store does not confirm within the release
/// timeout, the release is retried in the background. Garbage collection does not release a lock.
/// </remarks>
public interface ILockHandle : IDisposable, IAsyncDisposable
{
    /// <summary>1 to 2^53 - 1. Every new grant has a larger token; re-entry keeps it.</summary>
    long FencingToken { get; }

    /// <summary>
    /// Canceled when the work must stop: the lock is lost, the maximum hold time is reached, or the
    /// provider is disposed. A normal release does not cancel it. It needs no pool thread.
    /// </summary>
    CancellationToken LostToken { get; }

    /// <summary>Whether the work may continue right now. Does not contact the store.</summary>
    bool IsHeld { get; }

    /// <summary>The owner. Set it as <see cref="LockRequest.Owner"/> to re-enter.</summary>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    LockOwner Owner { get; }

    /// <summary>How many times the owner holds the lock.</summary>
    /// <inheritdoc cref="Owner"/>
    int HoldCount { get; }

    /// <summary>The effective lease, which the store may have rounded or capped.</summary>
    /// <inheritdoc cref="Owner"/>
    TimeSpan Lease { get; }

    /// <summary>How long the lock stays held even if every further renewal fails.</summary>
    /// <inheritdoc cref="Owner"/>
    TimeSpan Remaining { get; }

    /// <summary>Gets the fencing token for one name of a multi-key lock.</summary>
    /// <exception cref="KeyNotFoundException">The lock does not include the name.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    long GetFencingToken(string name);

    /// <summary>Throws with the reason unless <see cref="IsHeld"/> is true.</summary>
    /// <exception cref="LockLostException">The work must stop.</exception>
    /// <exception cref="LockStoreException">The store has not confirmed the lock.</exception>
    /// <exception cref="ObjectDisposedException">The provider was disposed.</exception>
    void ThrowIfLost();

    /// <summary>Makes the lock last at least this long from now: 100 ms to 1 hour.</summary>
    /// <inheritdoc cref="ThrowIfLost"/>
    Task ExtendAsync(TimeSpan lease);
}
