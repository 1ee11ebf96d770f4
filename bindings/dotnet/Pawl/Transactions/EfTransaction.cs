using System.Collections.Concurrent;
using System.Data;
using System.Data.Common;
using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>Identifies the data that a statement of EF Core can reach.</summary>
internal readonly record struct EfTarget(Type? Context, string? Server, string? Database);

/// <summary>Connects a transaction of EF Core to its <see cref="TransactionLocks"/>. See <see cref="EfListener"/>.</summary>
/// <remarks>
/// A lock belongs to each transaction that runs a statement under it. The begin of a transaction cannot decide that. Its
/// <see cref="Trail"/> also reaches the code that has started the transaction's method without awaiting it. And the tasks
/// that inherit the trail are not part of the transaction, since they have their own <c>DbContext</c>.
/// <para>
/// <see cref="DriverListener"/> reports the statements of Dapper and ADO.NET, but not for every driver. And code can make
/// changes under a lock that it saves later. So a lock without any known statement belongs to the transactions that are
/// proven to enclose the holder: <see cref="JoinBegunOnStack"/> and <see cref="JoinAwaiting"/>.
/// </para>
/// </remarks>
internal sealed class EfTransaction
{
    // Only the transactions that have met a lock.
    private static readonly ConcurrentDictionary<DbTransaction, EfTransaction> Open = new(ReferenceEqualityComparer.Instance);

    private static readonly ConditionalWeakTable<DbTransaction, EfBeginning> Beginnings = [];

    private readonly DbTransaction transaction;
    private readonly DbConnection? connection;
    private readonly TransactionLocks locks;

    // The locks under which a background task has begun this transaction. Their holders do not wait for its commit.
    private LockHandle[] inherited = [];
    private bool isCommitting;

    private EfTransaction(DbTransaction transaction)
    {
        (this.transaction, connection) = (transaction, ConnectionOf(transaction));
        locks = new(new TransactionFlow(Beginnings.TryGetValue(transaction, out var beginning) ? beginning : null));
    }

    /// <summary>False if the calling code is not known to follow the begin of an open transaction.</summary>
    public static bool MayIncludeCaller =>
        EfListener.IsEfInUse && Array.Exists(Trail.OfCaller, step => step.Origin is EfBeginning { HasEnded: false });

    /// <summary>True if the calling code follows the begin of an open transaction, but that begin was on another stack.</summary>
    public static bool HasBegunOffStack =>
        MayIncludeCaller && !Array.Exists(Trail.OfCaller, step => step is { Origin: EfBeginning { HasEnded: false }, IsOnStack: true });

    public bool HasEnded => locks.Ended.IsCompleted;

    public static void OnStarted(DbTransaction transaction, Guid id, int depth)
    {
        // Npgsql uses one object for all transactions of a connection.
        OnEnded(transaction);
        Trail.Begin(Beginnings.GetOrAdd(transaction, new EfBeginning(transaction, id, depth)));
        if (Array.FindAll(CallerLocks.Find(), held => held is { MayOutlast: true, IsHeldElsewhere: true }) is [_, ..] elsewhere)
            Of(transaction).inherited = Array.ConvertAll(elsewhere, held => held.Handle);
    }

    /// <summary>Called when the application passes a transaction to EF Core. That begins no trail, since its end may go unnoticed.</summary>
    public static void OnUsed(DbTransaction transaction, Guid id) => Beginnings.TryAdd(transaction, new(transaction, id, depth: 0));

    /// <summary>
    /// An acquire enters a kept lock before pawl can know which <c>DbContext</c> the caller will use. Throws if the caller
    /// then queries the transaction's data from outside it. Other databases, other types of context and inserts, as for
    /// an audit log, are allowed.
    /// </summary>
    public static void CheckEntered(DbTransaction? transaction, EfTarget target, bool isQuery, CallerLocks.Held[] callerLocks)
    {
        var own = transaction is null ? null : Open.GetValueOrDefault(transaction)?.locks;
        foreach (var held in callerLocks)
        {
            var handle = held.Handle;
            if (handle.Entered.Contains(own))
            {
                handle.Entered = Array.FindAll(handle.Entered, other => other != own && !HasSameData(other));
            }
            else if (isQuery && handle.Entered.Any(HasSameData) && !held.IsHeldElsewhere)
            {
                throw new LockUsageException($"Lock '{handle.Request}' is kept by an open transaction of another {target.Context?.Name},"
                    + " whose changes this query cannot see. Use that transaction's DbContext, or commit it before you acquire the lock again.")
                {
                    LockName = handle.Request.ToString(),
                };
            }
        }

        bool HasSameData(TransactionLocks other) => !other.Ended.IsCompleted && other.Flow!.Targets.Contains(target);
    }

    public static void OnStatement(DbTransaction transaction, EfTarget target, CallerLocks.Held[] callerLocks)
    {
        var used = Of(transaction);
        used.locks.Flow!.Targets = used.locks.Flow.Targets.Add(target);
        used.AddLocks(callerLocks);
    }

    /// <summary>Called for a statement that has bypassed EF Core. The predicate finds its transaction, if EF Core knows that.</summary>
    public static void OnRawStatement(Func<EfBeginning, bool> hasRunIt)
    {
        foreach (var (transaction, _) in Beginnings.Where(open => hasRunIt(open.Value)))
        {
            // EF Core raises no event if the application ends the transaction through ADO.NET.
            if (ConnectionOf(transaction) is null)
                OnEnded(transaction);
            else
                Of(transaction).AddLocks(CallerLocks.Find());
        }
    }

    /// <summary>Ties a handle that an async method has returned to the transactions that its holder has used.</summary>
    public static void OnDisposing(LockHandle handle)
    {
        if (handle.Trail is not { } trail)
            return;
        foreach (var used in trail.FindUsed())
        {
            handle.HasStatement = true;
            handle.Join(used.locks);
        }
        // A crowded flow has no step that records its statements. So the lock outlasts the transactions that the flow was in.
        foreach (var step in trail.FindStepsIfSkipped())
        {
            if (step.Origin is EfBeginning { Transaction: { } transaction } && Open.TryGetValue(transaction, out var open))
                handle.Join(open.locks);
        }
    }

    /// <summary>Ties the lock to the transactions that the calling code has begun itself, with no await since.</summary>
    public static void JoinBegunOnStack(LockHandle handle)
    {
        foreach (var step in Trail.OfCaller)
        {
            if (step is { IsOnStack: true, Origin: EfBeginning { Transaction: { } transaction } beginning }
                && step.Inherited == step && beginning.IsOfItsCaller(step))
                handle.Join(Of(transaction).locks);
        }
    }

    /// <summary>Ties the lock to the transactions that a method in the holder's chain has begun itself, or has in a variable.</summary>
    public static void JoinAwaiting(LockHandle handle, Task[] chain)
    {
        foreach (var step in handle.Caller?.Steps ?? [])
        {
            if (step.Origin is not EfBeginning { Transaction: { } transaction } beginning)
                continue;
            // The chain of a method that nobody awaits ends inside the flow that has started it. And a method with the
            // transaction in a variable could be awaiting a task of another flow, which has another step.
            if ((beginning.IsOfItsCaller(step) && chain.LastOrDefault(RuntimeInternals.IsAsyncMethod) is { } root
                    && !RuntimeInternals.ContextsOf(root).All(step.Covers))
                || chain.Any(method => RuntimeInternals.VariablesOf(method).Select(EfListener.TransactionIdOf).Contains(beginning.Id)
                    && RuntimeInternals.ContextsOf(method).Any(step.Covers)))
                handle.Join(Of(transaction).locks);
        }
    }

    /// <summary>Throws if the transaction depends on a lost lock. EF Core then does not commit.</summary>
    public static void OnCommitting(DbTransaction transaction)
    {
        if (CallerLocks.Find() is [_, ..] callerLocks)
            Of(transaction).locks.Watch(callerLocks.Select(held => held.Handle));
        if (HandleTrail.FindReceivedAndLost() is [_, ..] received)
            Of(transaction).locks.Watch(received);
        if (!Open.TryGetValue(transaction, out var used))
            return;
        if (used.locks.FindFailure() is { } failure)
            throw failure;
        used.isCommitting = true;
    }

    /// <summary>
    /// Ends a transaction whose commit the database has refused. After any other error, as of a savepoint or a canceled
    /// token, the application can still commit.
    /// </summary>
    public static void OnError(DbTransaction transaction, Exception? error)
    {
        if (Open.TryGetValue(transaction, out var used) && Interlocked.Exchange(ref used.isCommitting, false) && error is DbException)
            used.End();
    }

    public static void OnEnded(DbTransaction transaction)
    {
        if (Beginnings.Remove(transaction, out var beginning))
            beginning.Transaction = null;
        Open.GetValueOrDefault(transaction)?.End();
    }

    private static EfTransaction Of(DbTransaction transaction)
    {
        if (Open.TryGetValue(transaction, out var known))
            return known;
        var created = Open[transaction] = new(transaction);
        // EF Core raises no event if the application ends the transaction through ADO.NET, as after UseTransaction.
        created.connection?.StateChange += created.OnStateChange;
        created.locks.PollUntil(() => ConnectionOf(transaction) is not { } current || current != created.connection, created.End);
        return created;
    }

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

    private void AddLocks(CallerLocks.Held[] callerLocks)
    {
        locks.Watch(callerLocks.Select(held => held.Handle));
        foreach (var held in callerLocks)
        {
            held.Handle.HasStatement = true;
            if (held.MayOutlast && !inherited.Contains(held.Handle))
                held.Handle.Join(locks);
        }
        HandleTrail.Record(this, callerLocks);
    }

    private void OnStateChange(object sender, StateChangeEventArgs change)
    {
        if (change.CurrentState is ConnectionState.Closed or ConnectionState.Broken)
            End();
    }

    private void End()
    {
        Open.TryRemove(KeyValuePair.Create(transaction, this));
        connection?.StateChange -= OnStateChange;
        locks.End();
    }
}
