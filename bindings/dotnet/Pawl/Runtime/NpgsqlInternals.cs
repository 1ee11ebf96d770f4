using System.Data.Common;
using System.Reflection;

namespace Pawl.Runtime;

/// <summary>Reads two internal properties. Without them, a transaction that ends through ADO.NET keeps its locks until it is disposed.</summary>
internal static class NpgsqlInternals
{
    private const BindingFlags Internal = BindingFlags.NonPublic | BindingFlags.Instance;

    private static readonly PropertyInfo? Connector = Type.GetType("Npgsql.NpgsqlConnection, Npgsql")?.GetProperty("Connector", Internal);
    private static readonly PropertyInfo? Status = Type.GetType("Npgsql.Internal.NpgsqlConnector, Npgsql")?.GetProperty("TransactionStatus", Internal);

    /// <summary>Returns Npgsql's name for the state of the connection's transaction, or null for another driver.</summary>
    public static string? StatusOf(DbConnection? connection) =>
        Connector?.DeclaringType!.IsInstanceOfType(connection) == true && Connector.GetValue(connection) is { } connector
            ? Status?.GetValue(connector)?.ToString() : null;
}
