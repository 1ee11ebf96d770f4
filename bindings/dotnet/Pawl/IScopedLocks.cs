namespace Pawl;

/// <summary>
/// Acquires locks that are held until the surrounding request, job or scope ends. They therefore also protect a commit
/// that happens after the calling method has returned. Thread-safe.
/// </summary>
/// <remarks>
/// <para>
/// <c>AddPawl</c> registers this interface as a scoped service. With Pawl.AspNetCore, the locks of an HTTP request are
/// released when its middleware pipeline ends, and a lost lock fails the request, as it does with <c>[Lock]</c>. The
/// locks of a scheduled job are released when its run ends. In any other dependency-injection scope, call
/// <see cref="BindToScope"/> first.
/// </para>
/// <para>
/// In an HTTP request's own scope, a loss cancels <c>RequestAborted</c>, and is thrown when the endpoint returns.
/// Pass that token to a commit inside the endpoint. Before any other commit, call <see cref="ThrowIfLost"/>. That
/// includes a commit in a filter or in middleware, because other code may have caught the exception.
/// </para>
/// </remarks>
public interface IScopedLocks
{
    /// <summary>
    /// Canceled when any lock of the scope is lost, including a lock that is acquired after you read this token.
    /// It does not cover a lock with <c>LockScope.Action</c>: use <c>RequestAborted</c> for that lock.
    /// </summary>
    /// <exception cref="ObjectDisposedException">The scope has ended.</exception>
    CancellationToken LostToken { get; }

    /// <summary>
    /// Allows this dependency-injection scope to hold locks, which are released when it is disposed. By calling it, you
    /// declare that the scope serves one job or message, and is disposed only after the commit. The calling method also
    /// becomes a scope for transactions, as with <c>RunInScopeAsync</c>.
    /// </summary>
    /// <remarks>
    /// Call it in the code that creates the scope or commits its work. Never call it in a shared service, which cannot
    /// know how long its scope lasts: a lock that is released before the commit lets the next holder read old data. One
    /// call applies to all lock providers. The call has no effect in an HTTP request's own scope, in a scheduled job,
    /// or when it is repeated.
    /// </remarks>
    /// <exception cref="InvalidOperationException">This service was resolved outside a scope.</exception>
    void BindToScope();

    /// <summary>
    /// Acquires a lock, runs the work, and holds the lock until the scope ends, even if the work fails.
    /// </summary>
    /// <remarks>
    /// If the scope already holds a name, the name is not acquired again, and keeps the options of its first acquire.
    /// Parallel calls in one scope run their work one at a time if they need the same lock, unless the scope holds it
    /// as a reader. Nested calls do not wait. Another scope that needs the lock in a conflicting mode waits until this
    /// scope has ended.
    /// </remarks>
    /// <param name="request">
    /// A lock name, or a <see cref="LockRequest"/> with options or several names. Duplicates count once.
    /// </param>
    /// <param name="work">
    /// The code to run under the lock. Its token is canceled when the lock is lost, at the maximum hold time (see
    /// <see cref="PawlOptions.MaxHold"/>), and when the caller's token is canceled. Work that ignores the token keeps the lock only until the
    /// maximum hold time and <see cref="PawlOptions.Grace"/> have passed.
    /// </param>
    /// <param name="timeout">How long to wait for the lock, as in <see cref="ILockProvider.AcquireAsync"/>.</param>
    /// <param name="cancellationToken">Cancels the wait and the work.</param>
    /// <exception cref="LockLostException">The lock is lost. This replaces the work's result or exception.</exception>
    /// <exception cref="LockBusyException">Another owner or task held the lock for the whole timeout.</exception>
    /// <exception cref="LockStoreException">The store was still failing when the timeout ended.</exception>
    /// <exception cref="LockUsageException">The request is invalid.</exception>
    /// <exception cref="InvalidOperationException">The scope needs <see cref="BindToScope"/>, or has ended.</exception>
    Task RunAndHoldAsync(LockRequest request, Func<CancellationToken, Task> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default);

    /// <inheritdoc cref="RunAndHoldAsync"/>
    /// <remarks>
    /// This overload returns the work's result. It is built on the overload without a result, so a mock only needs to
    /// set up that one.
    /// </remarks>
    /// <exception cref="ArgumentException">
    /// The work's result is a task or another of .NET's awaitables, as in <c>async ct => WorkAsync(ct)</c>, which lacks
    /// an await. The result of <c>await Task.WhenAny(...)</c> is a task too. The lock is not acquired.
    /// </exception>
    sealed async Task<T> RunAndHoldAsync<T>(LockRequest request, Func<CancellationToken, Task<T>> work,
        TimeSpan? timeout = null, CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        WorkResult<T>.ThrowIfAwaitable();
        T result = default!;
        await RunAndHoldAsync(request, StoreResultAsync, timeout, cancellationToken).ConfigureAwait(false);
        return result;

        async Task StoreResultAsync(CancellationToken stop) => result = await work(stop).ConfigureAwait(false);
    }

    /// <summary>The blocking form of <see cref="RunAndHoldAsync"/>. The work runs on the caller's thread.</summary>
    /// <remarks>
    /// While a thread pool thread waits here, pawl raises the pool's minimum size by one. Otherwise the waiters could
    /// block all threads, and leave none for the holder's commit. If 100 pool threads of the process are already
    /// waiting, a further call for a busy lock throws <see cref="LockBusyException"/> instead of waiting.
    /// </remarks>
    /// <inheritdoc cref="RunAndHoldAsync"/>
    void RunAndHold(LockRequest request, Action<CancellationToken> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default);

    /// <inheritdoc cref="RunAndHold"/>
    /// <remarks>
    /// This overload returns the work's result. It is built on the overload without a result, so a mock only needs to
    /// set up that one.
    /// </remarks>
    /// <exception cref="ArgumentException">
    /// The work returns a task or another of .NET's awaitables. The lock is not acquired.
    /// </exception>
    sealed T RunAndHold<T>(LockRequest request, Func<CancellationToken, T> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        WorkResult<T>.ThrowIfAwaitable("Call RunAndHoldAsync, and await the task inside the work.");
        T result = default!;
        RunAndHold(request, StoreResult, timeout, cancellationToken);
        return result;

        void StoreResult(CancellationToken stop) => result = work(stop);
    }

    /// <summary>
    /// Gets the handle of a lock that the scope holds. Its fencing token is that of the given name, even in a multi-key
    /// lock. Do not dispose the handle: the scope releases it.
    /// </summary>
    /// <exception cref="InvalidOperationException">The scope does not hold the name.</exception>
    ILockHandle GetLock(string name);

    /// <summary>
    /// Throws if any lock of the scope is lost. Call it before the commit. Does not contact the store.
    /// </summary>
    /// <exception cref="LockLostException">A lock is lost. Do not commit.</exception>
    /// <exception cref="LockStoreException">
    /// A lock may have expired early, for example after a clock jump, and the store has not yet confirmed that it is
    /// still held.
    /// </exception>
    /// <exception cref="ObjectDisposedException">The scope has ended.</exception>
    void ThrowIfLost();
}
