using System.Transactions;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;
using static AmbientTransactionTests;

/// <summary>
/// TransactionScope with Npgsql, on the PostgreSQL server in PAWL_URL. The server has no prepared transactions, so a
/// commit fails if pawl causes a two-phase commit.
/// </summary>
public sealed class AmbientTransactionScenarios : IDisposable
{
    private static readonly string Address = Environment.GetEnvironmentVariable("PAWL_URL")!;

    private readonly string table = $"counter_{Guid.NewGuid():N}";
    private readonly NpgsqlDataSource db = NpgsqlDataSource.Create(Address);
    private readonly ServiceProvider services = new ServiceCollection()
        .AddPawl(Address, options => (options.Prefix, options.WaitTimeout) = ($"{Guid.NewGuid()}:", Long)).BuildServiceProvider();

    // The trigger makes each commit slow, so that a release during the commit loses an update.
    public AmbientTransactionScenarios() => Run($"""
        CREATE TABLE {table} AS SELECT 0 AS value;
        CREATE FUNCTION {table}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON {table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION {table}()
        """);

    private LockProvider Locks => services.GetRequiredService<LockProvider>();

    private int Counter => (int)Run($"SELECT value FROM {table}")!;

    public void Dispose()
    {
        services.Dispose();
        db.Dispose();
    }

    private object? Run(string sql)
    {
        using var connection = db.OpenConnection();
        return new NpgsqlCommand(sql, connection).ExecuteScalar();
    }

    private Task Increment() => Task.FromResult(Run($"UPDATE {table} SET value = {Counter + 1}"));

    [Theory(Explicit = true), MemberData(nameof(Forms), MemberType = typeof(AmbientTransactionTests))]
    public async Task NoUpdateIsLost(string form)
    {
        Assert.Equal("0", Run("SHOW max_prepared_transactions"));
        await Task.WhenAll(Enumerable.Range(0, 3).Select(_ => Task.Run(async () =>
        {
            for (var i = 0; i < 3; i++)
            {
                using var scope = Scope();
                await LockAsync(services, form, Increment);
                await LockAsync(services, form, Increment);
                scope.Complete();
            }
        })));
        Assert.Equal(18, Counter);
    }

    [Fact(Explicit = true)]
    public async Task ALockThatWasDeletedUnnoticedRefusesTheCommit()
    {
        using var scope = Scope();
        var token = await Locks.RunAsync("k", async (handle, _) =>
        {
            await Increment();
            return handle.FencingToken;
        });
        using (Scope(TransactionScopeOption.Suppress))
            Run($"DELETE FROM pawl.entry WHERE token = {token}");
        scope.Complete();
        Assert.IsType<LockLostException>(Assert.Throws<TransactionAbortedException>(scope.Dispose).InnerException);
        Assert.Equal(0, Counter);
    }

    [Fact(Explicit = true)]
    public async Task AssertHeldWorksForEachAcquireOfATransaction()
    {
        using (var scope = Scope())
        {
            for (var i = 0; i < 2; i++)
            {
                await using var handle = await Locks.AcquireAsync("k");
                await Increment();
                await using var connection = db.CreateConnection();
                await handle.AssertHeldAsync(connection);
            }
            scope.Complete();
        }
        Assert.Equal(2, Counter);
        Assert.True(await Locks.CanEnter("k"));
    }
}
