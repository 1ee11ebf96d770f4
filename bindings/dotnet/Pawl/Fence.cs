using System.Data;
using System.Data.Common;
using System.Diagnostics.CodeAnalysis;
using System.Transactions;

namespace Pawl;

/// <summary>A kind of database that <see cref="Fence"/> supports.</summary>
public enum SqlDialect
{
    /// <summary>SQLite 3.24 or later.</summary>
    Sqlite = Native.SQL_SQLITE,

    /// <summary>PostgreSQL.</summary>
    PostgreSql = Native.SQL_POSTGRESQL,

    /// <summary>MySQL or MariaDB, with InnoDB.</summary>
    MySql = Native.SQL_MYSQL,

    /// <summary>SQL Server. Experimental: its statements have never been run on a server.</summary>
    /// <remarks>To try it, set <see cref="Fence.Dialect"/> and suppress PAWL004.</remarks>
    [Experimental("PAWL004")]
    SqlServer = Native.SQL_SQLSERVER,
}

/// <summary>Makes a SQL database reject the writes of a holder that has lost its lock. Immutable.</summary>
/// <remarks>
/// <para>
/// Call <c>Claim</c> before you read the data. It records the holder's fencing token in the table pawl_fence. Then call
/// <c>Check</c> in the transaction that writes. The check fails if a later holder has claimed the resource in the
/// meantime. After a rejection, the lock counts as lost for the handle and for the holders that it re-enters.
/// </para>
/// <para>
/// The methods do not commit. If the connection is closed, they open it and close it again. Database errors pass
/// through as <see cref="DbException"/>.
/// </para>
/// </remarks>
public sealed class Fence
{
    private readonly ILockHandle handle;
    private readonly LockHandle? unwrapped; // null for a mock
    private readonly LockHandle.Grant[] grants;
    private readonly string resource, owner;
    private readonly long token;

    /// <summary>Creates a fence for one lock holder and one resource. Does not contact the database.</summary>
    /// <param name="handle">The handle of an exclusive lock.</param>
    /// <param name="resource">
    /// The name of the protected data, at most 512 UTF-8 bytes. Default: <see cref="ILockHandle.Name"/>. All writers of
    /// a resource must use the same lock. If the resource is one of the names of a multi-key lock, the fence uses the
    /// fencing token of that name.
    /// </param>
    /// <exception cref="ArgumentException">The handle is a reader or a permit of a semaphore.</exception>
    /// <exception cref="ObjectDisposedException">The handle was disposed.</exception>
    public Fence(ILockHandle handle, string? resource = null)
    {
        ArgumentNullException.ThrowIfNull(handle);
        unwrapped = LockHandle.Of(handle);
        grants = unwrapped?.GetGrants() ?? [];
        var request = unwrapped?.Request;
        if (request is { Mode: not LockMode.Exclusive })
        {
            throw new ArgumentException(
                $"Lock '{Printable.Escape(request.ToString())}': only an exclusive lock can fence, because other holders run concurrently.",
                nameof(handle));
        }
        this.handle = handle;
        this.resource = resource ?? handle.Name;
        (owner, token) = (handle.Owner.ToString(), handle.FencingToken);
        if (request?.Names.Contains(this.resource) == true)
            token = handle.GetFencingToken(this.resource);
        if (request?.Names.Count > 1)
            owner = unwrapped!.OwnerOf(request.Names.Contains(this.resource) ? this.resource : handle.Name);
    }

    /// <summary>
    /// The kind of database. By default it is detected from the type of the connection. Set it if the connection is a
    /// wrapper, such as a profiler's, whose type pawl does not know.
    /// </summary>
    public SqlDialect? Dialect { get; init; }

    /// <summary>Gets the statement that creates the table pawl_fence if it is missing, for a migration.</summary>
    public static string GetCreateTableSql(SqlDialect dialect) => GetSql(dialect, Native.SQL_TABLE);

    /// <summary>Creates the table pawl_fence if it is missing. Run it once, from one process.</summary>
    /// <exception cref="NotSupportedException">
    /// The connection's type is unknown. Use <see cref="GetCreateTableSql"/>.
    /// </exception>
    public static async Task CreateTableAsync(DbConnection connection, CancellationToken cancellationToken = default)
    {
        ArgumentNullException.ThrowIfNull(connection);
        using var command = connection.CreateCommand();
        command.CommandText = GetCreateTableSql(DialectOf(connection));
        await MatchesRowAsync(connection, command, blocking: false, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>
    /// Records this holder's fencing token for the resource, so that the checks of all earlier holders fail from now
    /// on. Call it before you read the data, and before the transaction begins.
    /// </summary>
    /// <exception cref="LockLostException">
    /// A later holder has already claimed the resource, or the handle has lost its lock.
    /// </exception>
    /// <exception cref="NotSupportedException">The connection's type is unknown. Set <see cref="Dialect"/>.</exception>
    public Task ClaimAsync(DbConnection connection, CancellationToken cancellationToken = default) =>
        ClaimAsync(Target.Of(connection), blocking: false, cancellationToken);

    /// <summary>
    /// Records this holder's fencing token for the resource, so that the checks of all earlier holders fail. Call it
    /// before the transaction has read anything.
    /// </summary>
    /// <remarks>
    /// The next holder's claim waits until this transaction has ended, even if this process is paused.
    /// </remarks>
    /// <inheritdoc cref="ClaimAsync(DbConnection, CancellationToken)" path="/exception"/>
    public Task ClaimAsync(DbTransaction transaction, CancellationToken cancellationToken = default) =>
        ClaimAsync(Target.Of(transaction), blocking: false, cancellationToken);

    /// <summary>
    /// Verifies that this holder still has the latest claim on the resource, and blocks new claims until the
    /// transaction ends. Call it at any point before the commit.
    /// </summary>
    /// <exception cref="LockLostException">This holder does not have the latest claim. Roll back.</exception>
    /// <exception cref="NotSupportedException">The connection's type is unknown. Set <see cref="Dialect"/>.</exception>
    public Task CheckAsync(DbTransaction transaction, CancellationToken cancellationToken = default) =>
        CheckAsync(Target.Of(transaction), blocking: false, cancellationToken);

    /// <summary>
    /// Verifies that this holder still has the latest claim on the resource, on a connection that takes part in the
    /// current <see cref="TransactionScope"/>.
    /// </summary>
    /// <exception cref="LockLostException">
    /// This holder does not have the latest claim. Do not complete the scope.
    /// </exception>
    /// <exception cref="InvalidOperationException">There is no ambient transaction.</exception>
    /// <exception cref="NotSupportedException">The connection's type is unknown. Set <see cref="Dialect"/>.</exception>
    public Task CheckAsync(DbConnection connection, CancellationToken cancellationToken = default) =>
        CheckAsync(Target.InAmbientTransaction(connection), blocking: false, cancellationToken);

    /// <inheritdoc cref="ClaimAsync(DbConnection, CancellationToken)"/>
    public void Claim(DbConnection connection) =>
        ClaimAsync(Target.Of(connection), blocking: true, default).GetAwaiter().GetResult();

    /// <inheritdoc cref="ClaimAsync(DbTransaction, CancellationToken)"/>
    public void Claim(DbTransaction transaction) =>
        ClaimAsync(Target.Of(transaction), blocking: true, default).GetAwaiter().GetResult();

    /// <inheritdoc cref="CheckAsync(DbTransaction, CancellationToken)"/>
    public void Check(DbTransaction transaction) =>
        CheckAsync(Target.Of(transaction), blocking: true, default).GetAwaiter().GetResult();

    /// <inheritdoc cref="CheckAsync(DbConnection, CancellationToken)"/>
    public void Check(DbConnection connection) =>
        CheckAsync(Target.InAmbientTransaction(connection), blocking: true, default).GetAwaiter().GetResult();

    // The methods below serve both the synchronous and the asynchronous API. If `blocking` is true, they make only
    // synchronous calls, and return a completed task.
    private async Task ClaimAsync(Target target, bool blocking, CancellationToken cancellationToken)
    {
        var claimed = await RunAsync(target, Native.SQL_CLAIM, blocking, cancellationToken).ConfigureAwait(false);
        // MySQL's row count does not show whether the claim succeeded, so verify the claim with a second statement.
        if ((Dialect ?? DialectOf(target.Connection)) == SqlDialect.MySql)
            claimed = await RunAsync(target, Native.SQL_CHECK, blocking, cancellationToken).ConfigureAwait(false);
        if (!claimed)
            throw Reject();
        // If a clean-up job has deleted a later holder's row from pawl_fence, even a holder that has lost its lock can
        // claim again. Check the handle too, or that holder would continue with data that it read before the loss.
        handle.ThrowIfLost();
    }

    private async Task CheckAsync(Target target, bool blocking, CancellationToken cancellationToken)
    {
        if (!await RunAsync(target, Native.SQL_CHECK, blocking, cancellationToken).ConfigureAwait(false))
            throw Reject();
        // After a rejection, the database can still accept another resource or another transaction. That work would
        // commit, and then be reported as failed.
        if (unwrapped is { IsRejected: true })
            throw unwrapped.CreateLostException(null);
    }

    private async Task<bool> RunAsync(Target target, int statement, bool blocking, CancellationToken cancellationToken)
    {
        using var command = target.Connection.CreateCommand();
        command.Transaction = target.Transaction;
        command.CommandText = GetSql(Dialect ?? DialectOf(target.Connection), statement);
        Bind(command, 1, "@resource", resource);
        Bind(command, 2, "@token", token);
        Bind(command, 3, "@owner", owner);
        return await MatchesRowAsync(target.Connection, command, blocking, cancellationToken).ConfigureAwait(false);
    }

    /// <summary>
    /// Adds a named parameter to the command. If libpawl's SQL has a numbered placeholder for it ($1 or ?1), the name
    /// replaces that placeholder, because all ADO.NET providers support named parameters.
    /// </summary>
    private static void Bind(DbCommand command, int number, string name, object value)
    {
        command.CommandText = command.CommandText.Replace($"${number}", name).Replace($"?{number}", name);
        var parameter = command.CreateParameter();
        (parameter.ParameterName, parameter.Value) = (name, value);
        command.Parameters.Add(parameter);
    }

    /// <summary>Runs a command, and returns whether it changed or returned a row.</summary>
    internal static async Task<bool> MatchesRowAsync(
        DbConnection connection, DbCommand command, bool blocking, CancellationToken cancellationToken)
    {
        var wasClosed = connection.State == ConnectionState.Closed;
        if (wasClosed && blocking)
            connection.Open();
        else if (wasClosed)
            await connection.OpenAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            using var reader = blocking
                ? command.ExecuteReader()
                : await command.ExecuteReaderAsync(cancellationToken).ConfigureAwait(false);
            return reader.HasRows || reader.RecordsAffected == 1;
        }
        finally
        {
            if (wasClosed)
                connection.Close();
        }
    }

    private static string GetSql(SqlDialect dialect, int statement) => Enum.IsDefined(dialect)
        ? Native.Text(Native.pawl_fence_sql((int)dialect, statement))
        : throw new ArgumentOutOfRangeException(nameof(dialect), dialect, "Not a member of SqlDialect.");

    private static SqlDialect DialectOf(DbConnection connection) => connection.GetType().Name switch
    {
        "SqliteConnection" or "SQLiteConnection" => SqlDialect.Sqlite,
        "NpgsqlConnection" => SqlDialect.PostgreSql,
        "MySqlConnection" => SqlDialect.MySql,
        "SqlConnection" => throw new NotSupportedException(
            "Fencing on SQL Server is experimental: its statements have never been run. To try it, pass"
            + " SqlDialect.SqlServer to Fence.Dialect and GetCreateTableSql, and suppress PAWL004."),
        var name => throw new NotSupportedException(
            $"{name} is not a known connection to PostgreSQL, MySQL or SQLite. Set Fence.Dialect."),
    };

    private LockLostException Reject()
    {
        unwrapped?.Reject(grants);
        return new($"Lock '{handle.Name}' was lost: the fencing token {token} does not have the latest claim on '{resource}'.")
        {
            LockName = handle.Name,
            Reason = LockLossReason.Fenced,
        };
    }

    /// <summary>
    /// The connection on which a fencing statement runs, and its explicit transaction if there is one.
    /// </summary>
    private readonly record struct Target(DbConnection Connection, DbTransaction? Transaction)
    {
        public static Target Of(DbConnection connection)
        {
            ArgumentNullException.ThrowIfNull(connection);
            return new(connection, null);
        }

        public static Target Of(DbTransaction transaction)
        {
            ArgumentNullException.ThrowIfNull(transaction);
            return new(transaction.Connection ?? throw new InvalidOperationException("The transaction has ended."), transaction);
        }

        public static Target InAmbientTransaction(DbConnection connection) =>
            System.Transactions.Transaction.Current is not null ? Of(connection)
            : throw new InvalidOperationException(
                "A check protects nothing outside the transaction that writes. Pass that DbTransaction, or call it "
                + "inside the TransactionScope.");
    }
}
