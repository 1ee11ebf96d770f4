namespace Pawl;

/// <summary>Runs a delegate under a lock, and throws if the lock is lost before the delegate has finished.</summary>
public static class LockProviderExtensions
{
    /// <summary>Acquires a lock, runs the work, and releases the lock.</summary>
    /// <remarks>
    /// <b>Commit inside the work.</b> The lock is released when the work returns, or when a surrounding
    /// <c>TransactionScope</c> or EF Core transaction ends. If the caller or a unit of work commits after that, the
    /// next holder can read old data. Use <see cref="IScopedLocks"/> in that case. If the work returns a lazy
    /// <c>IEnumerable</c>, it is enumerated under the lock, and the caller gets an array.
    /// </remarks>
    /// <param name="locks">The provider.</param>
    /// <param name="request">A lock name, or a <see cref="LockRequest"/> with options.</param>
    /// <param name="work">
    /// The code to run under the lock. Its token is canceled when the lock is lost, at the maximum hold time (see
    /// <see cref="PawlOptions.MaxHold"/>), and when the caller's token is canceled. Work that ignores the token keeps the lock only until the
    /// maximum hold time and <see cref="PawlOptions.Grace"/> have passed.
    /// </param>
    /// <param name="timeout">How long to wait for the lock, as in <see cref="ILockProvider.AcquireAsync"/>.</param>
    /// <param name="cancellationToken">Cancels the wait and the work.</param>
    /// <exception cref="LockLostException">
    /// The lock ended before the work did. This replaces the work's result or exception, and does not undo its effects.
    /// </exception>
    /// <exception cref="LockBusyException">Another owner held the lock for the whole timeout.</exception>
    /// <exception cref="LockStoreException">The store was still failing when the timeout ended.</exception>
    /// <exception cref="ArgumentException">
    /// The work's result is a task or another of .NET's awaitables, as in <c>async ct => WorkAsync(ct)</c>, which lacks
    /// an await. The result of <c>await Task.WhenAny(...)</c> is a task too. Or its type is lazy, such as
    /// <c>IQueryable</c> or <c>IAsyncEnumerable</c>. The lock is not acquired.
    /// </exception>
    /// <exception cref="LockUsageException">
    /// The result cannot be finished under the lock. It is a lazy sequence of more than 1,000,000 elements, or contains
    /// a running task, or a query that an array cannot replace, as in <c>Results.Ok(query)</c>.
    /// </exception>
    public static async Task<T> RunAsync<T>(this ILockProvider locks, LockRequest request,
        Func<ILockHandle, CancellationToken, Task<T>> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        WorkResult<T>.ThrowIfDeferred();
        // Do not add ConfigureAwait(false): the application's work must run in the caller's synchronization context.
        var handle = await locks.AcquireAsync(request, timeout, cancellationToken);
        return await RunAndReleaseAsync(handle, request, work, cancellationToken).ConfigureAwait(false);
    }

    /// <inheritdoc cref="RunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan?, CancellationToken)"/>
    public static Task<T> RunAsync<T>(this ILockProvider locks, LockRequest request,
        Func<CancellationToken, Task<T>> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default) =>
        locks.RunAsync(request, IgnoringHandle(work), timeout, cancellationToken);

    /// <inheritdoc cref="RunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan?, CancellationToken)"/>
    public static Task RunAsync(this ILockProvider locks, LockRequest request,
        Func<ILockHandle, CancellationToken, Task> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default) =>
        locks.RunAsync(request, ReturningTrue(work), timeout, cancellationToken);

    /// <inheritdoc cref="RunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan?, CancellationToken)"/>
    public static Task RunAsync(this ILockProvider locks, LockRequest request,
        Func<CancellationToken, Task> work, TimeSpan? timeout = null,
        CancellationToken cancellationToken = default) =>
        locks.RunAsync(request, IgnoringHandle(work), timeout, cancellationToken);

    /// <summary>Runs the work under a lock, unless the lock is busy. Without a timeout it tries once.</summary>
    /// <remarks>
    /// The work is canceled as in <c>RunAsync</c>. A busy lock does not prove that another caller is doing the work. If
    /// a reply of the store is lost, or no caller wins a majority on Redlock, all callers can find the lock busy. For
    /// work that must run, use <c>AddScheduledJob</c>.
    /// </remarks>
    /// <returns>Whether the work ran, and its result if it has one. It does not run if the lock is busy.</returns>
    /// <exception cref="LockLostException">The lock ended before the work did.</exception>
    /// <exception cref="LockStoreException">The store was still failing when the timeout ended.</exception>
    /// <exception cref="ArgumentException">
    /// The work's result is a task or another of .NET's awaitables, as in <c>async ct => WorkAsync(ct)</c>, which lacks
    /// an await. The result of <c>await Task.WhenAny(...)</c> is a task too. Or its type is lazy, such as
    /// <c>IQueryable</c> or <c>IAsyncEnumerable</c>. The lock is not acquired.
    /// </exception>
    /// <exception cref="LockUsageException">
    /// The result cannot be finished under the lock. It is a lazy sequence of more than 1,000,000 elements, or contains
    /// a running task, or a query that an array cannot replace, as in <c>Results.Ok(query)</c>.
    /// </exception>
    public static async Task<(bool Ran, T? Result)> TryRunAsync<T>(this ILockProvider locks, LockRequest request,
        Func<ILockHandle, CancellationToken, Task<T>> work, TimeSpan timeout = default,
        CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(work);
        WorkResult<T>.ThrowIfDeferred();
        var handle = await locks.TryAcquireAsync(request, timeout, cancellationToken);
        return handle is null ? default : (true, await RunAndReleaseAsync(handle, request, work, cancellationToken).ConfigureAwait(false));
    }

    /// <inheritdoc cref="TryRunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan, CancellationToken)"/>
    public static Task<(bool Ran, T? Result)> TryRunAsync<T>(this ILockProvider locks, LockRequest request,
        Func<CancellationToken, Task<T>> work, TimeSpan timeout = default,
        CancellationToken cancellationToken = default) =>
        locks.TryRunAsync(request, IgnoringHandle(work), timeout, cancellationToken);

    /// <inheritdoc cref="TryRunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan, CancellationToken)"/>
    public static async Task<bool> TryRunAsync(this ILockProvider locks, LockRequest request,
        Func<ILockHandle, CancellationToken, Task> work, TimeSpan timeout = default,
        CancellationToken cancellationToken = default) =>
        (await locks.TryRunAsync(request, ReturningTrue(work), timeout, cancellationToken).ConfigureAwait(false)).Ran;

    /// <inheritdoc cref="TryRunAsync{T}(ILockProvider, LockRequest, Func{ILockHandle, CancellationToken, Task{T}}, TimeSpan, CancellationToken)"/>
    public static Task<bool> TryRunAsync(this ILockProvider locks, LockRequest request,
        Func<CancellationToken, Task> work, TimeSpan timeout = default,
        CancellationToken cancellationToken = default) =>
        locks.TryRunAsync(request, IgnoringHandle(work), timeout, cancellationToken);

    /// <summary>Runs work as a scope, like an HTTP request or a scheduled run. It acquires no lock.</summary>
    /// <remarks>
    /// Use it around each message, job or test that begins an EF Core transaction. That transaction then keeps the locks
    /// that it may depend on, and all code that the work awaits can acquire them again.
    /// </remarks>
    public static Task<T> RunInScopeAsync<T>(this ILockProvider locks, Func<Task<T>> work)
    {
        ArgumentNullException.ThrowIfNull(locks);
        ArgumentNullException.ThrowIfNull(work);
        return WorkScope.RunAsync(work);
    }

    /// <inheritdoc cref="RunInScopeAsync{T}(ILockProvider, Func{Task{T}})"/>
    public static Task RunInScopeAsync(this ILockProvider locks, Func<Task> work)
    {
        ArgumentNullException.ThrowIfNull(work);
        return locks.RunInScopeAsync(async () =>
        {
            await work().ConfigureAwait(false);
            return true;
        });
    }

    private static async Task<T> RunAndReleaseAsync<T>(ILockHandle handle, LockRequest request,
        Func<ILockHandle, CancellationToken, Task<T>> work, CancellationToken cancellationToken)
    {
        // Find pawl's own handle now, for the reason of a loss. A decorator's wrapper cannot be unwrapped after the
        // release.
        var unwrapped = LockHandle.Of(handle) ?? handle;
        (unwrapped as LockHandle)?.MayBeReturned = false;
        T result;
        try
        {
            await using (handle.ConfigureAwait(false))
            {
                using var stop = CancellationTokenSource.CreateLinkedTokenSource(handle.LostToken, cancellationToken);
                stop.Token.ThrowIfCancellationRequested();
                result = await work(handle, stop.Token).ConfigureAwait(false);
                // The work may have committed, so the caller's token must not interrupt the enumeration of its result.
                result = WorkResult<T>.Finish(result, request, handle.LostToken);
            }
        }
        catch (Exception error) when (error is not LockLostException && handle.LostToken.IsCancellationRequested)
        {
            throw LossOf(unwrapped, error);
        }
        // Check for a loss only after the release, because the store's reply to the release can be the first sign that
        // the lock was lost during the work.
        return handle.LostToken.IsCancellationRequested ? throw LossOf(unwrapped, null) : result;
    }

    internal static LockLostException LossOf(ILockHandle handle, Exception? cause) =>
        LockHandle.Of(handle)?.CreateLostException(cause) ?? new("The lock was lost.", cause);

    private static Func<ILockHandle, CancellationToken, Task<bool>> ReturningTrue(
        Func<ILockHandle, CancellationToken, Task> work)
    {
        ArgumentNullException.ThrowIfNull(work);
        return async (handle, stop) =>
        {
            await work(handle, stop).ConfigureAwait(false);
            return true;
        };
    }

    private static Func<ILockHandle, CancellationToken, TTask> IgnoringHandle<TTask>(Func<CancellationToken, TTask> work)
    {
        ArgumentNullException.ThrowIfNull(work);
        return (_, stop) => work(stop);
    }
}
