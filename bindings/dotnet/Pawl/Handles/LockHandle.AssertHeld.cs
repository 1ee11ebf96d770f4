using System.Data.Common;
using System.Text;

namespace Pawl;

// Implements AssertHeld, which checks a lock inside the application's own PostgreSQL transaction. libpawl generates the
// SQL, and this file runs it and translates its errors.
internal sealed partial class LockHandle
{
    // The SQLSTATE error codes with which PostgreSQL rejects the check. PW001 is raised by pawl's own SQL.
    private const string NotHeld = "PW001", NoTransaction = "25P01", NoSchema = "3F000";

    public Task AssertHeldAsync(DbTransaction transaction, bool blocking, CancellationToken cancellationToken) =>
        AssertHeldAsync(CreateCommand(transaction), blocking, cancellationToken);

    public Task AssertHeldAsync(DbConnection connection, bool blocking, CancellationToken cancellationToken) =>
        AssertHeldAsync(CreateCommand(connection), blocking, cancellationToken);

    private static DbCommand CreateCommand(DbConnection connection)
    {
        ArgumentNullException.ThrowIfNull(connection);
        return connection.CreateCommand();
    }

    private DbCommand CreateCommand(DbTransaction transaction)
    {
        ArgumentNullException.ThrowIfNull(transaction);
        try
        {
            var command = CreateCommand(transaction.Connection ?? throw new InvalidOperationException());
            command.Transaction = transaction;
            return command;
        }
        catch (InvalidOperationException error)
        {
            // For a transaction that has ended, Npgsql throws from transaction.Connection or command.Transaction.
            throw CreateUsageException("the transaction has ended", error);
        }
    }

    // Runs the check, and disposes the command. If `blocking` is true, it runs synchronously and returns a completed
    // task.
    private async Task AssertHeldAsync(DbCommand command, bool blocking, CancellationToken cancellationToken)
    {
        using var _ = command;
        command.CommandText = GetAssertSql();
        // After the maximum hold time, the lock stays in the database for a grace period, so the SQL check would pass.
        // Throw now. Otherwise the work would commit, and only then be reported as failed.
        if (IsLost)
            throw CreateLostException(null);
        try
        {
            await Fence.MatchesRowAsync(command.Connection!, command, blocking, cancellationToken).ConfigureAwait(false);
        }
        catch (DbException error) when (error.SqlState is NotHeld or NoTransaction or NoSchema)
        {
            var grants = GetGrants();
            if (error.SqlState == NotHeld && !IsLost && await HasOneEndedAsync(grants, blocking).ConfigureAwait(false) == true)
                Reject(grants);
            throw Translate(error);
        }
    }

    // Returns whether the store, on pawl's own connection, shows that one of the grants has ended. A failed check alone
    // does not prove that: a transaction whose snapshot is older than the grant fails too, and its retry can succeed.
    // Returns null if the store does not reply, which proves no loss.
    private async Task<bool?> HasOneEndedAsync(Grant[] grants, bool blocking)
    {
        try
        {
            foreach (var grant in grants)
            {
                var info = await provider.InspectCoreAsync(grant.Name, blocking).ConfigureAwait(false);
                var mayBeHeld = info is not null && (info.HolderCount > info.Holders.Count
                    || info.Holders.Any(holder => holder.FencingToken == grant.Token && holder.State != LockHolderState.InTransaction));
                if (!mayBeHeld)
                    return true;
            }
        }
        catch (Exception error) when (error is PawlException or ObjectDisposedException)
        {
            return null;
        }
        return false;
    }

    private string GetAssertSql()
    {
        var length = Native.pawl_lock_assert_sql(pointer, [], 0);
        Result.Of(length).ThrowIfFailed(request.ToString());
        var text = new byte[length + 1];
        Native.pawl_lock_assert_sql(pointer, text, (nuint)text.Length);
        return Encoding.ASCII.GetString(text, 0, length);
    }

    private PawlException Translate(DbException error) => error.SqlState switch
    {
        NoTransaction => CreateUsageException(
            "the check protects nothing outside a transaction. Pass the DbTransaction that writes, or open the "
            + "connection inside the TransactionScope", error),
        NoSchema => CreateUsageException("the transaction's database is not the one that stores the lock", error),
        _ when IsLost => CreateLostException(error),
        _ => new LockLostException(
            $"Lock '{request}' was lost: the transaction does not see its grant. This also happens if the transaction "
            + "is in another database, or its snapshot is older than the grant.", error)
        {
            LockName = request.ToString(),
            Reason = LockLossReason.Fenced,
        },
    };

    private LockUsageException CreateUsageException(string reason, Exception cause) =>
        new($"Lock '{request}': {reason}.", cause) { LockName = request.ToString() };
}
