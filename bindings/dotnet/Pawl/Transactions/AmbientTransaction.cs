using System.Collections.Concurrent;
using System.Diagnostics.Tracing;
using System.Transactions;

namespace Pawl;

/// <summary>Connects the transaction of a <c>TransactionScope</c> to its <see cref="TransactionLocks"/>.</summary>
internal sealed class AmbientTransaction(Transaction transaction) : IEnlistmentNotification
{
    private static readonly ConcurrentDictionary<Transaction, AmbientTransaction> Open = new();
    private static readonly Lazy<EnlistmentListener> Listener = new(() => new());

    private readonly TransactionLocks locks = new(flow: null);

    /// <summary>Begins to notice the transactions that begin under a lock. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Listener.Value;

    /// <summary>Returns the locks of the caller's transaction, or null if the caller has no open transaction.</summary>
    public static TransactionLocks? LocksOfCaller()
    {
        if (Find() is not { } transaction)
            return null;
        if (Open.TryGetValue(transaction, out var known))
            return known.locks;
        var created = new AmbientTransaction(transaction);
        var ambient = Open.GetOrAdd(transaction, created);
        if (ambient == created)
            created.Enlist();
        return ambient.locks.Ended.IsCompleted ? null : ambient.locks;
    }

    void IEnlistmentNotification.Prepare(PreparingEnlistment enlistment)
    {
        EndWithScope();
        if (locks.FindFailure() is { } error)
            enlistment.ForceRollback(error);
        else
            enlistment.Done();
    }

    void IEnlistmentNotification.Rollback(Enlistment enlistment)
    {
        EndWithScope();
        enlistment.Done();
    }

    void IEnlistmentNotification.Commit(Enlistment enlistment) => enlistment.Done();

    void IEnlistmentNotification.InDoubt(Enlistment enlistment) => enlistment.Done();

    /// <summary>Returns the transaction of the caller's innermost scope, if any. It may have ended.</summary>
    private static Transaction? Find()
    {
        try
        {
            return Transaction.Current;
        }
        catch (InvalidOperationException)
        {
            // The property throws between a scope's Complete and its Dispose, although only Dispose commits. A nested
            // scope would show the transaction. But if a background task opened one while the outer scope commits, that
            // commit would fail.
            return RuntimeInternals.FindTransaction();
        }
    }

    private void Enlist()
    {
        try
        {
            // Enlist for the phase before the database prepares. Npgsql is a volatile participant too, so an ordinary
            // enlistment would make it use PREPARE TRANSACTION, which PostgreSQL refuses by default.
            transaction.EnlistVolatile(this, EnlistmentOptions.EnlistDuringPrepareRequired);
            // Release in this event, which follows the Commit of all participants, and not in pawl's own Commit.
            transaction.TransactionCompleted += (_, _) => End();
        }
        catch (Exception error) when (error is TransactionException or InvalidOperationException)
        {
            End(); // it has ended, or takes no more work because it is committing
        }
    }

    /// <summary>
    /// If a participant throws from its commit or rollback, as MySqlConnector does on a broken connection, .NET never
    /// raises <c>TransactionCompleted</c>. The scope still disposes its transaction, and only after that commit.
    /// </summary>
    private void EndWithScope()
    {
        // A clone can be disposed while the commit of the original is running, so its disposal proves nothing.
        if (transaction is not DependentTransaction && !IsDisposed())
            locks.PollUntil(IsDisposed, End);
    }

    private bool IsDisposed()
    {
        try
        {
            _ = transaction.TransactionInformation;
            return false;
        }
        catch (ObjectDisposedException)
        {
            return true;
        }
    }

    private void End()
    {
        locks.End();
        Open.TryRemove(transaction, out _);
    }

    /// <summary>
    /// If a scope begins and ends under a lock, none of pawl's methods runs inside it. This listener runs when a database
    /// enlists there, so that a loss of the lock can stop the commit.
    /// </summary>
    private sealed class EnlistmentListener : EventListener
    {
        private const EventKeywords LocalTransactions = (EventKeywords)2;

        protected override void OnEventSourceCreated(EventSource source)
        {
            if (source.Name == "System.Transactions.TransactionsEventSource")
                EnableEvents(source, EventLevel.Informational, LocalTransactions);
        }

        protected override void OnEventWritten(EventWrittenEventArgs written)
        {
            if (written.EventName == "TransactionstateEnlist" && CallerLocks.Find() is [_, ..] held)
                LocksOfCaller()?.Watch(held.Select(each => each.Handle));
        }
    }
}
