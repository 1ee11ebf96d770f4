using System.Data;
using System.Data.Common;
using System.Diagnostics;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>Passes the diagnostic events of EF Core to <see cref="EfTransaction"/>, without a reference to EF Core.</summary>
/// <remarks>EF Core raises each event synchronously, in the async flow of the code that has called it.</remarks>
internal sealed class EfListener : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    private const string Source = "Microsoft.EntityFrameworkCore";
    private const string Prefix = Source + ".Database.Transaction.Transaction";
    private const string Starting = Prefix + "Starting", Started = Prefix + "Started", Used = Prefix + "Used",
        Committing = Prefix + "Committing", Committed = Prefix + "Committed", RolledBack = Prefix + "RolledBack",
        Disposed = Prefix + "Disposed", Error = Prefix + "Error";

    // This event must stay enabled while no lock is held. A DbContext that finds it disabled skips it for a second.
    private const string Executing = Source + ".Database.Command.CommandExecuting";

    private static readonly Lazy<IDisposable> Subscription = new(() => DiagnosticListener.AllListeners.Subscribe(new EfListener()));

    // The number of EF Core's async methods between the application and the begin that is in progress.
    private static readonly AsyncLocal<int> Depth = new();

    // Ends with EF Core's async method. After a blocking command, it would stay in the application's flow.
    private static readonly AsyncLocal<bool> InAsyncCommand = new();

    public static bool IsEfInUse { get; private set; }

    /// <summary>True inside an async command that has been reported already, so that the driver need not trace it.</summary>
    public static bool IsInAsyncCommand => InAsyncCommand.Value;

    /// <summary>Begins to follow EF Core, for the life of the process. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Subscription.Value;

    /// <summary>Returns the id of the value if it is what <c>BeginTransaction</c> returns, and otherwise null.</summary>
    public static object? TransactionIdOf(object? value) => Read<object>(Payload.IdOfTransaction, value);

    public void OnNext(DiagnosticListener listener)
    {
        DriverListener.Subscribe(listener);
        if (listener.Name != Source)
            return;
        IsEfInUse = true;
        DriverListener.Subscribe();
        listener.Subscribe(this, name => name is Executing or Starting or Started or Used or Committing or Committed or RolledBack or Disposed or Error);
    }

    public void OnNext(KeyValuePair<string, object?> written)
    {
        var (name, data) = written;
        switch (name)
        {
            case Executing when CallerLocks.Find() is var held && (held is not [] || HandleTrail.ReachesCaller)
                && Read<DbCommand>(Payload.Command, data) is { } command:
                var target = new EfTarget(Read<object>(Payload.Context, data)?.GetType(), command.Connection?.DataSource, command.Connection?.Database);
                var isQuery = Read<Enum>(Payload.CommandSource, data)?.ToString() is "LinqQuery" or "FromSqlQuery";
                Array.ForEach(held, each => each.Handle.HasStatement = true);
                if (Read<object>(Payload.IsAsyncCommand, data) is true)
                    InAsyncCommand.Value = true;
                EfTransaction.CheckEntered(command.Transaction, target, isQuery, held);
                if (command.Transaction is not null)
                    EfTransaction.OnStatement(command.Transaction, target, held);
                break;
            case Starting when Read<object>(Payload.IsAsync, data) is true:
                Depth.Value = Read<object>(Payload.IsolationLevel, data) is IsolationLevel.Unspecified && Payload.IsDefaultBeginAsync ? 2 : 1;
                break;
            case Started when TransactionOf(data) is { } transaction:
                EfTransaction.OnStarted(transaction, (Guid)Read<object>(Payload.TransactionId, data)!, Depth.Value);
                break;
            case Used when TransactionOf(data) is { } transaction:
                EfTransaction.OnUsed(transaction, (Guid)Read<object>(Payload.TransactionId, data)!);
                break;
            case Committing when TransactionOf(data) is { } transaction:
                EfTransaction.OnCommitting(transaction);
                break;
            case Error when TransactionOf(data) is { } transaction:
                EfTransaction.OnError(transaction, Read<Exception>(Payload.Exception, data));
                break;
            case Committed or RolledBack or Disposed when TransactionOf(data) is { } transaction:
                EfTransaction.OnEnded(transaction);
                break;
        }
    }

    public void OnCompleted() { }

    public void OnError(Exception error) { }

    private static DbTransaction? TransactionOf(object? data) => Read<DbTransaction>(Payload.Transaction, data);

    private static T? Read<T>(PropertyInfo? property, object? data) where T : class =>
        property?.DeclaringType!.IsInstanceOfType(data) == true ? property.GetValue(data) as T : null;

    /// <summary>Public properties of the events and of a transaction. The names are constants, so the trimmer keeps these properties.</summary>
    private static class Payload
    {
        private const string Namespace = Source + ".Diagnostics.", Assembly = ", " + Source + ".Relational";

        public static readonly PropertyInfo? Command = Type.GetType(Namespace + "CommandEventData" + Assembly)?.GetProperty("Command");
        public static readonly PropertyInfo? CommandSource = Type.GetType(Namespace + "CommandEventData" + Assembly)?.GetProperty("CommandSource");
        public static readonly PropertyInfo? IsAsyncCommand = Type.GetType(Namespace + "CommandEventData" + Assembly)?.GetProperty("IsAsync");
        public static readonly PropertyInfo? Context = Type.GetType(Namespace + "DbContextEventData, " + Source)?.GetProperty("Context");
        public static readonly PropertyInfo? Transaction = Type.GetType(Namespace + "TransactionEventData" + Assembly)?.GetProperty("Transaction");
        public static readonly PropertyInfo? TransactionId = Type.GetType(Namespace + "TransactionEventData" + Assembly)?.GetProperty("TransactionId");
        public static readonly PropertyInfo? IsAsync = Type.GetType(Namespace + "TransactionStartingEventData" + Assembly)?.GetProperty("IsAsync");
        public static readonly PropertyInfo? IsolationLevel = Type.GetType(Namespace + "TransactionStartingEventData" + Assembly)?.GetProperty("IsolationLevel");
        public static readonly PropertyInfo? IdOfTransaction = Type.GetType(Source + ".Storage.RelationalTransaction" + Assembly)?.GetProperty("TransactionId");
        public static readonly PropertyInfo? Exception = Type.GetType(Namespace + "TransactionErrorEventData" + Assembly)?.GetProperty("Exception");

        /// <summary>True if the overload without an isolation level is an async method around the other overload.</summary>
        public static readonly bool IsDefaultBeginAsync = Type.GetType(Source + ".Storage.RelationalConnection" + Assembly)
            ?.GetMethod("BeginTransactionAsync", [typeof(CancellationToken)])?.IsDefined(typeof(AsyncStateMachineAttribute)) == true;
    }
}
