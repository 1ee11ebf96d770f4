using System.Data;
using System.Net;
using System.Net.Http.Json;
using System.Transactions;
using Microsoft.AspNetCore.Mvc.Testing;
using Microsoft.Extensions.DependencyInjection;
using Npgsql;
using OrderApi;
using IsolationLevel = System.Data.IsolationLevel;

/// <summary>AssertHeld on the PostgreSQL server in PAWL_URL, which is an Npgsql connection string.</summary>
public sealed class AssertHeldScenarios : IDisposable
{
    private static readonly string Address = Environment.GetEnvironmentVariable("PAWL_URL")!;

    // The prefix would break SQL or a placeholder, were names not encoded.
    private readonly LockProvider locks = new(Address, new() { Prefix = $"{Guid.NewGuid()}'@x订单;", WaitTimeout = Seconds(30) });
    private readonly NpgsqlConnection db = new(Address);

    public void Dispose()
    {
        db.Dispose();
        locks.Dispose();
    }

    private NpgsqlTransaction Begin(IsolationLevel level = IsolationLevel.ReadCommitted)
    {
        db.Open();
        return db.BeginTransaction(level);
    }

    /// <summary>The holder does not notice this before its next renewal, as if it had been paused.</summary>
    private static void DeleteGrant(long token)
    {
        using var source = NpgsqlDataSource.Create(Address);
        Assert.Equal(1, source.CreateCommand($"DELETE FROM pawl.entry WHERE token = {token}").ExecuteNonQuery());
    }

    private bool IsFree(string name)
    {
        using var handle = locks.TryAcquire(name);
        return handle is not null;
    }

    [Fact(Explicit = true)]
    public async Task EveryNameStaysLockedUntilTheTransactionEnds()
    {
        using var transaction = Begin();
        await locks.RunAsync(new("a", "b"), (handle, ct) => handle.AssertHeldAsync(transaction, ct));
        Assert.Equal((false, false, true), (IsFree("a"), IsFree("b"), IsFree("c")));
        Assert.Contains("is still open", Assert.Throws<LockBusyException>(() => locks.Acquire("a", Seconds(0.2))).Message);
        transaction.Commit();
        await using var next = await locks.AcquireAsync(new("a", "b"));
    }

    [Theory(Explicit = true), InlineData("a"), InlineData("b")]
    public async Task LosingAnyNameThrows(string name)
    {
        await using var handle = await locks.AcquireAsync(new("a", "b"));
        DeleteGrant(handle.GetFencingToken(name));
        using var transaction = Begin();
        var error = Assert.Throws<LockLostException>(() => handle.AssertHeld(transaction));
        Assert.Equal("PW001", Assert.IsType<PostgresException>(error.InnerException).SqlState);
        Assert.Equal(error.Reason, Assert.Throws<LockLostException>(handle.ThrowIfLost).Reason);
    }

    [Theory(Explicit = true), InlineData("endpoint"), InlineData("linked token"), InlineData("re-entry"), InlineData("service")]
    public async Task ACaughtRejectionFailsEveryCheckOfTheRequest(string shape)
    {
        await using var app = await WebApp.StartAsync(Address);
        await RequestScopeTests.AssertCaughtLossAsync(app, "mvc", shape, async handle =>
        {
            DeleteGrant(handle.FencingToken);
            using var others = Connect(Address);
            await using var next = await others.AcquireAsync("k");
            using var transaction = Begin();
            await handle.AssertHeldAsync(transaction);
        });
    }

    [Fact(Explicit = true)]
    public async Task AnOldSnapshotAllowsARetry()
    {
        Assert.True(IsFree("a")); // creates pawl's schema
        using var old = Begin(IsolationLevel.RepeatableRead);
        new NpgsqlCommand("SELECT 1", db).ExecuteScalar();
        await using var handle = await locks.AcquireAsync(new("a", "b"));
        Assert.Throws<LockLostException>(() => handle.AssertHeld(old));
        old.Rollback();
        using var retry = db.BeginTransaction(IsolationLevel.RepeatableRead);
        handle.AssertHeld(retry);
    }

    [Fact(Explicit = true)]
    public async Task WorkPastItsMaximumHoldTimeFailsAlthoughTheGrantExists()
    {
        await using var handle = await locks.AcquireAsync(new("a") { MaxHold = Seconds(0.3) });
        Assert.True(handle.LostToken.WaitHandle.WaitOne(Seconds(30)));
        using var transaction = Begin();
        var error = await Assert.ThrowsAsync<LockLostException>(() => handle.AssertHeldAsync(transaction));
        Assert.Equal(LockLossReason.MaxHold, error.Reason);
    }

    [Theory(Explicit = true), InlineData(false), InlineData(true)]
    public async Task ATransactionScopeKeepsTheLock(bool isOpen)
    {
        using (var scope = new TransactionScope(TransactionScopeOption.Required,
                   new TransactionOptions { IsolationLevel = System.Transactions.IsolationLevel.ReadCommitted },
                   TransactionScopeAsyncFlowOption.Enabled))
        {
            if (isOpen)
                db.Open();
            await locks.RunAsync("a", (handle, ct) => handle.AssertHeldAsync(db, ct));
            Assert.Equal(isOpen, db.State == ConnectionState.Open);
            using (new TransactionScope(TransactionScopeOption.Suppress))
                Assert.False(IsFree("a"));
            scope.Complete();
        }
        await using var next = await locks.AcquireAsync("a");
    }

    [Fact(Explicit = true)]
    public async Task WithoutATransactionItIsAUsageError()
    {
        await using var handle = await locks.AcquireAsync("a");
        await Assert.ThrowsAsync<LockUsageException>(() => handle.AssertHeldAsync(db));
        using var ended = Begin();
        ended.Commit();
        await Assert.ThrowsAsync<LockUsageException>(() => handle.AssertHeldAsync(ended));
        using var scope = new TransactionScope(); // the connection is open already, so it does not take part
        Assert.Contains("inside the TransactionScope", Assert.Throws<LockUsageException>(() => handle.AssertHeld(db)).Message);
    }

    [Fact(Explicit = true)]
    public async Task AnotherStoreOrDatabaseIsAUsageError()
    {
        using var memory = Connect(NewMemoryUrl());
        await using var foreign = await memory.AcquireAsync("a");
        await using var handle = await locks.AcquireAsync("a");
        db.ConnectionString += ";Database=template1";
        using var transaction = Begin();
        Assert.Contains("fencing token", Assert.Throws<LockUsageException>(() => foreign.AssertHeld(transaction)).Message);
        Assert.Contains("not the one", Assert.Throws<LockUsageException>(() => handle.AssertHeld(transaction)).Message);
    }

    [Fact(Explicit = true)]
    public async Task ASerializationFailurePassesThrough()
    {
        await using var handle = await locks.AcquireAsync("a");
        using var transaction = Begin(IsolationLevel.RepeatableRead);
        new NpgsqlCommand("SELECT 1", db).ExecuteScalar();
        DeleteGrant(handle.FencingToken);
        Assert.Equal("40001", (await Assert.ThrowsAsync<PostgresException>(() => handle.AssertHeldAsync(transaction))).SqlState);
    }

    [Fact(Explicit = true)]
    public async Task ADisposedHandleThrows()
    {
        var handle = await locks.AcquireAsync("a");
        handle.Dispose();
        using var transaction = Begin();
        await Assert.ThrowsAsync<ObjectDisposedException>(() => handle.AssertHeldAsync(transaction));
    }

    [Fact(Explicit = true)]
    public async Task DocumentedTestPassesWithWebApplicationFactory()
    {
        var testDatabase = Address;
        await using var factory = new WebApplicationFactory<OrderController>().WithWebHostBuilder(host => host
            .UseSetting("ConnectionStrings:PostgreSQL", testDatabase) // for AddPawl and for the DbContext
            .ConfigureServices(services => services.Configure<PawlOptions>(pawl => pawl.Prefix = $"{Guid.NewGuid()}:")));
        var reply = await factory.CreateClient().PostAsJsonAsync("/api/order/submit", new { orderId = "1", userId = "ann" });
        Assert.Equal(HttpStatusCode.OK, reply.StatusCode);
    }
}
