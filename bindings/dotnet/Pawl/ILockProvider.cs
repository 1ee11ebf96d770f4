namespace Pawl;

/// <summary>Acquires distributed locks. Thread-safe: share one instance.</summary>
/// <remarks>
/// Locks are reentrant along the call chain: after a method has awaited an acquire, that method and the code that it
/// calls can acquire the same name again. Other tasks wait, even those of the same HTTP request. An acquire of a
/// semaphore, or with a timeout of zero, never re-enters this way.
/// </remarks>
public interface ILockProvider
{
    /// <summary>Waits for a lock without blocking a thread.</summary>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="timeout">
    /// How long to wait for a busy lock. Over 7 days means <see cref="Timeout.InfiniteTimeSpan"/>. Null selects
    /// <see cref="PawlOptions.WaitTimeout"/>, or zero if the request has a <see cref="LockRequest.MinHold"/>. The
    /// timeout limits only the time in the wait queue. Every acquire makes one full attempt, so with the default
    /// settings a call can take 8.5 s if the store does not reply.
    /// </param>
    /// <param name="cancellationToken">Cancels the wait. It has no effect once the lock is acquired.</param>
    /// <returns>The held lock. It is renewed until you dispose it, or until its maximum hold time.</returns>
    /// <exception cref="LockBusyException">Another owner held the lock for the whole timeout.</exception>
    /// <exception cref="LockStoreException">The store was still failing when the timeout ended.</exception>
    /// <exception cref="LockLostException">
    /// The call would re-enter a lock that the calling code has already lost.
    /// </exception>
    /// <exception cref="LockUsageException">The request is invalid, or the store does not support it.</exception>
    /// <exception cref="OperationCanceledException">The wait was canceled.</exception>
    /// <exception cref="ObjectDisposedException">The provider was disposed.</exception>
    PendingLock<ILockHandle> AcquireAsync(
        LockRequest request, TimeSpan? timeout = null, CancellationToken cancellationToken = default);

    /// <summary>Acquires a lock if it is free, or becomes free within the timeout.</summary>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="timeout">
    /// How long to wait for a busy lock. Over 7 days means <see cref="Timeout.InfiniteTimeSpan"/>. The default, zero,
    /// tries once. Even a single try can take 8.5 s with the default settings, if the store does not reply.
    /// </param>
    /// <param name="cancellationToken">Cancels the wait. It has no effect once the lock is acquired.</param>
    /// <returns>The held lock, or null if it is busy. A store outage throws, and never returns null.</returns>
    /// <exception cref="LockStoreException">The store was still failing when the timeout ended.</exception>
    /// <exception cref="LockLostException">
    /// The call would re-enter a lock that the calling code has already lost.
    /// </exception>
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
