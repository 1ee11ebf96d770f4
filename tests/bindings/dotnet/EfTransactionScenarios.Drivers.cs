using System.Collections.Concurrent;
using System.Data.Common;
using System.Diagnostics;
using System.Net;
using System.Net.Sockets;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Storage;
using MySqlConnector;
using Npgsql;

// Only the database driver shows which transaction a lock belongs to. MYSQL is the connection string of a MariaDB server.
public sealed partial class EfTransactionScenarios
{
    private static readonly string MySqlAddress = Environment.GetEnvironmentVariable("MYSQL")!;

    public static MatrixTheoryData<string, string> RawForms => new(["Npgsql", "MySqlConnector", "SQLite"], ["awaited", "blocking", "returned handle", "audit"]);

    // There is no MySQL provider for this version of EF Core, but the one for SQLite begins a transaction on any connection.
    private static DbContext ContextOn(string driver, string? address = null) => new(driver switch
    {
        "Npgsql" => new DbContextOptionsBuilder().UseNpgsql(address ?? Address).Options,
        "SQLite" => new DbContextOptionsBuilder().UseSqlite("Data Source=:memory:").Options,
        _ => new DbContextOptionsBuilder().UseSqlite(new MySqlConnection(address ?? MySqlAddress), contextOwnsConnection: true)
            .ConfigureWarnings(warnings => warnings.Ignore(SqliteEventId.UnexpectedConnectionTypeWarning)).Options,
    });

    [Fact(Explicit = true)]
    public async Task AFlashSaleThroughAUnitOfWorkSellsExactlyTheStock()
    {
        await CrowdAsync(async () =>
        {
            await using var work = new UnitOfWork(new Shop(Options));
            await work.BeginAsync();
            await Task.Yield();
            using (locks.Acquire("k"))
                SellThroughAdoNet((Shop)work.Context);
            await work.CommitAsync();
        });
        Assert.Equal((Stock, false), (Sold, IsHeld));
    }

    [Theory(Explicit = true), MemberData(nameof(RawForms))]
    public async Task ALockIsKeptIfAUnitOfWorkHidesTheTransaction(string driver, string form)
    {
        await CrowdAsync(() => locks.RunInScopeAsync(async () =>
        {
            await using var work = new UnitOfWork(ContextOn(driver));
            await work.BeginAsync();
            for (var i = 0; i < 2; i++)
            {
                await Task.Yield();
                using var handle = form switch
                {
                    "blocking" => locks.Acquire("k"),
                    "returned handle" => await LockLaterAsync(Task.CompletedTask),
                    _ => await locks.AcquireAsync("k"),
                };
                if (form == "audit")
                    await InTransactionAsync(log => log.Add(new Sale()).Context.SaveChangesAsync());
                await work.CreateCommand().ExecuteScalarAsync();
            }
            Assert.False(await others.CanEnter("k"));
            await work.CommitAsync();
        }));
        Assert.False(IsHeld);
    }

    [Theory(Explicit = true), InlineData("Npgsql"), InlineData("MySqlConnector")]
    public async Task ALockIsKeptForATransactionThatEfCoreWasGivenUntilItEnds(string driver)
    {
        await using var work = new UnitOfWork(ContextOn(driver));
        await work.Context.Database.OpenConnectionAsync();
        await using var own = await work.Context.Database.GetDbConnection().BeginTransactionAsync();
        await work.Context.Database.UseTransactionAsync(own);
        await using (await locks.AcquireAsync("k"))
            await work.CreateCommand().ExecuteScalarAsync();
        Assert.True(IsHeld);
        await own.CommitAsync();
        await own.DisposeAsync();
        await Eventually(() => !IsHeld);
        await using var command = work.Context.Database.GetDbConnection().CreateCommand();
        command.CommandText = "SELECT 1";
        await using (await locks.AcquireAsync("k"))
            await command.ExecuteScalarAsync();
        Assert.False(IsHeld);
    }

    [Theory(Explicit = true), InlineData("Npgsql"), InlineData("MySqlConnector")]
    public async Task EachTransactionThatEfCoreIsGivenEndsTheOneBefore(string driver)
    {
        await using var work = new UnitOfWork(ContextOn(driver));
        await work.Context.Database.OpenConnectionAsync();
        for (var i = 0; i < 3; i++)
        {
            await using var own = await work.Context.Database.GetDbConnection().BeginTransactionAsync();
            await using var given = await work.Context.Database.UseTransactionAsync(own);
            await Eventually(() => !IsHeld);
            await locks.RunAsync("k", _ => work.CreateCommand().ExecuteScalarAsync(CancellationToken.None));
            Assert.True(IsHeld);
            await own.CommitAsync();
        }
    }

    [Theory(Explicit = true), InlineData("Npgsql"), InlineData("MySqlConnector")]
    public async Task ACommandOnAnotherConnectionKeepsNoLock(string driver)
    {
        await using UnitOfWork open = new(ContextOn(driver)), autocommit = new(ContextOn(driver));
        await open.BeginAsync();
        await autocommit.Context.Database.OpenConnectionAsync();
        await using (await locks.AcquireAsync("k"))
            await autocommit.CreateCommand().ExecuteScalarAsync();
        Assert.False(IsHeld);
    }

    [Fact(Explicit = true)]
    public async Task OnlyACommandThatPawlMustSeeGetsAnActivityAndNoneIsRecorded()
    {
        ConcurrentQueue<bool> recorded = [];
        using var observer = new ActivityListener
        {
            ShouldListenTo = source => source.Name == "Npgsql",
            ActivityStopped = activity => recorded.Enqueue(activity.Recorded),
        };
        await using var work = new UnitOfWork(ContextOn("Npgsql"));
        await work.BeginAsync();
        ActivitySource.AddActivityListener(observer);
        await work.CreateCommand().ExecuteScalarAsync();
        await using (await locks.AcquireAsync("k"))
        {
            await work.Context.Database.ExecuteSqlRawAsync("SELECT 1");
            Assert.Empty(recorded);
            await work.CreateCommand().ExecuteScalarAsync();
        }
        Assert.Equal([false], recorded);
    }

    // A sampler can drop the driver's spans of a request that it records.
    [Theory(Explicit = true), InlineData("Npgsql"), InlineData("MySqlConnector")]
    public async Task ACommandIsNotRecordedUnderARecordedSpan(string driver)
    {
        ConcurrentQueue<bool> recorded = [];
        using var observer = new ActivityListener
        {
            ShouldListenTo = source => source.Name == driver,
            ActivityStopped = activity => recorded.Enqueue(activity.Recorded),
        };
        using var request = new Activity("request") { ActivityTraceFlags = ActivityTraceFlags.Recorded }.Start();
        await using var work = new UnitOfWork(ContextOn(driver));
        await work.BeginAsync();
        ActivitySource.AddActivityListener(observer);
        await Task.Run(async () =>
        {
            await using (await locks.AcquireAsync("k"))
                await work.CreateCommand().ExecuteScalarAsync();
        });
        Assert.Equal([false], recorded);
        Assert.True(IsHeld);
    }

    // The spans of a DNS lookup or a password provider would get a parent that is never exported.
    [Theory(Explicit = true), InlineData("Npgsql", "CONNECT"), InlineData("MySqlConnector", "Open")]
    public async Task OpeningAConnectionGetsNoActivity(string driver, string operation)
    {
        ConcurrentQueue<string> names = [];
        using var observer = new ActivityListener
        {
            ShouldListenTo = source => source.Name == driver,
            ActivityStarted = activity => names.Enqueue(activity.OperationName),
        };
        await using var context = ContextOn(driver, $"{(driver == "Npgsql" ? Address : MySqlAddress)};Pooling=false");
        ActivitySource.AddActivityListener(observer);
        await using (await locks.AcquireAsync("k"))
            await context.Database.OpenConnectionAsync();
        Assert.DoesNotContain(names, name => name.StartsWith(operation, StringComparison.Ordinal));
    }

    // Each server counts its connections for itself. This imitates the activity of a command on a second server.
    [Theory(Explicit = true)]
    [InlineData("Npgsql", "server.address", "server.port"), InlineData("MySqlConnector", "server.address", "server.port")]
    [InlineData("MySqlConnector", "net.peer.ip", "net.peer.port")]
    public async Task ACommandOnAnotherServerWithTheSameConnectionIdKeepsNoLock(string driver, string hostTag, string portTag)
    {
        using var relay = new TcpListener(IPAddress.Loopback, 0);
        relay.Start();
        var port = ((IPEndPoint)relay.LocalEndpoint).Port;
        _ = RelayAsync(relay, driver);
        var address = driver == "Npgsql" ? Address : $"{MySqlAddress};Protocol=Tcp;Server=127.0.0.1";
        await using var work = new UnitOfWork(ContextOn(driver, $"{address};Port={port};Pooling=false"));
        await work.BeginAsync();
        var connection = work.Context.Database.GetDbConnection();
        var id = (connection as NpgsqlConnection)?.ProcessID ?? ((MySqlConnection)connection).ServerThread;
        using var source = new ActivitySource(driver);
        foreach (var (otherHost, otherPort) in new (string, int?)[] { ("127.0.0.1", port + 1), ("127.0.0.1", null), ("127.0.0.2", port), ("27.0.0.1", port) })
        {
            RunUnderLock(() => source.StartActivity("Execute")!.SetTag("db.connection_id", id).SetTag(hostTag, otherHost).SetTag(portTag, otherPort).Stop());
            Assert.False(IsHeld);
        }
        RunUnderLock(() => work.CreateCommand().ExecuteScalar());
        Assert.True(IsHeld);

        // The thread does not inherit the test's flow, so only the command can tie the lock to the transaction.
        void RunUnderLock(Action command)
        {
            var thread = new Thread(() =>
            {
                using (locks.Acquire("k"))
                    command();
            });
            thread.UnsafeStart();
            thread.Join();
        }
    }

    // SQL Server has no free package, so this writes SqlClient's event for a command that never runs.
    [Fact(Explicit = true)]
    public async Task ALockIsKeptAfterTheEventOfSqlClient()
    {
        const string Before = "Microsoft.Data.SqlClient.WriteCommandBefore";
        using var events = new DiagnosticListener("SqlClientDiagnosticListener");
        await using var work = new UnitOfWork(ContextOn("Npgsql"));
        await work.BeginAsync();
        Assert.False(events.IsEnabled(Before));
        await using (await locks.AcquireAsync("k"))
        {
            Assert.True(events.IsEnabled(Before));
            events.Write(Before, new { Operation = "ExecuteScalar", Command = work.CreateCommand() });
        }
        Assert.True(IsHeld);
        await work.CommitAsync();
        Assert.False(IsHeld);
    }

    // Forwards one TCP connection to the driver's server, because MariaDB listens only on a Unix socket.
    private static async Task RelayAsync(TcpListener relay, string driver)
    {
        EndPoint target = driver == "Npgsql" ? new IPEndPoint(IPAddress.Loopback, new NpgsqlConnectionStringBuilder(Address).Port)
            : new UnixDomainSocketEndPoint(new MySqlConnectionStringBuilder(MySqlAddress).Server);
        using var client = await relay.AcceptSocketAsync();
        using var server = new Socket(target.AddressFamily, SocketType.Stream, ProtocolType.Unspecified);
        await server.ConnectAsync(target);
        await using NetworkStream front = new(client), back = new(server);
        await Task.WhenAny(front.CopyToAsync(back), back.CopyToAsync(front));
    }

    private sealed class UnitOfWork(DbContext context) : IAsyncDisposable
    {
        public DbContext Context => context;

        public async Task BeginAsync() => await context.Database.BeginTransactionAsync();

        public Task CommitAsync() => context.Database.CommitTransactionAsync();

        public DbCommand CreateCommand()
        {
            var command = context.Database.GetDbConnection().CreateCommand();
            (command.CommandText, command.Transaction) = ("SELECT 1", context.Database.CurrentTransaction?.GetDbTransaction());
            return command;
        }

        public ValueTask DisposeAsync() => context.DisposeAsync();
    }
}
