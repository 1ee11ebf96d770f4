using System.Data.Common;
using System.Diagnostics;
using System.Reflection;

namespace Pawl;

/// <summary>
/// Passes the commands that Dapper or ADO.NET runs in a transaction of EF Core to <see cref="EfTransaction"/>. EF Core
/// does not see them, but the drivers for PostgreSQL, MySQL and SQL Server publish them for tracing.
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

    private static bool IsNeeded =>
        EfListener.IsEfInUse && !EfListener.IsInAsyncCommand && (HandleTrail.ReachesCaller || CallerLocks.Find() is not []);

    /// <summary>Begins to follow Npgsql and MySqlConnector, for the life of the process. Later calls do nothing.</summary>
    public static void Subscribe() => _ = Tracing.Value;

    /// <summary>Follows the listener if it is that of SqlClient.</summary>
    public static void Subscribe(DiagnosticListener listener)
    {
        if (listener.Name == "SqlClientDiagnosticListener")
            listener.Subscribe(new DriverListener(), name => name == SqlClientCommand && IsNeeded);
    }

    /// <summary>Returns how the activities of Npgsql or MySqlConnector name an open connection. Null for other drivers.</summary>
    public static Session? SessionOf(DbConnection? connection) =>
        Array.Find(SessionIds, property => property?.DeclaringType!.IsInstanceOfType(connection) == true)?.GetValue(connection) is int id
            ? new(id, connection!.DataSource, connection.ConnectionString) : null;

    public void OnNext(KeyValuePair<string, object?> written)
    {
        if (written.Key == SqlClientCommand && written.Value is IEnumerable<KeyValuePair<string, object>> details
            && details.Select(detail => detail.Value).OfType<DbCommand>().FirstOrDefault() is { Transaction: { } transaction } && IsNeeded)
            EfTransaction.OnRawStatement(open => open.Transaction == transaction);
    }

    public void OnCompleted() { }

    public void OnError(Exception error) { }

    // An activity for the opening of a connection would become the parent of other spans, such as those of a DNS lookup.
    private static bool IsCommand(string name) => name != "Open" && !name.StartsWith("CONNECT ", StringComparison.Ordinal);

    // With AllData, the child of a recorded activity is recorded too, even if the application's sampler has dropped it.
    // So such a child gets the lowest level here, and OnStarted raises that.
    private static ActivitySamplingResult Sample(ref ActivityCreationOptions<ActivityContext> options) =>
        !IsNeeded || !IsCommand(options.Name) ? ActivitySamplingResult.None
            : Activity.Current is { Recorded: true } ? ActivitySamplingResult.PropagationData : ActivitySamplingResult.AllData;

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
        EfTransaction.OnRawStatement(open => open.Session is { } session && session.Id == id && (host is null || session.IsOn(host, port)));

        string? Tag(string name) => command.GetTagItem(name)?.ToString();
    }

    /// <summary>Identifies a connection. The id alone does not, because each server counts for itself.</summary>
    public readonly record struct Session(int Id, string DataSource, string ConnectionString)
    {
        /// <summary>Returns whether an activity's tags name the connection's server. The drivers omit a default port.</summary>
        public bool IsOn(string host, string? port)
        {
            if (DataSource.StartsWith("tcp://", StringComparison.Ordinal)) // Npgsql
                return DataSource.Equals($"tcp://{host}:{port ?? "5432"}", StringComparison.OrdinalIgnoreCase);
            if (Path.IsPathRooted(host)) // a Unix socket, or for Npgsql its folder
                return DataSource.StartsWith(host, StringComparison.Ordinal);
            // For MySqlConnector, DataSource lists all hosts, and has no port.
            new DbConnectionStringBuilder { ConnectionString = ConnectionString }.TryGetValue("Port", out var setting);
            return DataSource.Split(',', StringSplitOptions.TrimEntries).Contains(host, StringComparer.OrdinalIgnoreCase)
                && (setting as string ?? "3306") == (port ?? "3306");
        }
    }
}
