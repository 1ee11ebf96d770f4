using System.Collections.Concurrent;
using System.Diagnostics.Tracing;
using System.Transactions;

namespace Pawl.Transactions;

/// <summary>The transaction of a <c>TransactionScope</c>, or one in which EF Core has enlisted.</summary>
internal sealed class AmbientTransaction(Transaction transaction) : TransactionLocks, IEnlistmentNotification
{
    private static readonly ConcurrentDictionary<Transaction, AmbientTransaction> Open = new();
    private static readonly Lazy<EnlistmentListener> Listener = new(() => new());

    /// <summary>Begins to notice the transactions that begin under a lock. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Listener.Value;

    /// <summary>Returns null if the caller has no open transaction.</summary>
    public static AmbientTransaction? OfCaller() => Of(RuntimeInternals.FindTransaction());

    /// <summary>Returns null unless the transaction is open.</summary>
    public static AmbientTransaction? Of(Transaction? transaction)
    {
        if (transaction is null)
            return null;
        if (!Open.TryGetValue(transaction, out var ambient))
        {
            var created = new AmbientTransaction(transaction);
            ambient = Open.GetOrAdd(transaction, created);
            if (ambient == created)
                created.Enlist();
        }
        return ambient.HasEnded ? null : ambient;
    }

    void IEnlistmentNotification.Prepare(PreparingEnlistment enlistment)
    {
        EndWithScope();
        if (FindFailure() is { } error)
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

    protected override void OnEnded() => Open.TryRemove(transaction, out _);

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
            PollUntil(IsDisposed);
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
            if (written.EventName != "TransactionstateEnlist")
                return;
            foreach (var handle in CallerLocks.ReliedOn(LockSet.Current))
                OfCaller()?.Watch(handle);
        }
    }
}
