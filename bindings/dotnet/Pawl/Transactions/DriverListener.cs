using System.Data.Common;
using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Reflection;

namespace Pawl.Transactions;

/// <summary>
/// Follows the commands of Dapper and ADO.NET under a lock. EF Core does not see them, but the drivers for PostgreSQL, MySQL
/// and SQL Server publish them for tracing.
/// </summary>
internal sealed class DriverListener : IObserver<KeyValuePair<string, object?>>
{
    private const string SqlClientCommand = "Microsoft.Data.SqlClient.WriteCommandBefore";

    // The names are constants, so the trimmer keeps these public properties.
    private static readonly PropertyInfo?[] SessionIds =
    [
        Type.GetType("Npgsql.NpgsqlConnection, Npgsql")?.GetProperty("ProcessID"),
        Type.GetType("MySqlConnector.MySqlConnection, MySqlConnector")?.GetProperty("ServerThread"),
    ];

    // The open transactions by their connection's number. The references are weak, so that a driver can recover a connection
    // that the application has leaked.
    private static readonly Dictionary<int, WeakReference<EfTransaction>[]> BySession = [];

    // An activity that is not recorded reaches no exporter, so the application's traces stay as they are.
    private static readonly Lazy<bool> Tracing = new(() =>
    {
        ActivitySource.AddActivityListener(new()
        {
            ShouldListenTo = source => source.Name is "Npgsql" or "MySqlConnector",
            Sample = Sample,
            ActivityStarted = OnStarted,
            ActivityStopped = OnStopped,
        });
        return true;
    });

    private static bool IsNeeded => EfListener.IsEfInUse && !EfListener.IsInAsyncCommand && CallerLocks.Any;

    /// <summary>Begins to follow Npgsql and MySqlConnector, for the life of the process. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Tracing.Value;

    /// <summary>Follows the listener if it is that of SqlClient.</summary>
    public static void Subscribe(DiagnosticListener listener)
    {
        if (listener.Name == "SqlClientDiagnosticListener")
            listener.Subscribe(new DriverListener(), name => name == SqlClientCommand && IsNeeded);
    }

    public static bool IsSqlClient(DbConnection? connection) => connection?.GetType().FullName == "Microsoft.Data.SqlClient.SqlConnection";

    /// <summary>Lets the activities of Npgsql or MySqlConnector find a new transaction. Returns null for other drivers.</summary>
    public static int? AddSession(EfTransaction transaction)
    {
        foreach (var property in SessionIds)
        {
            if (property?.DeclaringType!.IsInstanceOfType(transaction.Connection) != true || property.GetValue(transaction.Connection) is not int id)
                continue;
            lock (BySession)
                BySession[id] = [.. FindLive(id), new(transaction)];
            return id;
        }
        return null;
    }

    public static void RemoveSession(EfTransaction ended)
    {
        lock (BySession)
        {
            if (ended.Session is { } id && (BySession[id] = FindLive(id)) is [])
                BySession.Remove(id);
        }
    }

    // SqlClient 5 writes an anonymous type, and later versions a class with the same property.
    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "SqlClient marks the properties of its events as used.")]
    public void OnNext(KeyValuePair<string, object?> written)
    {
        if (written.Key != SqlClientCommand || !IsNeeded || written.Value?.GetType().GetProperty("Command")?.GetValue(written.Value) is not DbCommand command)
            return;
        var own = EfTransaction.Of(command.Transaction);
        EfTransaction.RecordDriverStatement(own, connection => connection.DataSource == command.Connection?.DataSource);
        CallerLocks.Record(own, Access.Read);
    }

    public void OnCompleted() { }

    public void OnError(Exception error) { }

    // An activity for the opening of a connection would become the parent of other spans, such as those of a DNS lookup.
    private static bool IsCommand(string name) => name != "Open" && !name.StartsWith("CONNECT ", StringComparison.Ordinal);

    // With AllData, the child of a recorded activity is recorded too, even if the application's sampler has dropped it.
    // So such a child gets the lowest level here, and OnStarted raises that.
    private static ActivitySamplingResult Sample(ref ActivityCreationOptions<ActivityContext> options)
    {
        if (!IsNeeded || !IsCommand(options.Name))
            return ActivitySamplingResult.None;
        CallerLocks.Record(transaction: null, Access.Read); // a reader's activity can end after the lock's block
        return Activity.Current is { Recorded: true } ? ActivitySamplingResult.PropagationData : ActivitySamplingResult.AllData;
    }

    private static void OnStarted(Activity command)
    {
        if (command.IsAllDataRequested || !IsNeeded || !IsCommand(command.OperationName))
            return;
        command.ActivityTraceFlags &= ~ActivityTraceFlags.Recorded;
        command.IsAllDataRequested = true; // the driver then adds the tags of its connection
    }

    private static void OnStopped(Activity command)
    {
        if (!IsNeeded || !int.TryParse(Tag("db.npgsql.connection_id") ?? Tag("db.connection_id"), out var id))
            return;
        // MySqlConnector 2 omits the name of a server that the connection string gives as an IP address.
        var host = Tag("server.address") ?? Tag("net.peer.name") ?? Tag("net.peer.ip");
        var port = Tag("server.port") ?? Tag("net.peer.port");
        WeakReference<EfTransaction>[] candidates;
        lock (BySession)
            candidates = FindLive(id);
        // The number alone does not identify a connection, because each server counts for itself.
        var own = candidates.Select(each => each.TryGetTarget(out var transaction) ? transaction : null)
            .FirstOrDefault(open => open is { IsOpen: true } && (host is null || IsOn(open.Connection!, host, port)));
        own?.HasRunStatement = true;
        EfTransaction.RecordDriverStatement(own, connection => host is null || IsOn(connection, host, port));
        CallerLocks.Record(own, Access.Read);

        string? Tag(string name) => command.GetTagItem(name)?.ToString();
    }

    private static WeakReference<EfTransaction>[] FindLive(int id) =>
        Array.FindAll(BySession.GetValueOrDefault(id, []), each => each.TryGetTarget(out var transaction) && !transaction.HasEnded);

    /// <summary>Returns whether an activity's tags name the connection's server. The drivers omit a default port.</summary>
    private static bool IsOn(DbConnection connection, string host, string? port)
    {
        var source = connection.DataSource;
        if (source.StartsWith("tcp://", StringComparison.Ordinal)) // Npgsql
            return source.Equals($"tcp://{host}:{port ?? "5432"}", StringComparison.OrdinalIgnoreCase);
        if (Path.IsPathRooted(host)) // a Unix socket, or for Npgsql its folder
            return source.StartsWith(host, StringComparison.Ordinal);
        // For MySqlConnector, DataSource lists all hosts, and has no port.
        new DbConnectionStringBuilder { ConnectionString = connection.ConnectionString }.TryGetValue("Port", out var setting);
        return source.Split(',', StringSplitOptions.TrimEntries).Contains(host, StringComparer.OrdinalIgnoreCase)
            && (setting as string ?? "3306") == (port ?? "3306");
    }
}
