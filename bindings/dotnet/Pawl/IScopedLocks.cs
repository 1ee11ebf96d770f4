namespace Pawl;

/// <summary>Acquires locks that last until the surrounding scope ends, and thus cover its commit. Thread-safe.</summary>
/// <remarks>
/// <c>AddPawl</c> registers it as a scoped service. With Pawl.AspNetCore, the scope of a request is its pipeline, and a
/// loss fails the request as it does with <c>[Lock]</c>. The run of a scheduled job is a scope too. Any other
/// dependency-injection scope needs <see cref="BindToScope"/>. Except in a request's own services, call
/// <see cref="ThrowIfLost"/> before the commit.
/// </remarks>
public interface IScopedLocks
{
    /// <summary>Canceled when any lock of the scope is lost, also one that is acquired later.</summary>
    /// <exception cref="ObjectDisposedException">The scope has ended.</exception>
    CancellationToken LostToken { get; }

    /// <summary>Declares that this dependency-injection scope serves one job or message, and ends after its commit.</summary>
    /// <remarks>
    /// Call it in the code that creates the scope or commits its work. Never call it in a shared service, which cannot know
    /// its scope: a lock that ends before the commit lets the next holder read old data. The call applies to all providers.
    /// It changes nothing in a request's own services, in a scheduled job, or when it is repeated.
    /// </remarks>
    /// <exception cref="InvalidOperationException">This service was resolved outside a scope.</exception>
    void BindToScope();

    /// <summary>Acquires a lock, runs the work, and holds the lock until the scope ends, even if the work fails.</summary>
    /// <remarks>
    /// A name that the scope already holds is not acquired again, and keeps its first options. Parallel calls in one
    /// scope run their work one at a time if they share a lock. Nested calls do not wait. Any other scope waits until
    /// this one has ended.
    /// </remarks>
    /// <param name="request">
    /// A lock name, or a <see cref="LockRequest"/> with options or several names. Duplicates count once.
    /// </param>
    /// <param name="work">
    /// Its token is canceled when the lock is lost, at the maximum hold time (180 s by default), and with
    /// <paramref name="cancellationToken"/>. Work that ignores the token keeps the lock only until the maximum hold
    /// time and <see cref="PawlOptions.Grace"/> have passed.
    /// </param>
    /// <param name="timeout">How long to wait for the lock, as in <see cref="ILockProvider.AcquireAsync"/>.</param>
    /// <param name="cancellationToken">Cancels the wait and the work.</param>
    /// <exception cref="LockLostException">The lock is lost. This replaces the work's result or exception.</exception>
    /// <exception cref="LockBusyException">Another owner or task held the lock for the whole timeout.</exception>
    /// <exception cref="LockStoreException">The store failed until the timeout.</exception>
    /// <exception cref="LockUsageException">The request is invalid.</exception>
    /// <exception cref="InvalidOperationException">The scope needs <see cref="BindToScope"/>, or has ended.</exception>
    Task RunAndHoldAsync(LockRequest request, Func<CancellationToken, Task> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default);

    /// <inheritdoc cref="RunAndHoldAsync"/>
    /// <remarks>It calls the overload without a result, so a mock needs only that one.</remarks>
    sealed async Task<T> RunAndHoldAsync<T>(LockRequest request, Func<CancellationToken, Task<T>> work,
        TimeSpan? timeout = null, CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        T result = default!;
        await RunAndHoldAsync(request, StoreResultAsync, timeout, cancellationToken).ConfigureAwait(false);
        return result;

        async Task StoreResultAsync(CancellationToken stop) => result = await work(stop).ConfigureAwait(false);
    }

    /// <summary>The blocking form of <see cref="RunAndHoldAsync"/>. The work runs on the caller's thread.</summary>
    /// <remarks>
    /// Each waiting pool thread raises the pool's minimum by one, so that the holder finds a thread for its commit. With
    /// 100 such waiters in the process, a further call fails with <see cref="LockBusyException"/> instead of waiting.
    /// </remarks>
    /// <inheritdoc cref="RunAndHoldAsync"/>
    void RunAndHold(LockRequest request, Action<CancellationToken> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default);

    /// <inheritdoc cref="RunAndHold"/>
    /// <remarks>It calls the overload without a result, so a mock needs only that one.</remarks>
    /// <exception cref="ArgumentException">The work returns a task.</exception>
    sealed T RunAndHold<T>(LockRequest request, Func<CancellationToken, T> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        if (typeof(T).Namespace == typeof(Task).Namespace && !typeof(T).IsEnum)
            throw new ArgumentException("The work returns a task, which RunAndHold would not await. Call RunAndHoldAsync.", nameof(work));
        T result = default!;
        RunAndHold(request, StoreResult, timeout, cancellationToken);
        return result;

        void StoreResult(CancellationToken stop) => result = work(stop);
    }

    /// <summary>Gets a held lock, with the fencing token of that name. Do not dispose it.</summary>
    /// <exception cref="InvalidOperationException">The scope does not hold the name.</exception>
    ILockHandle GetLock(string name);

    /// <summary>Checks all locks of the scope, if it has any. Does not contact the store.</summary>
    /// <exception cref="LockLostException">Do not commit.</exception>
    /// <exception cref="LockStoreException">A clock jumped, and the store has not yet confirmed a lock.</exception>
    /// <exception cref="ObjectDisposedException">The scope has ended.</exception>
    void ThrowIfLost();
}
