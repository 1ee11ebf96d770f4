using System.Collections.Concurrent;
using System.Diagnostics;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Infrastructure;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Npgsql;
using Pawl.DistributedLock;
using Pawl.Scheduling;
using static AmbientTransactionTests;

/// <summary>Locks and the transactions of EF Core, on the PostgreSQL server in PAWL_URL.</summary>
public sealed partial class EfTransactionScenarios : IDisposable
{
    private const int Stock = 10;
    private static readonly string Address = Environment.GetEnvironmentVariable("PAWL_URL")!;
    private static readonly DbContextOptions<Shop> Options = new DbContextOptionsBuilder<Shop>().UseNpgsql(Address).Options;

    private readonly Shop db = new(Options);
    private readonly RecordingLogger log = new();
    private readonly ServiceProvider services;
    private readonly LockProvider locks, others;

    public EfTransactionScenarios()
    {
        var url = NewMemoryUrl();
        services = new ServiceCollection().AddLogging(logging => logging.AddProvider(log))
            .AddPawl(url, options => options.WaitTimeout = Long).BuildServiceProvider();
        (locks, others) = (services.GetRequiredService<LockProvider>(), Connect(url));
        // The trigger makes each commit slow, so that a release before its end sells an item twice.
        db.Database.ExecuteSqlRaw("""
            DROP TABLE IF EXISTS "Items", "Sales";
            CREATE TABLE "Items" AS SELECT 1 AS "Id", 10 AS "Stock";
            CREATE TABLE "Sales" ("Id" serial, "Code" int UNIQUE INITIALLY DEFERRED);
            CREATE OR REPLACE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.005); RETURN NULL; END';
            CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON "Sales" INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()
            """);
    }

    public static TheoryData<string> Styles => ["TransactionScope", "async", "sync", "helper", "strategy", "UseTransaction", "pooled"];

    public static TheoryData<string> Helpers => ["helper", "AsTask", "wrapper", "adapter"];

    public static TheoryData<string> Unchained => ["WhenAll", "Task.Run in parallel", "Result", "blocking", "using", "lent"];

    private static int Sold
    {
        get
        {
            using var reader = new Shop(Options);
            return reader.Sales.Count();
        }
    }

    private bool IsHeld => others.InspectAsync("k").Result is not null;

    public void Dispose()
    {
        db.Dispose();
        services.Dispose();
        others.Dispose();
    }

    private static async Task SellAsync(Shop shop)
    {
        shop.ChangeTracker.Clear();
        if (await shop.Items.SingleAsync() is { Stock: > 0 } item)
        {
            item.Stock--;
            shop.Sales.Add(new());
        }
        await shop.SaveChangesAsync();
    }

    private static Task CrowdAsync(Func<Task> buy) =>
        Parallel.ForAsync(0, 2 * Stock, new ParallelOptions { MaxDegreeOfParallelism = 6 }, async (_, _) => await buy());

    private Task InTransactionAsync(Func<Shop, Task> work) => locks.RunInScopeAsync(() => OutsideScopeAsync(work));

    private static async Task OutsideScopeAsync(Func<Shop, Task> work)
    {
        await using var shop = new Shop(Options);
        await using var transaction = await shop.Database.BeginTransactionAsync();
        await work(shop);
        await transaction.CommitAsync();
    }

    private static async Task AssertWaitsAsync(params Task[] tasks)
    {
        await Task.Delay(2 * Short); // lets a wrong entry happen
        Assert.All(tasks, task => Assert.False(task.IsCompleted, $"{task.Status} {task.Exception}"));
    }

    private Task ReserveAsync(Shop shop) => locks.RunAsync("k", _ => SellAsync(shop));

    private async Task<IAsyncDisposable> LockThroughAsync(string helper) => helper switch
    {
        "helper" => await locks.AcquireAsync("k"),
        "AsTask" => await locks.AcquireAsync("k").AsTask(),
        "wrapper" => new Wrapper(await LockThroughAsync("helper").ConfigureAwait(false)),
        _ => await new PawlDistributedSynchronizationProvider(locks).CreateLock("k").AcquireAsync(),
    };

    private async Task<ILockHandle> LockLaterAsync(Task gate)
    {
        await gate;
        return await locks.AcquireAsync("k");
    }

    private Task ReserveThroughAsync(string form, Shop shop)
    {
        if (form == "Result")
            ReserveAsync(shop).GetAwaiter().GetResult();
        return form switch
        {
            "WhenAll" => Task.WhenAll(ReserveAsync(shop), ReserveAsync(shop), ReserveAsync(shop)),
            "Task.Run in parallel" => Task.WhenAll(Task.Run(() => ReserveAsync(shop)), Task.Run(() => Reserve(shop))),
            "lent" => LendAsync(),
            "blocking" => BlockAsync(),
            "using" => DisposeBlockingAsync(),
            _ => Task.CompletedTask,
        };

        async Task BlockAsync()
        {
            await Task.Yield();
            Reserve(shop);
        }

        async Task LendAsync()
        {
            await using var handle = await locks.AcquireAsync("k");
            using (handle.Lend())
                await Parallel.ForAsync(0, 3, async (_, _) => await ReserveAsync(shop));
        }

        async Task DisposeBlockingAsync()
        {
            using var handle = (IDisposable)await LockThroughAsync("helper");
            await SellAsync(shop);
        }
    }

    private void Reserve(Shop shop)
    {
        using var handle = locks.Acquire("k");
        shop.ChangeTracker.Clear();
        if (shop.Items.Single() is { Stock: > 0 } item)
        {
            item.Stock--;
            shop.Sales.Add(new());
        }
        shop.SaveChanges();
    }

    [Theory(Explicit = true), MemberData(nameof(Styles))]
    public async Task AFlashSaleSellsExactlyTheStock(string style)
    {
        var pool = new PooledDbContextFactory<Shop>(Options);
        var retrying = new DbContextOptionsBuilder<Shop>().UseNpgsql(Address, npgsql => npgsql.EnableRetryOnFailure()).Options;
        await CrowdAsync(async () =>
        {
            await using var shop = style == "pooled" ? pool.CreateDbContext() : new(style == "strategy" ? retrying : Options);
            switch (style)
            {
                case "TransactionScope":
                    using (var scope = Scope())
                    {
                        await ReserveAsync(shop);
                        scope.Complete();
                    }
                    break;
                case "sync":
                    using (var transaction = shop.Database.BeginTransaction())
                    {
                        Reserve(shop);
                        transaction.Commit();
                    }
                    break;
                case "strategy":
                    await shop.Database.CreateExecutionStrategy().ExecuteInTransactionAsync(
                        _ => ReserveAsync(shop), _ => Task.FromResult(false), CancellationToken.None);
                    break;
                case "UseTransaction":
                    await shop.Database.OpenConnectionAsync();
                    await using (var own = await shop.Database.GetDbConnection().BeginTransactionAsync())
                    {
                        await shop.Database.UseTransactionAsync(own);
                        await ReserveAsync(shop);
                        await own.CommitAsync();
                    }
                    break;
                default:
                    await (style == "helper" ? BeginInHelperAsync(shop) : shop.Database.BeginTransactionAsync());
                    await ReserveAsync(shop);
                    await shop.Database.CommitTransactionAsync();
                    break;
            }
        });
        Assert.Equal(Stock, Sold);
        await Eventually(() => !IsHeld);

        static async Task BeginInHelperAsync(Shop shop)
        {
            await Task.Yield();
            await shop.Database.BeginTransactionAsync();
        }
    }

    [Theory(Explicit = true), MemberData(nameof(Forms), MemberType = typeof(AmbientTransactionTests))]
    public async Task EachFormKeepsTheLock(string form)
    {
        await CrowdAsync(() => InTransactionAsync(shop => LockAsync(services, form, () => SellAsync(shop))));
        Assert.Equal((Stock, false), (Sold, IsHeld));
    }

    [Theory(Explicit = true), MemberData(nameof(Helpers))]
    public async Task AHandleFromAHelperIsKeptAndAcquiredAgain(string helper)
    {
        await CrowdAsync(() => InTransactionAsync(async shop =>
        {
            await BuyAsync(shop);
            Assert.True(IsHeld);
            await BuyAsync(shop);
        }));
        Assert.Equal((Stock, false), (Sold, IsHeld));

        async Task BuyAsync(Shop shop)
        {
            await using var handle = await LockThroughAsync(helper);
            await Task.Yield();
            await SellAsync(shop);
        }
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public Task AHandleFromAHelperThatAwaitsFirstIsKept(bool beginsFirst) => locks.RunInScopeAsync(async () =>
    {
        var gate = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        var buying = BuyAsync();
        gate.SetResult();
        await buying;
        Assert.True(IsHeld);
        await db.Database.CommitTransactionAsync();
        Assert.False(IsHeld);

        async Task BuyAsync()
        {
            if (beginsFirst)
                db.Database.BeginTransaction();
            using var handle = await LockLaterAsync(gate.Task);
            if (!beginsFirst)
                await db.Database.BeginTransactionAsync();
            await SellAsync(db);
        }
    });

    [Fact(Explicit = true)]
    public Task AHandleIsKeptIfItsHelperIsFasterThanItsCaller() => InTransactionAsync(async shop =>
    {
        var gate = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        var locking = LockLaterAsync(gate.Task);
        gate.SetResult();
        Assert.True(SpinWait.SpinUntil(() => locking.IsCompleted, Long));
        await using (await locking)
            await SellAsync(shop);
        Assert.True(IsHeld);
    });

    [Theory(Explicit = true), MemberData(nameof(Helpers))]
    public async Task AHandleFromAHelperIsNotKeptByTheTransactionsOfOtherFlows(string helper)
    {
        TaskCompletionSource acquired = new(), sold = new();
        // This method starts the holder, and the holder resumes it. So it gets the handle's trail in both ways.
        var holder = HoldAsync();
        await db.Database.BeginTransactionAsync();
        await acquired.Task;
        await SellAsync(db);
        await InTransactionAsync(async sibling =>
        {
            await sibling.Items.CountAsync();
            sold.SetResult();
            await holder;
            Assert.False(IsHeld);
        });

        async Task HoldAsync()
        {
            await using var handle = await LockThroughAsync(helper);
            acquired.SetResult();
            await sold.Task;
        }
    }

    [Theory(Explicit = true)]
    [InlineData("DisposeAsync"), InlineData("RunAsync"), InlineData("RunAndHoldAsync"), InlineData("adapter"), InlineData("Dispose")]
    public async Task OnlyTheSameTransactionAcquiresAgain(string form)
    {
        // These siblings start on one thread, with one ExecutionContext.
        await Task.WhenAll(Enumerable.Range(0, 6).Select(_ => InTransactionAsync(async shop =>
        {
            for (var i = 0; i < 3; i++)
            {
                if (form == "Dispose")
                    Reserve(shop);
                else
                    await LockAsync(services, form, () => SellAsync(shop));
                await shop.Items.CountAsync();
            }
        })));
        Assert.Equal((Stock, false), (Sold, IsHeld));
    }

    [Fact(Explicit = true)]
    public Task TheSameTransactionAcquiresAgainInEveryWay() => InTransactionAsync(async shop =>
    {
        await ReserveAsync(shop);
        Reserve(shop);
        await Task.Run(() => Reserve(shop));
        await Task.Run(() => ReserveAsync(shop));
        Assert.True(await locks.CanEnter("k"));
        Assert.True(await locks.CanEnter(new("k", "new")));
        for (var i = 0; i < 3; i++)
            await locks.RunAsync(new("paced") { MinHold = Short }, _ => SellAsync(shop), Long);
        Assert.False(await locks.CanEnter(new("paced") { MinHold = Short }));
    });

    [Theory(Explicit = true), InlineData("WaitAsync"), InlineData("WhenAny"), InlineData("Task.Run"), InlineData("await foreach")]
    public async Task TheSameTransactionAcquiresAgainAfterAnIndirectAwait(string form)
    {
        await CrowdAsync(() => InTransactionAsync(async shop =>
        {
            for (var i = 0; i < 2; i++)
            {
                if (form == "await foreach")
                {
                    await foreach (var _ in ReserveTwiceAsync(shop))
                        await ReserveAsync(shop);
                    continue;
                }
                await (form switch
                {
                    "WaitAsync" => ReserveAsync(shop).WaitAsync(Long),
#pragma warning disable CA2027 // Applications write a timeout in this form, so pawl must follow it.
                    "WhenAny" => await Task.WhenAny(ReserveAsync(shop), Task.Delay(Long)),
#pragma warning restore CA2027
                    _ => Task.Run(() => Reserve(shop)),
                });
            }
        }));
        Assert.Equal((Stock, false), (Sold, IsHeld));

        async IAsyncEnumerable<int> ReserveTwiceAsync(Shop shop)
        {
            for (var i = 0; i < 2; i++)
            {
                await ReserveAsync(shop);
                yield return i;
            }
        }
    }

    [Theory(Explicit = true), MemberData(nameof(Unchained))]
    public async Task TheSameTransactionAcquiresAgainWithoutAChainOfAwaits(string form)
    {
        await CrowdAsync(() => InTransactionAsync(async shop =>
        {
            await ReserveThroughAsync(form, shop);
            await ReserveThroughAsync(form, shop);
            await ReserveAsync(shop);
            await ReserveThroughAsync(form, shop);
        }));
        Assert.Equal((Stock, false), (Sold, IsHeld));
    }

    [Theory(Explicit = true), MemberData(nameof(Unchained))]
    public async Task BackgroundWorkWaitsForTheCommitWithoutAChainOfAwaits(string form)
    {
        Task[] background = [];
        await InTransactionAsync(async shop =>
        {
            await ReserveThroughAsync(form, shop);
            background = [SellLaterAsync(blocking: false), Task.Run(() => SellLaterAsync(blocking: false)), Task.Run(() => SellLaterAsync(blocking: true)),
                Parallel.ForAsync(0, 1, async (_, _) => await SellLaterAsync(blocking: false))];
            await AssertWaitsAsync(background);
        });
        await Task.WhenAll(background);
        Assert.Equal(Stock - Sold, (await db.Items.SingleAsync()).Stock);

        async Task SellLaterAsync(bool blocking)
        {
            await Task.Delay(Short); // a holder that is still running could be mistaken for the caller of a blocking acquire
            await using var own = new Shop(Options);
            if (blocking)
                Reserve(own);
            else
                await ReserveAsync(own);
        }
    }

    [Fact(Explicit = true)]
    public async Task ATaskOfBlockingCodeWaitsForTheCommitAfterItsFirstAwait()
    {
        var background = Task.CompletedTask;
        await InTransactionAsync(async shop =>
        {
            Reserve(shop);
            background = Task.Run(async () =>
            {
                await Task.Yield();
                await ReserveAsync(db);
            });
            await AssertWaitsAsync(background);
        });
        await background;
        Assert.Equal(Stock - 2, (await db.Items.SingleAsync()).Stock);
    }

    [Theory(Explicit = true), InlineData("WaitAsync"), InlineData("WhenAny")]
    public async Task ATaskThatIsNoLongerAwaitedWaitsForTheCommit(string form)
    {
        TaskCompletionSource isAwaited = new(), gate = new(TaskCreationOptions.RunContinuationsAsynchronously);
        using var giveUp = new CancellationTokenSource();
        var abandoned = Task.CompletedTask;
        var selling = InTransactionAsync(async shop =>
        {
            abandoned = ReserveTwiceAsync(shop);
            var waiting = form == "WaitAsync" ? abandoned.WaitAsync(giveUp.Token) : Task.WhenAny(abandoned, Task.Delay(Long, giveUp.Token));
            isAwaited.SetResult();
            await waiting.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            gate.SetResult();
            await AssertWaitsAsync(abandoned);
            await ReserveAsync(shop);
        });
        await selling;
        await abandoned;
        Assert.Equal(Stock - 3, (await db.Items.SingleAsync()).Stock);

        async Task ReserveTwiceAsync(Shop shop)
        {
            await isAwaited.Task;
            await ReserveAsync(shop);
            await giveUp.CancelAsync();
            await gate.Task;
            await ReserveAsync(db);
        }
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task NamesOfSeparateCallsAreAcquiredAgainTogether(bool blocking)
    {
        await CrowdAsync(() => InTransactionAsync(async shop =>
        {
            foreach (var request in new LockRequest[] { "a", "b", "k", new("a", "b", "k") })
            {
                if (!blocking)
                {
                    await locks.RunAsync(request, _ => SellAsync(shop));
                    continue;
                }
                using (locks.Acquire(request))
                    await SellAsync(shop);
            }
        }));
        Assert.Equal((Stock, 0), (Sold, (await others.ListAsync()).Count));
    }

    [Fact(Explicit = true)]
    public Task ATransactionThatKeepsOneLockDoesNotKeepAnUnusedOne() => InTransactionAsync(async shop =>
    {
        await locks.RunAsync("a", _ => shop.Items.CountAsync(CancellationToken.None));
        await ReserveAsync(db);
        await InTransactionAsync(ReserveAsync);
        Assert.False(IsHeld);
    });

    [Theory(Explicit = true), InlineData("no transaction"), InlineData("WaitAsync"), InlineData("adapter")]
    public async Task ASecondContextCannotQueryUnderAKeptLock(string form)
    {
        await InTransactionAsync(async shop =>
        {
            await ReserveAsync(shop);
            await Assert.ThrowsAsync<LockUsageException>(() => form switch
            {
                "adapter" => LockAsync(services, form, () => db.Sales.AnyAsync()),
                "no transaction" => locks.RunAsync("k", _ => db.Sales.AnyAsync(CancellationToken.None)),
                _ => locks.RunAsync("k", _ => db.Sales.AnyAsync(CancellationToken.None)).WaitAsync(Long),
            });
            await ReserveAsync(shop);
        });
        Assert.Equal((2, false), (Sold, IsHeld));
    }

    [Fact(Explicit = true)]
    public async Task AnAuditContextAndASecondDatabaseWorkUnderAKeptLock()
    {
        var address = new NpgsqlConnectionStringBuilder(Address) { Database = "template1", Pooling = false }.ToString();
        await using var second = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(address).Options);
        await using var audit = new DbContext(new DbContextOptionsBuilder().UseNpgsql(Address).Options);
        await InTransactionAsync(async shop =>
        {
            for (var i = 0; i < 2; i++)
            {
                await locks.RunAsync("k", async _ =>
                {
                    await second.Database.SqlQuery<int>($"SELECT 1").ToListAsync(CancellationToken.None);
                    await audit.Database.SqlQuery<int>($"SELECT 1").ToListAsync(CancellationToken.None);
                    await InTransactionAsync(log => log.Add(new Sale()).Context.SaveChangesAsync());
                    await SellAsync(shop);
                    await db.Sales.CountAsync(CancellationToken.None);
                });
            }
        });
        Assert.Equal((4, false), (Sold, IsHeld));
    }

    [Fact(Explicit = true)]
    public Task ATimeoutBehindAKeptLockExplainsTheDeadlockWithARow() => InTransactionAsync(async shop =>
    {
        await ReserveAsync(shop);
        var busy = Task.Run(() => Assert.ThrowsAsync<LockBusyException>(() => locks.AcquireAsync("k", Short).AsTask()));
        await Eventually(() => busy.IsCompleted);
        Assert.Contains("waiting for a database row", (await busy).Message);
    });

    [Fact(Explicit = true)]
    public async Task ParallelRequestsSellExactlyTheStock()
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Middleware = (http, next) => OutsideScopeAsync(shop =>
        {
            http.Items["shop"] = shop;
            return next();
        });
        app.Work.Run = async (http, _) =>
        {
            for (var i = 0; i < 2; i++)
                await locks.RunAsync("k", _ => SellAsync((Shop)http.Items["shop"]!), cancellationToken: CancellationToken.None);
        };
        await CrowdAsync(async () => Assert.Equal(200, (await app.PostAsync("/mvc/unlocked")).Status));
        await Eventually(() => !IsHeld);
        Assert.Equal(Stock, Sold);
    }

    [Fact(Explicit = true)]
    public async Task ALockInAScheduledJobIsKeptUntilTheCommit()
    {
        var wasKept = new TaskCompletionSource<bool>(TaskCreationOptions.RunContinuationsAsynchronously);
        var builder = Host.CreateEmptyApplicationBuilder(new());
        builder.Services.AddPawl(NewMemoryUrl()).AddScheduledJob<Job>("job", "* * * * * *");
        builder.Services.AddSingleton(new Job(() => OutsideScopeAsync(async shop =>
        {
            await ReserveAsync(shop);
            await ReserveAsync(shop);
            wasKept.TrySetResult(IsHeld);
        })));
        using var host = builder.Build();
        await host.StartAsync();
        Assert.True(await wasKept.Task.WaitAsync(Long));
        await host.StopAsync();
        Assert.False(IsHeld);
    }

    [Theory(Explicit = true)]
    [InlineData("commit"), InlineData("rollback"), InlineData("dispose"), InlineData("context"), InlineData("pool")]
    [InlineData("refused commit"), InlineData("broken connection"), InlineData("closed connection")]
    public async Task EveryEndOfTheTransactionReleasesTheLock(string end)
    {
        await using var shop = end == "pool" ? new PooledDbContextFactory<Shop>(Options).CreateDbContext() : new(Options);
        var transaction = await shop.Database.BeginTransactionAsync();
        await ReserveAsync(shop);
        await transaction.CreateSavepointAsync("s");
        await Assert.ThrowsAsync<PostgresException>(() => transaction.ReleaseSavepointAsync("unknown"));
        await transaction.RollbackToSavepointAsync("s");
        Assert.True(IsHeld);
        if (end == "refused commit")
            await shop.Database.ExecuteSqlRawAsync("""INSERT INTO "Sales" ("Code") VALUES (-1), (-1)""");
        if (end == "broken connection")
            await db.Database.ExecuteSqlAsync($"SELECT pg_terminate_backend({((NpgsqlConnection)shop.Database.GetDbConnection()).ProcessID}, 60000)");
        await (end switch
        {
            "commit" => transaction.CommitAsync(),
            "rollback" => transaction.RollbackAsync(),
            "dispose" => transaction.DisposeAsync().AsTask(),
            "closed connection" => shop.Database.GetDbConnection().CloseAsync(),
            "context" or "pool" => shop.DisposeAsync().AsTask(),
            _ => Assert.ThrowsAnyAsync<NpgsqlException>(() => transaction.CommitAsync()),
        });
        Assert.Equal((false, end == "commit" ? 1 : 0), (IsHeld, Sold));
    }

    [Fact(Explicit = true)]
    public async Task ALockThatOutlastsItsTransactionsIsReleasedWithItsHandle()
    {
        await using (await locks.AcquireAsync("k"))
        {
            await SellAsync(db);
            await InTransactionAsync(SellAsync);
            await InTransactionAsync(ReserveAsync);
            Assert.True(IsHeld);
        }
        Assert.Equal((false, 3), (IsHeld, Sold));
    }

    [Fact(Explicit = true)]
    public Task ATransactionThatBeginsUnderTheLockKeepsIt() => locks.RunInScopeAsync(async () =>
    {
        await locks.RunAsync("k", async _ =>
        {
            await db.Database.BeginTransactionAsync(CancellationToken.None);
            await SellAsync(db);
        });
        await ReserveAsync(db);
        Assert.True(IsHeld);
        await db.Database.CommitTransactionAsync();
        Assert.False(IsHeld);
    });

    [Fact(Explicit = true)]
    public Task OnlyATransactionThatRunsAStatementUnderTheLockKeepsIt() => InTransactionAsync(async outer =>
    {
        await outer.Items.CountAsync();
        await ReserveAsync(db);
        await InTransactionAsync(ReserveAsync);
        await locks.RunAsync(new("k") { OutlastTransaction = false }, _ => SellAsync(outer));
        Assert.False(IsHeld);
    });

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task ABackgroundTaskWaitsForTheCommit(bool blocking)
    {
        var background = Task.CompletedTask;
        await InTransactionAsync(async shop =>
        {
            if (blocking)
                Reserve(shop);
            else
                await ReserveAsync(shop);
            background = Task.Run(() => InTransactionAsync(ReserveAsync));
            await AssertWaitsAsync(background);
        });
        await background;
        Assert.Equal(Stock - 2, (await db.Items.SingleAsync()).Stock);
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task ABackgroundTasksTransactionKeepsTheLockUnderWhichItRanAStatement(bool isReentrant)
    {
        TaskCompletionSource sold = new(TaskCreationOptions.RunContinuationsAsynchronously), released = new();
        Task background;
        await using (await locks.AcquireAsync(new("k") { Reentrant = isReentrant }))
        {
            background = Task.Run(async () =>
            {
                await Task.Delay(Short);
                await InTransactionAsync(async shop =>
                {
                    await SellAsync(shop);
                    sold.SetResult();
                    await released.Task;
                });
            });
            await sold.Task;
        }
        var isHeld = IsHeld;
        released.SetResult();
        await background;
        Assert.Equal((true, false), (isHeld, IsHeld));
    }

    [Fact(Explicit = true)]
    public async Task BorrowersWaitForEachOthersTransactions()
    {
        await using var holder = await locks.AcquireAsync("k");
        using (holder.Lend())
        {
            await CrowdAsync(() => InTransactionAsync(async shop =>
            {
                await ReserveAsync(shop);
                await ReserveAsync(shop);
            }));
        }
        Assert.Equal(Stock, Sold);
    }

    [Fact(Explicit = true)]
    public async Task ALockThatWasDeletedUnnoticedRefusesEveryCommit()
    {
        await using (var transaction = await db.Database.BeginTransactionAsync())
        {
            await ReserveAsync(db);
            await others.ForceReleaseAsync("k", new() { Immediately = true });
            await Assert.ThrowsAsync<LockLostException>(() => transaction.CommitAsync());
            Assert.Throws<LockLostException>(transaction.Commit);
        }
        Assert.Equal(0, Sold);
    }

    [Theory(Explicit = true), MemberData(nameof(Forms), MemberType = typeof(AmbientTransactionTests))]
    public async Task ALossOfALockAroundTheTransactionRefusesTheCommit(string form)
    {
        await Assert.ThrowsAsync<LockLostException>(() => LockAsync(services, form, () => InTransactionAsync(async shop =>
        {
            await SellAsync(shop);
            await locks.ForceReleaseAsync("k");
        })));
        Assert.Equal(0, Sold);
    }

    [Theory(Explicit = true), MemberData(nameof(Helpers))]
    public async Task ALossOfAHandleFromAHelperRefusesOnlyTheCommitOfItsHolder(string helper)
    {
        TaskCompletionSource lost = new(), sold = new();
        var previous = await others.AcquireAsync("k");
        var holder = HoldAsync();
        await previous.DisposeAsync();
        await lost.Task;
        await InTransactionAsync(SellAsync);
        sold.SetResult();
        await Assert.ThrowsAsync<LockLostException>(() => holder);
        Assert.Equal(1, Sold);

        async Task HoldAsync()
        {
            await using var handle = await LockThroughAsync(helper);
            await locks.ForceReleaseAsync("k");
            lost.SetResult();
            await sold.Task;
            await InTransactionAsync(SellAsync);
        }
    }

    [Fact(Explicit = true)]
    public async Task AJobCostsTheSameAfterManyOthersHaveStarted()
    {
        var (jobs, costs) = (new List<Task>(), new List<long>());
        var previous = await Task.Run(() => others.AcquireAsync("k").AsTask());
        for (var i = 0; i < 500; i++)
        {
            var before = GC.GetAllocatedBytesForCurrentThread();
            jobs.Add(RunJobAsync());
            costs.Add(GC.GetAllocatedBytesForCurrentThread() - before);
        }
        await previous.DisposeAsync();
        await Task.WhenAll(jobs);
        Assert.InRange(costs[^50..].Min(), 0, 2 * costs[50..100].Min());

        async Task RunJobAsync()
        {
            await using var handle = await locks.AcquireAsync("k");
        }
    }

    [Theory(Explicit = true), InlineData("returned"), InlineData("stored"), InlineData("stored in parallel")]
    public Task ManyHandlesFromHelpersAreAllKept(string form) => InTransactionAsync(async shop =>
    {
        var (names, handles) = (Enumerable.Range(0, 100).Select(i => $"item{i}").ToArray(), new ConcurrentQueue<ILockHandle>());
        if (form == "returned")
            handles = new(await Task.WhenAll(names.Select(async name => await locks.AcquireAsync(name))));
        if (form == "stored in parallel")
            await Task.WhenAll(names.Select(AddAsync));
        foreach (var name in form == "stored" ? names : [])
            await AddAsync(name);
        await SellAsync(shop);
        foreach (var handle in handles)
            await handle.DisposeAsync();
        Assert.Equal(names.Length, (await others.ListAsync()).Count);

        async Task AddAsync(string name) => handles.Enqueue(await locks.AcquireAsync(name));
    });

    [Fact(Explicit = true)]
    public async Task ABlockingAcquireWaitsWhileAnotherTransactionRunsTheSameMethod()
    {
        TaskCompletionSource kept = new(TaskCreationOptions.RunContinuationsAsynchronously), acquiring = new();
        var second = InTransactionAsync(async shop =>
        {
            await kept.Task;
            await RunLaterAsync(() =>
            {
                acquiring.SetResult();
                Reserve(shop);
            });
        });
        await InTransactionAsync(async shop =>
        {
            await ReserveAsync(shop);
            await RunLaterAsync(() =>
            {
                kept.SetResult();
                Assert.True(acquiring.Task.Wait(Long));
                Thread.Sleep(Short); // lets a wrong entry happen
            });
        });
        await second;
        Assert.Equal(Stock - 2, (await db.Items.SingleAsync()).Stock);

        static async Task RunLaterAsync(Action work)
        {
            await Task.Yield();
            work();
        }
    }

    private sealed class Wrapper(IAsyncDisposable handle) : IAsyncDisposable
    {
        public async ValueTask DisposeAsync() => await handle.DisposeAsync();
    }

    private sealed class Job(Func<Task> work) : IScheduledJob
    {
        public Task RunAsync(ScheduledRun run, CancellationToken cancellationToken) => work();
    }

    public sealed class Item
    {
        public int Id { get; set; }
        public int Stock { get; set; }
    }

    public sealed class Sale
    {
        public int Id { get; set; }
    }

    public sealed class Shop(DbContextOptions<Shop> options) : DbContext(options)
    {
        public DbSet<Item> Items => Set<Item>();
        public DbSet<Sale> Sales => Set<Sale>();
    }
}
