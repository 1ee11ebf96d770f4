using System.Collections;
using System.Reflection;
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

    /// <summary>Calls a method of the fence on a database in which a later holder has claimed "k".</summary>
    internal static async Task RejectAsync(Fence fence, string method = "Check")
    {
        using var db = new SqliteConnection("Data Source=:memory:");
        db.Open();
        await Fence.CreateTableAsync(db);
        new SqliteCommand($"INSERT INTO pawl_fence VALUES ('k', {long.MaxValue}, 'later')", db).ExecuteNonQuery();
        using var transaction = db.BeginTransaction();
        if (method == "Claim")
            fence.Claim(transaction);
        else if (method == "Check")
            fence.Check(transaction);
        else
            await (method == "ClaimAsync" ? fence.ClaimAsync(transaction) : fence.CheckAsync(transaction));
    }

    private static async Task AssertFencedAsync(Func<Task> call) =>
        Assert.Equal(LockLossReason.Fenced, (await Assert.ThrowsAsync<LockLostException>(call)).Reason);

    [Theory, InlineData("Claim", 0), InlineData("ClaimAsync", 1), InlineData("Check", 2), InlineData("CheckAsync", 3)]
    public async Task ARejectionFailsEveryHandleOfTheGrantButReleasesNothing(string method, int rejected)
    {
        var outer = await locks.AcquireAsync("k");
        ILockHandle[] handles =
        [
            outer,
            await locks.AcquireAsync(new("a", "k")),
            await new Decorator(locks).AcquireAsync("a", null, default),
            await locks.AcquireAsync(new("k") { Owner = outer.Owner, Reentrant = false }),
        ];
        await using var unrelated = await locks.AcquireAsync(new("other") { Owner = outer.Owner });
        var token = outer.LostToken;
        await AssertFencedAsync(() => RejectAsync(new(handles[rejected], "k"), method));
        Assert.DoesNotContain(handles, handle => handle.IsHeld);
        await Canceled(token);
        await AssertFencedAsync(() => locks.AcquireAsync("k").AsTask());
        await AssertFencedAsync(() => locks.AcquireAsync(new("k") { Owner = outer.Owner }).AsTask());
        foreach (var handle in handles.Reverse())
        {
            await AssertFencedAsync(() => Task.Run(handle.ThrowIfLost));
            Assert.False(await locks.CanEnter("k"));
            await handle.DisposeAsync();
        }
        unrelated.ThrowIfLost();
        Assert.True(await locks.CanEnter(new("k") { Owner = unrelated.Owner }, Long));
    }

    [Fact]
    public Task TheFenceOfAReentryThatHasEndedFailsTheOuterWork() => AssertFencedAsync(() => locks.RunAsync("k", async _ =>
    {
        var fence = await new Decorator(locks).RunAsync("k", (nested, _) => Task.FromResult(new Fence(nested)));
        await AssertFencedAsync(() => RejectAsync(fence));
    }));

    [Fact]
    public async Task ARejectionReplacesAnEarlierReasonAndSparesTheNextGrant()
    {
        LockRequest brief = new("k") { Lease = Seconds(1), Renew = false, Owner = LockOwner.Create() };
        await using var outer = await locks.AcquireAsync(brief);
        await using var inner = await locks.AcquireAsync(brief);
        await Canceled(inner.LostToken);
        Assert.True(await locks.CanEnter(new("k") { Reentrant = false }, Long));
        await using var next = await locks.AcquireAsync(new("k") { Owner = outer.Owner });
        await AssertFencedAsync(() => RejectAsync(new(inner)));
        await AssertFencedAsync(() => Task.Run(inner.ThrowIfLost));
        await AssertFencedAsync(() => Task.Run(outer.ThrowIfLost));
        next.ThrowIfLost();
    }

    /// <summary>
    /// A force-release first collects the provider's handles, and then queries each one. Another thread can free a refused
    /// re-entry in between. No callback runs at that point, so this test takes the two steps through reflection.
    /// </summary>
    [Fact]
    public async Task AForceReleaseCanQueryAReentryThatWasJustRefused()
    {
        await using var outer = await locks.AcquireAsync(new("k") { Reentrant = false });
        var blocker = await locks.AcquireAsync(new("blocker") { Reentrant = false });
        var type = typeof(LockProvider).Assembly.GetType("Pawl.Handles.LockHandle")!;
        var active = (IDictionary)type.GetField("Active", BindingFlags.NonPublic | BindingFlags.Static)!.GetValue(null)!;
        var earlier = active.Values.Cast<object>().ToArray();
        var reentry = locks.AcquireAsync(new("blocker", "k") { Owner = outer.Owner }).AsTask();
        await locks.Queued("blocker", 1);
        var collected = Assert.Single(active.Values.Cast<object>().Except(earlier));

        await AssertFencedAsync(() => RejectAsync(new(outer)));
        await blocker.DisposeAsync();
        await AssertFencedAsync(() => reentry);
        Assert.Equal(0L, type.GetMethod("FindFencingToken")!.Invoke(collected, ["k"]));
    }

    [Fact]
    public void AFurtherFenceAllocatesNoMoreForALargeCart()
    {
        Assert.InRange(BytesOfSecondFence(256), 0, 2 * BytesOfSecondFence(2));

        long BytesOfSecondFence(int nameCount)
        {
            using var handle = locks.Acquire(new(Enumerable.Range(0, nameCount).Select(i => $"sku:{i}").ToArray()));
            _ = new Fence(handle, "sku:0");
            var before = GC.GetAllocatedBytesForCurrentThread();
            GC.KeepAlive(new Fence(handle, "sku:1"));
            return GC.GetAllocatedBytesForCurrentThread() - before;
        }
    }

    [Fact]
    public async Task ADatabaseErrorAllowsARetry()
    {
        await using var handle = await locks.AcquireAsync("k");
        Run("DROP TABLE pawl_fence");
        Assert.Throws<SqliteException>(() => new Fence(handle).Claim(db));
        await Fence.CreateTableAsync(db);
        new Fence(handle).Claim(db);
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
        // The database would accept this check, but the lock now counts as lost.
        Assert.Equal(LockLossReason.Fenced, Assert.Throws<LockLostException>(() => fence.Check(transaction)).Reason);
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
