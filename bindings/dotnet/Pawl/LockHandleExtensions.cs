using System.Data.Common;

namespace Pawl;

/// <summary>Fencing for locks that are stored in PostgreSQL.</summary>
public static class LockHandleExtensions
{
    /// <summary>
    /// Makes a transaction check a lock that is stored in the same PostgreSQL database. If the check passes, the lock
    /// passes to nobody else until the transaction ends, even if this process is paused.
    /// </summary>
    /// <remarks>
    /// Call it at any point before the commit, and again after a rollback to an earlier savepoint. It covers every name
    /// of the lock. Other errors of the database, such as SQLSTATE 40001, pass through as <see cref="DbException"/>.
    /// With another store or database, use <see cref="Fence"/>.
    /// </remarks>
    /// <exception cref="LockLostException">The work must stop. Roll back.</exception>
    /// <exception cref="LockUsageException">There is no open transaction, or its database is not the lock's store.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    /// <exception cref="ArgumentException">The handle is a mock.</exception>
    public static async Task AssertHeldAsync(
        this ILockHandle handle, DbTransaction transaction, CancellationToken cancellationToken = default) =>
        await Unwrap(handle).AssertHeldAsync(transaction, blocking: false, cancellationToken).ConfigureAwait(false);

    /// <summary>The same check on a connection that takes part in the current <c>TransactionScope</c>.</summary>
    /// <remarks>A closed connection is opened, which enlists it, and is closed again.</remarks>
    /// <inheritdoc cref="AssertHeldAsync(ILockHandle, DbTransaction, CancellationToken)" path="/exception"/>
    public static async Task AssertHeldAsync(
        this ILockHandle handle, DbConnection connection, CancellationToken cancellationToken = default) =>
        await Unwrap(handle).AssertHeldAsync(connection, blocking: false, cancellationToken).ConfigureAwait(false);

    /// <inheritdoc cref="AssertHeldAsync(ILockHandle, DbTransaction, CancellationToken)"/>
    public static void AssertHeld(this ILockHandle handle, DbTransaction transaction) =>
        Unwrap(handle).AssertHeldAsync(transaction, blocking: true, default).GetAwaiter().GetResult();

    /// <inheritdoc cref="AssertHeldAsync(ILockHandle, DbConnection, CancellationToken)"/>
    public static void AssertHeld(this ILockHandle handle, DbConnection connection) =>
        Unwrap(handle).AssertHeldAsync(connection, blocking: true, default).GetAwaiter().GetResult();

    private static LockHandle Unwrap(ILockHandle handle)
    {
        ArgumentNullException.ThrowIfNull(handle);
        return LockHandle.Of(handle) ?? throw new ArgumentException(
            $"The handle is a {handle.GetType().Name}, but AssertHeld needs one that LockProvider has returned.", nameof(handle));
    }
}
