namespace Pawl;

/// <summary>Acquires distributed locks. Thread-safe: share one instance.</summary>
/// <remarks>
/// After a method has awaited an acquire, that method and the code that it calls can acquire the same name again.
/// Other tasks wait, even those of the same request. Semaphores and a timeout of zero never re-enter this way.
/// </remarks>
public interface ILockProvider
{
    /// <summary>Waits for a lock without blocking a thread.</summary>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="timeout">
    /// Zero to 7 days, or <see cref="Timeout.InfiniteTimeSpan"/>. Null selects <see cref="PawlOptions.WaitTimeout"/>,
    /// or zero if the request has a <see cref="LockRequest.MinHold"/>.
    /// </param>
    /// <param name="cancellationToken">Ends the wait. It has no effect after the grant.</param>
    /// <returns>The held lock. It is renewed until you dispose it, or until its maximum hold time.</returns>
    /// <exception cref="LockBusyException">Another owner held the lock for the whole timeout.</exception>
    /// <exception cref="LockStoreException">The store failed until the timeout.</exception>
    /// <exception cref="LockLostException">The call is nested in a holder that has lost this lock.</exception>
    /// <exception cref="LockUsageException">The request is invalid, or the store does not support it.</exception>
    /// <exception cref="OperationCanceledException">The wait was canceled.</exception>
    /// <exception cref="ObjectDisposedException">The provider was disposed.</exception>
    PendingLock<ILockHandle> AcquireAsync(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>Acquires a lock if it is free, or becomes free within the timeout.</summary>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="timeout">Up to 7 days, or <see cref="Timeout.InfiniteTimeSpan"/>. The default tries once.</param>
    /// <param name="cancellationToken">Ends the wait. It has no effect after the grant.</param>
    /// <returns>The held lock, or null if it is busy. An outage is never reported as null.</returns>
    /// <exception cref="LockStoreException">The store failed until the timeout.</exception>
    /// <exception cref="LockLostException">The call is nested in a holder that has lost this lock.</exception>
    /// <exception cref="LockUsageException">The request is invalid, or the store does not support it.</exception>
    /// <exception cref="OperationCanceledException">The wait was canceled.</exception>
    /// <exception cref="ObjectDisposedException">The provider was disposed.</exception>
    PendingLock<ILockHandle?> TryAcquireAsync(
        LockRequest request, TimeSpan timeout = default, CancellationToken cancellationToken = default);

    /// <summary>The blocking form of <see cref="AcquireAsync"/>. It needs no thread pool thread.</summary>
    /// <inheritdoc cref="AcquireAsync"/>
    ILockHandle Acquire(LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>The blocking form of <see cref="TryAcquireAsync"/>. It needs no thread pool thread.</summary>
    /// <inheritdoc cref="TryAcquireAsync"/>
    ILockHandle? TryAcquire(
        LockRequest request, TimeSpan timeout = default, CancellationToken cancellationToken = default);
}
