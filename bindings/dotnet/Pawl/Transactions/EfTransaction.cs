using System.Collections.Immutable;
using System.Data;
using System.Data.Common;
using System.Runtime.CompilerServices;

namespace Pawl.Transactions;

/// <summary>Identifies the data that a statement of EF Core can reach.</summary>
internal readonly record struct EfTarget(Type? Context, string? Server, string? Database);

/// <summary>A transaction that EF Core has begun or was given. <see cref="EfListener"/> reports its events.</summary>
internal sealed class EfTransaction : TransactionLocks
{
    // Npgsql uses one object for all transactions of a connection, so this has the latest transaction of each object.
    private static readonly ConditionalWeakTable<DbTransaction, EfTransaction> Latest = [];
    private static int openCount, hidingCount;

    private readonly DbTransaction transaction;
    private readonly Guid? id; // null if the application has begun the transaction through ADO.NET
    private ImmutableHashSet<EfTarget> targets = [];
    private LockTransactions? outsider; // see RecordDriverStatement
    private StateChangeEventHandler? onStateChange;
    private bool isCommitting;

    private EfTransaction(DbTransaction transaction, DbConnection? connection, Guid? id)
    {
        (this.transaction, Connection, this.id) = (transaction, connection, id);
        Session = DriverListener.AddSession(this);
        Count(1);
    }

    /// <summary>Whether a transaction is open that has begun outside any scope.</summary>
    public static bool IsAnyOpen => openCount > 0;

    /// <summary>Whether pawl may not see the statements of such a transaction.</summary>
    public static bool IsAnyHiding => hidingCount > 0;

    public DbConnection? Connection { get; }

    /// <summary>The server's number of the connection, if the driver's activities name it.</summary>
    public int? Session { get; }

    /// <summary>True once pawl has seen a statement, which it does only under a lock.</summary>
    public bool HasRunStatement { get; set; }

    /// <summary>True once code outside its scope has used it, such as a worker, which does not show the locks of its caller.</summary>
    public bool IsUsedElsewhere { get; set; }

    public override bool HidesStatements => IsUsedElsewhere || (Session is null && !DriverListener.IsSqlClient(Connection));

    // EF Core raises no event if the application ends the transaction through ADO.NET.
    public override bool IsOpen
    {
        get
        {
            if (!HasEnded && (ConnectionOf(transaction) is not { } current || current != Connection || NpgsqlInternals.StatusOf(current) == "Idle"))
                End();
            return !HasEnded;
        }
    }

    public static EfTransaction? Of(DbTransaction? transaction) =>
        transaction is not null && Latest.TryGetValue(transaction, out var found) && !found.HasEnded ? found : null;

    /// <param name="transaction">The driver's transaction.</param>
    /// <param name="id">EF Core's id if it has begun the transaction, or null after <c>UseTransaction</c>.</param>
    public static void OnBegun(DbTransaction transaction, Guid? id)
    {
        var (known, connection) = (Of(transaction), ConnectionOf(transaction));
        // Several contexts can be given one transaction. But if Npgsql has not even sent its BEGIN, the known one is older.
        if (known is not null && (id is not null || !known.IsOpen || (known.HasRunStatement && NpgsqlInternals.StatusOf(connection) == "Pending")))
            known.End();
        if (known is not { HasEnded: false })
            Latest.AddOrUpdate(transaction, known = new(transaction, connection, id));
        ScopeTransactions.Add(known);
        CallerLocks.Record(known, Access.None);
    }

    /// <summary>Records a statement of EF Core under a lock.</summary>
    public void AddTarget(EfTarget target) => ImmutableInterlocked.Update(ref targets, static (all, target) => all.Add(target), target);

    /// <summary>
    /// An acquire enters a kept lock before pawl can know which <c>DbContext</c> the caller will use. Throws if the caller
    /// then queries the transaction's data from outside it. Other databases, other types of context and inserts, as for
    /// an audit log, are allowed.
    /// </summary>
    public static void CheckEntered(EfTransaction? own, EfTarget target, bool isQuery)
    {
        foreach (var caller in EnteredByCaller())
        {
            if (caller.Entered.Contains(own))
            {
                caller.Entered = Array.FindAll(caller.Entered, other => other != own && !HasSameData(other));
                Interlocked.CompareExchange(ref own!.outsider, null, caller);
            }
            else if (isQuery && caller.Entered.Any(HasSameData) && !HandleHolder.IsBusyElsewhere(caller.Handle))
            {
                throw CreateOldDataException(caller.Handle, $"is kept by an open transaction of another {target.Context?.Name}, whose changes this query cannot see");
            }
        }

        bool HasSameData(EfTransaction other) => other.targets.Contains(target) && other.IsOpen;
    }

    /// <summary>
    /// If code that may be another job has entered, and works outside the transaction, it may overwrite that transaction's
    /// changes. An exception inside the driver would corrupt its connection, so the transaction's commit fails instead.
    /// </summary>
    public static void RecordDriverStatement(EfTransaction? own, Func<DbConnection, bool> isOnSameServer)
    {
        foreach (var caller in EnteredByCaller().Where(caller => caller.HasEnteredThroughScope))
        {
            if (caller.Entered.Contains(own))
            {
                caller.Entered = Array.FindAll(caller.Entered, other => other != own);
                Interlocked.CompareExchange(ref own!.outsider, null, caller);
            }
            foreach (var other in caller.Entered.Where(other => other.IsOpen && isOnSameServer(other.Connection!)))
                Interlocked.CompareExchange(ref other.outsider, caller, null);
        }
    }

    /// <summary>Throws if the transaction depends on a lost lock. EF Core then does not commit.</summary>
    public void OnCommitting()
    {
        foreach (var handle in CallerLocks.ReliedOn(LockSet.Current))
            Watch(handle);
        if (FindFailure() is { } failure)
            throw failure;
        if (outsider is { } entered)
            throw CreateOldDataException(entered.Handle, "was entered by code whose statements could not see the changes of this transaction");
        isCommitting = true;
    }

    /// <summary>
    /// Ends a transaction whose commit the database has refused. After any other error, as of a savepoint or a canceled
    /// token, the application can still commit.
    /// </summary>
    public void OnError(Exception? error)
    {
        if (Interlocked.Exchange(ref isCommitting, false) && error is DbException)
            End();
    }

    public void OnCompleted() => End();

    /// <summary>The event follows the connection's return to the pool, so it can be that of an earlier transaction.</summary>
    public void OnDisposed(Guid disposed)
    {
        if (disposed == id)
            End();
    }

    protected override void OnKept()
    {
        if (PollUntil(() => !IsOpen))
            Connection!.StateChange += onStateChange = OnStateChange;
    }

    protected override void OnEnded()
    {
        Connection?.StateChange -= onStateChange;
        DriverListener.RemoveSession(this);
        Count(-1);
    }

    private static IEnumerable<LockTransactions> EnteredByCaller() => !LockTransactions.HasAnyEntered ? []
        : CallerLocks.Own.Concat(CallerLocks.Received(handle => LockTransactions.Of(handle).Entered is not [])).Select(LockTransactions.Of);

    private static LockUsageException CreateOldDataException(LockHandle handle, string cause) =>
        LockUsageException.For(handle.Request, $"Lock '{handle.Request}' {cause}. Use that transaction's DbContext, or commit it"
            + " before you acquire the lock again. If the two run in parallel, run each with 'locks.RunInScopeAsync(...)'.");

    private static DbConnection? ConnectionOf(DbTransaction transaction)
    {
        try
        {
            return transaction.Connection;
        }
        catch (InvalidOperationException)
        {
            return null; // Npgsql throws once the transaction is disposed
        }
    }

    // A transaction that EF Core has not begun can end unnoticed, and would then count for ever.
    private void Count(int change)
    {
        if (id is null || Origin is not null)
            return;
        Interlocked.Add(ref openCount, change);
        if (HidesStatements)
            Interlocked.Add(ref hidingCount, change);
    }

    private void OnStateChange(object sender, StateChangeEventArgs change)
    {
        if (change.CurrentState is ConnectionState.Closed or ConnectionState.Broken)
            End();
    }
}
