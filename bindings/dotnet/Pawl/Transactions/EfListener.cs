using System.Data.Common;
using System.Diagnostics;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Transactions;

namespace Pawl.Transactions;

/// <summary>Follows the diagnostic events of EF Core, without a reference to EF Core.</summary>
/// <remarks>EF Core raises each event synchronously, with the <c>AsyncLocal</c> values of the code that has called it.</remarks>
internal sealed class EfListener : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    private const string Source = "Microsoft.EntityFrameworkCore";
    private const string Prefix = Source + ".Database.Transaction.Transaction";
    private const string Started = Prefix + "Started", Used = Prefix + "Used", Committing = Prefix + "Committing",
        Committed = Prefix + "Committed", RolledBack = Prefix + "RolledBack", Disposed = Prefix + "Disposed", Error = Prefix + "Error",
        Enlisted = Source + ".Database.Transaction.ExplicitTransactionEnlisted";
    private const string StartedTracking = Source + ".ChangeTracking.StartedTracking", StateChanged = Source + ".ChangeTracking.StateChanged";
    private const string Saving = Source + ".Update.SaveChangesStarting";

    // This event must stay enabled while no lock is held. A DbContext that finds it disabled skips it for a second.
    private const string Executing = Source + ".Database.Command.CommandExecuting";

    private static readonly Lazy<IDisposable> Subscription = new(() => DiagnosticListener.AllListeners.Subscribe(new EfListener()));
    private static readonly ConditionalWeakTable<DbConnection, Transaction> Enlistments = [];

    // The command that EF Core is about to run, so that the driver need not trace it. The value ends with EF Core's async
    // method. After a blocking command, the application's method would still have it.
    private static readonly AsyncLocal<bool> InAsyncCommand = new();

    public static bool IsEfInUse { get; private set; }

    /// <summary>True inside an async command that has been reported already.</summary>
    public static bool IsInAsyncCommand => InAsyncCommand.Value;

    private static bool IsUnderLock => CallerLocks.Any || LockSet.Current?.LocksWithRequest is [_, ..];

    /// <summary>Begins to follow EF Core, for the life of the process. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Subscription.Value;

    public void OnNext(DiagnosticListener listener)
    {
        DriverListener.Subscribe(listener);
        if (listener.Name != Source)
            return;
        IsEfInUse = true;
        DriverListener.Subscribe();
        listener.Subscribe(this, name => name is Executing or Started or Used or Committing or Committed or RolledBack or Disposed or Error or Enlisted
            || (name is StartedTracking or StateChanged or Saving && IsUnderLock));
    }

    public void OnNext(KeyValuePair<string, object?> written)
    {
        var (name, data) = written;
        switch (name)
        {
            case Executing when (IsUnderLock || WorkScope.Current is null) && Read<DbCommand>(Payload.Command, data) is { } command:
                if (WorkScope.Current is null && EfTransaction.Of(command.Transaction) is { Origin: not null } ofScope)
                    ofScope.IsUsedElsewhere = true;
                if (IsUnderLock)
                    OnCommand(command, data);
                break;
            case StartedTracking or StateChanged when CallerLocks.Any:
                OnChange(Read<object>(Payload.EntityEntry, data), Read<object>(Payload.Context, data));
                break;
            case Saving when IsUnderLock && CurrentTransactionOf(Read<object>(Payload.Context, data)) is null:
                ThrowIfLost();
                break;
            case Started or Used when Read<DbTransaction>(Payload.Transaction, data) is { } transaction:
                EfTransaction.OnBegun(transaction, name == Started ? IdOf(data) : null);
                break;
            case Committing:
                TransactionOf(data)?.OnCommitting();
                break;
            case Error:
                TransactionOf(data)?.OnError(Read<Exception>(Payload.Exception, data));
                break;
            case Committed or RolledBack:
                TransactionOf(data)?.OnCompleted();
                break;
            case Disposed:
                TransactionOf(data)?.OnDisposed(IdOf(data));
                break;
            case Enlisted when Read<DbConnection>(Payload.EnlistedConnection, data) is { } connection && Read<Transaction>(Payload.Enlisted, data) is { } enlisted:
                Enlistments.AddOrUpdate(connection, enlisted);
                break;
        }
    }

    public void OnCompleted() { }

    public void OnError(Exception error) { }

    /// <summary>EF Core begins no transaction for a single statement, so no commit follows that could be stopped.</summary>
    private static void ThrowIfLost()
    {
        foreach (var handle in CallerLocks.ReliedOn(LockSet.Current is { HasReportedLoss: false } scope ? scope : null))
        {
            if (handle.FindFailure() is { } failure)
                throw failure;
        }
    }

    private static void OnCommand(DbCommand command, object? data)
    {
        var (source, own) = (Read<Enum>(Payload.CommandSource, data)?.ToString(), EfTransaction.Of(command.Transaction));
        if (command.Transaction is null && source is "ExecuteUpdate" or "BulkUpdate" or "ExecuteDelete")
            ThrowIfLost();
        if (!CallerLocks.Any)
            return;
        if (Read<object>(Payload.IsAsync, data) is true)
            InAsyncCommand.Value = true;
        var target = new EfTarget(Read<object>(Payload.Context, data)?.GetType(), command.Connection?.DataSource, command.Connection?.Database);
        var isQuery = source is "LinqQuery" or "FromSqlQuery";
        EfTransaction.CheckEntered(own, target, isQuery);
        own?.AddTarget(target);
        own?.HasRunStatement = true;
        var enlisted = own is null && command.Connection is { } connection && Enlistments.TryGetValue(connection, out var found) ? found : null;
        CallerLocks.Record(own ?? (TransactionLocks?)AmbientTransaction.Of(enlisted), isQuery ? Access.Read : Access.Write);
    }

    private static void OnChange(object? entry, object? context)
    {
        if (Read<Enum>(Payload.State, entry)?.ToString() is "Added" or "Modified" or "Deleted")
            CallerLocks.Record(EfTransaction.Of(Read<DbTransaction>(Payload.DbTransaction, CurrentTransactionOf(context))), Access.Change);
    }

    private static object? CurrentTransactionOf(object? context) => Read<object>(Payload.CurrentTransaction, Read<object>(Payload.Database, context));

    private static EfTransaction? TransactionOf(object? data) => EfTransaction.Of(Read<DbTransaction>(Payload.Transaction, data));

    private static Guid IdOf(object? data) => (Guid)Read<object>(Payload.TransactionId, data)!;

    private static T? Read<T>(PropertyInfo? property, object? data) where T : class =>
        property?.DeclaringType!.IsInstanceOfType(data) == true ? property.GetValue(data) as T : null;

    /// <summary>Public properties of EF Core. The names are constants, so the trimmer keeps these properties.</summary>
    private static class Payload
    {
        private const string Events = Source + ".Diagnostics.", Core = ", " + Source, Relational = Core + ".Relational";

        public static readonly PropertyInfo? Command = Type.GetType(Events + "CommandEventData" + Relational)?.GetProperty("Command");
        public static readonly PropertyInfo? CommandSource = Type.GetType(Events + "CommandEventData" + Relational)?.GetProperty("CommandSource");
        public static readonly PropertyInfo? IsAsync = Type.GetType(Events + "CommandEventData" + Relational)?.GetProperty("IsAsync");
        public static readonly PropertyInfo? Context = Type.GetType(Events + "DbContextEventData" + Core)?.GetProperty("Context");
        public static readonly PropertyInfo? Transaction = Type.GetType(Events + "TransactionEventData" + Relational)?.GetProperty("Transaction");
        public static readonly PropertyInfo? TransactionId = Type.GetType(Events + "TransactionEventData" + Relational)?.GetProperty("TransactionId");
        public static readonly PropertyInfo? Exception = Type.GetType(Events + "TransactionErrorEventData" + Relational)?.GetProperty("Exception");
        public static readonly PropertyInfo? Enlisted = Type.GetType(Events + "TransactionEnlistedEventData" + Relational)?.GetProperty("Transaction");
        public static readonly PropertyInfo? EnlistedConnection = Type.GetType(Events + "TransactionEnlistedEventData" + Relational)?.GetProperty("Connection");
        public static readonly PropertyInfo? EntityEntry = Type.GetType(Events + "EntityEntryEventData" + Core)?.GetProperty("EntityEntry");
        public static readonly PropertyInfo? State = Type.GetType(Source + ".ChangeTracking.EntityEntry" + Core)?.GetProperty("State");
        public static readonly PropertyInfo? Database = Type.GetType(Source + ".DbContext" + Core)?.GetProperty("Database");
        public static readonly PropertyInfo? CurrentTransaction = Type.GetType(Source + ".Infrastructure.DatabaseFacade" + Core)?.GetProperty("CurrentTransaction");
        public static readonly PropertyInfo? DbTransaction =
            Type.GetType(Source + ".Infrastructure.IInfrastructure`1[[System.Data.Common.DbTransaction, System.Data.Common]]" + Core)?.GetProperty("Instance");
    }
}
