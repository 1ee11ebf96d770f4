using System.Data.Common;
using System.Net.Sockets;
using System.Text;
using System.Transactions;

/// <summary>Sells one item with a fence, step by step. test_fence.py describes the steps.</summary>
public sealed class Seller
{
    private static string Setting(string name) => Environment.GetEnvironmentVariable(name)!;

    [Fact(Explicit = true)]
    public async Task Sell()
    {
        await using DbConnection connection = Setting("DRIVER") switch
        {
            "Npgsql" => new Npgsql.NpgsqlConnection(Setting("DATABASE")),
            "MySqlConnector" => new MySqlConnector.MySqlConnection(Setting("DATABASE")),
            _ => new Microsoft.Data.Sqlite.SqliteConnection(Setting("DATABASE")),
        };
        await Fence.CreateTableAsync(connection);
        using var locks = Connect(Setting("PAWL_URL"));
        var fence = new Fence(await locks.AcquireAsync(new("库存:tea") { Lease = Seconds(int.Parse(Setting("LEASE_S"))) }));
        try
        {
            Step("locked");
            await fence.ClaimAsync(connection);
            fence.Claim(connection); // a nested call claims again, which changes no row
            await WriteAsync(connection, fence);
            Step("committed");
        }
        catch (TransactionAbortedException error) when (error.InnerException is LockLostException)
        {
            Step("aborted");
        }
        catch (LockLostException error)
        {
            Step(error.Reason.ToString().ToLowerInvariant());
        }
    }

    private static async Task WriteAsync(DbConnection connection, Fence fence)
    {
        await connection.OpenAsync();
        await using var command = connection.CreateCommand();
        command.CommandText = "SELECT quantity FROM stock";
        var quantity = Convert.ToInt32(await command.ExecuteScalarAsync());
        Step($"read {quantity}");

        using var scope = Setting("AMBIENT") == "1"
            ? new TransactionScope(TransactionScopeAsyncFlowOption.Enabled) : null;
        await using var transaction = scope is null ? await connection.BeginTransactionAsync() : null;
        if (scope is not null)
            connection.EnlistTransaction(Transaction.Current);
        (command.CommandText, command.Transaction) = ($"UPDATE stock SET quantity = {quantity - 1}", transaction);
        await command.ExecuteNonQueryAsync();
        await (transaction is null ? fence.CheckAsync(connection) : fence.CheckAsync(transaction));
        Step("checked");
        transaction?.Commit();
        scope?.Complete();
    }

    private static void Step(string text)
    {
        using var steps = new Socket(new SafeSocketHandle(int.Parse(Setting("STEPS_FD")), ownsHandle: false));
        steps.Send(Encoding.UTF8.GetBytes(text));
        steps.Receive(new byte[1]);
    }
}
