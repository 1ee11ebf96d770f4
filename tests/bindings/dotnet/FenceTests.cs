using Microsoft.Data.Sqlite;

/// <summary>The rules of the API, on SQLite. test_fence.py pauses holders on every database.</summary>
public sealed class FenceTests : IDisposable
{
    private readonly LockProvider locks = Connect(NewMemoryUrl());
    private readonly SqliteConnection db = new("Data Source=:memory:");

    public FenceTests()
    {
        db.Open();
        Run(Fence.GetCreateTableSql(SqlDialect.Sqlite));
    }

    public void Dispose()
    {
        db.Dispose();
        locks.Dispose();
    }

    private object? Run(string sql)
    {
        using var command = new SqliteCommand(sql, db);
        return command.ExecuteScalar();
    }

    [Fact]
    public async Task ACheckNeedsAClaimAndATransaction()
    {
        await using var handle = await locks.AcquireAsync("k");
        var fence = new Fence(handle);
        using var transaction = db.BeginTransaction();
        await fence.ClaimAsync(transaction);
        fence.Check(transaction);
        var unclaimed = new Fence(handle, "other");
        Assert.Equal(LockLossReason.Fenced, Assert.Throws<LockLostException>(() => unclaimed.Check(transaction)).Reason);
        transaction.Commit();
        Assert.Throws<InvalidOperationException>(() => fence.Check(transaction));
        Assert.Contains("TransactionScope", Assert.Throws<InvalidOperationException>(() => fence.Check(db)).Message);
    }

    [Fact]
    public async Task DeletingItsRowDoesNotReviveAStaleHolder()
    {
        var stale = new Fence(await locks.AcquireAsync(new("k") { Reentrant = false }));
        stale.Claim(db);
        await locks.ForceReleaseAsync("k", new() { Immediately = true });
        await locks.RunAsync("k", (handle, ct) => new Fence(handle).ClaimAsync(db, ct));
        Run("DELETE FROM pawl_fence");
        using var transaction = db.BeginTransaction();
        Assert.Throws<LockLostException>(() => stale.Check(transaction));
        Assert.Throws<LockLostException>(() => stale.Claim(transaction));
    }

    [Fact]
    public async Task EachNameOfAMultiKeyLockClaimsWithItsOwnToken()
    {
        await using var handle = await locks.AcquireAsync(new("a", "b"));
        foreach (var (resource, name) in new[] { ("a", "a"), ("b", "b"), ("other", handle.Name) })
        {
            new Fence(handle, resource).Claim(db);
            Assert.Equal(handle.GetFencingToken(name), Run($"SELECT token FROM pawl_fence WHERE resource = '{resource}'"));
        }
    }

    [Fact]
    public async Task ReadersAndPermitsCannotFence()
    {
        await using var reader = await locks.AcquireAsync(new("r") { Shared = true });
        await using var permit = await locks.AcquireAsync(new("s") { Limit = 2 });
        Assert.Throws<ArgumentException>(() => new Fence(reader));
        Assert.Throws<ArgumentException>(() => new Fence(permit));
    }

    [Fact]
    public async Task AnUnknownConnectionNeedsTheDialect()
    {
        await using var handle = await locks.AcquireAsync("k");
        using var wrapped = new ProfiledConnection();
        wrapped.Open();
        new SqliteCommand(Fence.GetCreateTableSql(SqlDialect.Sqlite), wrapped).ExecuteNonQuery();
        Assert.Contains("Fence.Dialect", Assert.Throws<NotSupportedException>(() => new Fence(handle).Claim(wrapped)).Message);
        new Fence(handle) { Dialect = SqlDialect.Sqlite }.Claim(wrapped);
    }

    [Fact]
    public async Task SqlServerIsNotSelectedWithoutAnOptIn()
    {
        await using var handle = await locks.AcquireAsync("k");
        using var server = new SqlConnection();
        Assert.Contains("experimental", Assert.Throws<NotSupportedException>(() => new Fence(handle).Claim(server)).Message);
    }

    // Fence recognizes a driver by the name of this type.
    private sealed class SqlConnection : SqliteConnection;

    private sealed class ProfiledConnection() : SqliteConnection("Data Source=:memory:");
}
