using System.Data.Common;
using System.Text;

namespace Pawl.Handles;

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
            // A failed check alone proves no loss: a transaction whose snapshot is older than the grant fails too, and
            // its retry can succeed.
            if (error.SqlState == NotHeld && !IsLost && (await ConfirmAsync(blocking).ConfigureAwait(false)).Code == Native.ENOTLOCKED)
                Reject(GetGrants());
            throw Translate(error);
        }
    }

    // Queries the store on pawl's own connection. ENOTLOCKED means that a grant has ended, and an error proves nothing.
    private Task<Result> ConfirmAsync(bool blocking)
    {
        var call = NativeCall.Start(provider.Client.Pointer, blocking, pointer, StartConfirm);
        return blocking ? Task.FromResult(call.Result) : call;
    }

    private static unsafe int StartConfirm(LockPointer pointer, nint arg) =>
        Native.pawl_lock_confirm_async(pointer, &NativeCall.OnDone, arg);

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
        LockUsageException.For(request, $"Lock '{request}': {reason}.", cause);
}
