using System.Data;
using System.Diagnostics;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Npgsql;

// Which code belongs to a transaction where no statement of EF Core and no chain of awaits shows it.
public sealed partial class EfTransactionScenarios
{
    public static MatrixTheoryData<string, string> WorkItems => new(["Result", "blocking", "Dispose"], ["Thread", "queue", "Timer", "Result"]);

    /// <summary>Sells outside the caller's async flow. So pawl sees no statement, as with a driver that it does not know.</summary>
    private static void SellRaw(Shop shop)
    {
        using var _ = ExecutionContext.SuppressFlow();
        Task.Factory.StartNew(() => SellThroughAdoNet(shop), CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default).Wait();
    }

    private static void SellThroughAdoNet(Shop shop)
    {
        using var command = shop.Database.GetDbConnection().CreateCommand();
        command.CommandText = """SELECT "Stock" FROM "Items" """;
        if (command.ExecuteScalar() is not int stock || stock == 0)
            return;
        command.CommandText = $"""UPDATE "Items" SET "Stock" = {stock - 1}; INSERT INTO "Sales" DEFAULT VALUES""";
        command.ExecuteNonQuery();
    }

    // A begin that has to connect can end on another thread before its caller awaits it. Its trail is then lost.
    private static async Task<Shop> OpenAsync()
    {
        var shop = new Shop(Options);
        await shop.Database.OpenConnectionAsync();
        return shop;
    }

    private async Task ReserveRawAsync(Shop shop)
    {
        await using var handle = await locks.AcquireAsync("k");
        SellRaw(shop);
    }

    [Theory(Explicit = true)]
    [InlineData("plain"), InlineData("isolation level"), InlineData("helper"), InlineData("blocking begin")]
    [InlineData("RunAsync"), InlineData("Task.Run"), InlineData("using")]
    public async Task ALockIsKeptIfOnlyAdoNetUsesTheTransaction(string form)
    {
        await CrowdAsync(async () =>
        {
            await using var shop = await OpenAsync();
            await using var transaction = form switch
            {
                "isolation level" => await shop.Database.BeginTransactionAsync(IsolationLevel.ReadCommitted),
                "helper" => await BeginAsync(shop),
                "blocking begin" => shop.Database.BeginTransaction(),
                _ => await shop.Database.BeginTransactionAsync(),
            };
            for (var i = 0; i < 2; i++)
            {
                await (form switch
                {
                    "RunAsync" => locks.RunAsync("k", _ => Task.Run(() => SellRaw(shop), CancellationToken.None)),
                    "Task.Run" => Task.Run(() => ReserveRawAsync(shop)),
                    "using" => SellThroughAsync(shop),
                    _ => ReserveRawAsync(shop),
                });
            }
            await transaction.CommitAsync();
        });
        Assert.Equal((Stock, false), (Sold, IsHeld));

        static async Task<IDbContextTransaction> BeginAsync(Shop shop) => await shop.Database.BeginTransactionAsync();

        async Task SellThroughAsync(Shop shop)
        {
            using var handle = await locks.AcquireAsync("k");
            SellRaw(shop);
        }
    }

    [Theory(Explicit = true)]
    [InlineData("await using"), InlineData("using"), InlineData("blocking"), InlineData("isolation level")]
    public async Task ALockIsKeptIfOnlyTheContextHasTheTransaction(string form)
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Run = (_, _) => BuyAsync();
        await CrowdAsync(async () => Assert.Equal(200, (await app.PostAsync("/mvc/unlocked")).Status));
        Assert.Equal((Stock, false), (Sold, IsHeld));

        async Task BuyAsync()
        {
            await using var shop = await OpenAsync();
            await (form == "isolation level" ? shop.Database.BeginTransactionAsync(IsolationLevel.ReadCommitted) : shop.Database.BeginTransactionAsync());
            if (form == "blocking")
            {
                using (locks.Acquire("k"))
                    SellRaw(shop);
            }
            else if (form == "using")
            {
                using (await locks.AcquireAsync("k"))
                    SellRaw(shop);
            }
            else
            {
                await using var handle = await locks.AcquireAsync("k");
                SellRaw(shop);
            }
            Assert.True(IsHeld);
            await shop.Database.CommitTransactionAsync();
        }
    }

    [Fact(Explicit = true)]
    public async Task ALockIsKeptIfALambdaHasCapturedTheTransaction()
    {
        await using var transaction = await db.Database.BeginTransactionAsync();
        Func<Task> commit = () => transaction.CommitAsync();
        await ReserveRawAsync(db);
        Assert.True(IsHeld);
        await commit();
        Assert.False(IsHeld);
    }

    [Fact(Explicit = true)]
    public async Task ALockIsKeptIfItsHolderIsFasterThanItsCaller()
    {
        await using var transaction = await db.Database.BeginTransactionAsync();
        // With runtime async, the task of this method, which nobody awaits, has the same type as the task of the sale.
        var unawaited = SellUnderAnotherNameAsync();
        await Eventually(() => unawaited.IsCompleted);
        var clock = Stopwatch.StartNew();
        var sale = SellLaterAsync();
        SpinWait.SpinUntil(() => sale.IsCompleted, Short / 2);
        await sale;
        Assert.True(IsHeld || clock.Elapsed > Short); // the disposal waits only a little longer than that for its callers

        async Task SellUnderAnotherNameAsync()
        {
            await Task.Delay(1).ConfigureAwait(false);
            await using var handle = await locks.AcquireAsync("other");
            SellRaw(db);
        }

        async Task SellLaterAsync()
        {
            await Task.Delay(1).ConfigureAwait(false);
            await using var handle = await locks.AcquireAsync("k");
            SellRaw(db);
        }
    }

    [Fact(Explicit = true)]
    public async Task ALockIsKeptIfOnlyAdoNetUsesABlockingTransaction()
    {
        await CrowdAsync(() => Task.Run(() =>
        {
            using var shop = new Shop(Options);
            using var transaction = shop.Database.BeginTransaction();
            for (var i = 0; i < 2; i++)
            {
                using (locks.Acquire("k"))
                    SellRaw(shop);
            }
            transaction.Commit();
        }));
        Assert.Equal((Stock, false), (Sold, IsHeld));
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task ALockWithoutStatementsIsNotKeptByTheTransactionOfAnotherFlow(bool blocking)
    {
        TaskCompletionSource begun = new(), gate = new();
        // The other flow may get the same connection, and with it the same object of Npgsql, as this ended transaction.
        await using var ended = await db.Database.BeginTransactionAsync();
        await ended.CommitAsync();
        var other = HoldOpenAsync();
        await begun.Task;
        await LockAndReleaseAsync();
        Assert.False(IsHeld);
        gate.SetResult();
        await other;

        async Task HoldOpenAsync()
        {
            await using var shop = new Shop(Options);
            await using var transaction = blocking ? shop.Database.BeginTransaction() : await shop.Database.BeginTransactionAsync();
            Task[] background = [LockLaterAndReleaseAsync(), Task.Run(LockAndReleaseAsync)];
            await Eventually(() => background.All(task => task.IsCompleted));
            begun.SetResult();
            await gate.Task;
        }

        async Task LockLaterAndReleaseAsync()
        {
            await Task.Yield();
            await LockAndReleaseAsync();
        }

        async Task LockAndReleaseAsync()
        {
            if (blocking)
                locks.Acquire("k").Dispose();
            else
                await (await locks.AcquireAsync("k")).DisposeAsync();
        }
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task ATransactionDoesNotKeepTheLocksOfItsStarter(bool hasIsolationLevel)
    {
        TaskCompletionSource gate = new();
        await db.Database.OpenConnectionAsync(); // so that the begin ends before its method returns to this one
        var other = HoldOpenAsync();
        locks.Acquire("k").Dispose();
        await (await locks.AcquireAsync("k")).DisposeAsync();
        Assert.False(IsHeld);
        gate.SetResult();
        await other;

        async Task HoldOpenAsync()
        {
            await using var transaction = await (hasIsolationLevel
                ? db.Database.BeginTransactionAsync(IsolationLevel.ReadCommitted) : db.Database.BeginTransactionAsync());
            await gate.Task;
        }
    }

    [Fact(Explicit = true)]
    public async Task ALockOfAnotherFlowIsNotKeptByATransactionThatAwaitsIt()
    {
        TaskCompletionSource begun = new();
        var other = LockAndReleaseAsync();
        await InTransactionAsync(async _ =>
        {
            begun.SetResult(); // resumes the other flow on this thread
            await other;
            Assert.False(IsHeld);
        });

        async Task LockAndReleaseAsync()
        {
            await begun.Task.ConfigureAwait(false);
            await using var handle = await locks.AcquireAsync("k");
            await Task.Delay(Short);
        }
    }

    [Theory(Explicit = true), MemberData(nameof(WorkItems))]
    public async Task AThreadOrWorkItemWaitsForTheCommit(string form, string starter)
    {
        var stock = new TaskCompletionSource<object?>(TaskCreationOptions.RunContinuationsAsynchronously);
        Timer? timer = null;
        await InTransactionAsync(async shop =>
        {
            if (form == "Dispose")
                Reserve(shop);
            else
                await ReserveThroughAsync(form, shop);
            if (starter == "Timer")
                timer = new Timer(ReadStock, null, 0, Timeout.Infinite);
            else if (starter == "Thread")
                new Thread(ReadStock).Start();
            else
                ThreadPool.QueueUserWorkItem(ReadStock);
            await Eventually(() => stock.Task.IsCompleted || others.InspectAsync("k").Result is { WaiterCount: 1 });
            await Task.Delay(Short); // lets a wrong interruption of the wait happen
        });
        Assert.Equal(Stock - 1, await stock.Task);
        timer?.Dispose();

        void ReadStock(object? state)
        {
            using var handle = starter == "Result" ? LockLaterAsync(Task.CompletedTask).Result : locks.Acquire("k");
            using var outside = NpgsqlDataSource.Create(Address);
            using var command = outside.CreateCommand("""SELECT "Stock" FROM "Items" """);
            stock.SetResult(command.ExecuteScalar());
        }
    }
}
