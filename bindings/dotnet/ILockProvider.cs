namespace Pawl;

/// <summary>Acquires distributed locks. Thread-safe: share one instance.</summary>
public interface ILockProvider
{
    /// <summary>Waits for a lock without blocking a thread. Returns null if it stays busy.</summary>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="timeout">
    /// Zero to try once, up to 7 days, or <see cref="Timeout.InfiniteTimeSpan"/>.
    /// Null selects <see cref="PawlOptions.WaitTimeout"/>.
    /// </param>
    /// <param name="cancellationToken">Ends the wait. It has no effect after the grant.</param>
    /// <returns>The held lock. It is renewed until you dispose it.</returns>
    /// <exception cref="LockStoreException">The store failed until the timeout.</exception>
    /// <exception cref="LockUsageException">The request is invalid or unsupported.</exception>
    /// <exception cref="OperationCanceledException">The wait was canceled.</exception>
    /// <exception cref="ObjectDisposedException">The provider was disposed.</exception>
    Task<ILockHandle?> TryAcquireAsync(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>
    /// Waits for a lock without blocking a thread.
    /// Throws <see cref="LockBusyException"/> if it stays busy.
    /// </summary>
    /// <inheritdoc cref="TryAcquireAsync"/>
    Task<ILockHandle> AcquireAsync(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>Blocks until a lock is granted. Returns null if it stays busy.</summary>
    /// <inheritdoc cref="TryAcquireAsync"/>
    ILockHandle? TryAcquire(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>
    /// Blocks until a lock is granted. Throws <see cref="LockBusyException"/> if it stays busy.
    /// </summary>
    /// <inheritdoc cref="TryAcquireAsync"/>
    ILockHandle Acquire(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);
}
