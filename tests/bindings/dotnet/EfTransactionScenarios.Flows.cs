using System.Diagnostics;
using System.Transactions;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Diagnostics;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Npgsql;

// Which transaction is the caller's, and which code may enter its locks.
public sealed partial class EfTransactionScenarios
{
    public static MatrixTheoryData<string, string> WorkItems => new(["Result", "blocking", "Dispose"], ["Thread", "queue", "Timer", "Result"]);

    private static void SellThroughAdoNet(Shop shop)
    {
        using var command = shop.Database.GetDbConnection().CreateCommand();
        command.CommandText = """SELECT "Stock" FROM "Items" """;
        if (command.ExecuteScalar() is not int stock || stock == 0)
            return;
        command.CommandText = $"""UPDATE "Items" SET "Stock" = {stock - 1}; INSERT INTO "Sales" DEFAULT VALUES""";
        command.ExecuteNonQuery();
    }

    private Task ScopeAsync(string kind, Func<Task> work) => kind switch
    {
        "RunInScopeAsync" => locks.RunInScopeAsync(work),
        "BindToScope" => BindAsync(work),
        "leader" => LeadAsync(work),
        _ => RequestAsync(work),
    };

    private async Task BindAsync(Func<Task> work)
    {
        await using var scope = services.CreateAsyncScope();
        scope.ServiceProvider.GetRequiredService<IScopedLocks>().BindToScope();
        await work();
    }

    private static async Task LeadAsync(Func<Task> work)
    {
        var leading = new TaskCompletionSource<Task>(TaskCreationOptions.RunContinuationsAsynchronously);
        var builder = Host.CreateEmptyApplicationBuilder(new());
        builder.Services.AddPawl(NewMemoryUrl()).AddSingleton(work).AddSingleton(leading).AddLeaderService<Leader>("leader");
        using var host = builder.Build();
        await host.StartAsync();
        await await leading.Task;
        await host.StopAsync();
    }

    private static async Task RequestAsync(Func<Task> work, int count = 1)
    {
        await using var app = await WebApp.StartAsync();
        var running = Task.CompletedTask;
        app.Work.Run = (_, _) => running = work();
        for (var i = 0; i < count; i++)
        {
            await app.PostAsync("/mvc/unlocked");
            await running;
        }
    }

    [Theory(Explicit = true), InlineData("RunInScopeAsync"), InlineData("BindToScope"), InlineData("leader"), InlineData("request")]
    public Task EachKindOfScopeKeepsAndEntersForItsOwnWorkOnly(string kind) => ScopeAsync(kind, async () =>
    {
        var background = Task.CompletedTask;
        await OutsideScopeAsync(async shop =>
        {
            await locks.RunAsync("k", _ => db.Items.CountAsync(CancellationToken.None));
            Assert.True(IsHeld);
            await locks.RunAsync("k", _ => db.Items.CountAsync(CancellationToken.None));
            Reserve(shop);
            await Task.Yield();
            await ReserveAsync(shop);
            await locks.RunAsync("k", _ => Task.Delay(Short, CancellationToken.None).ContinueWith(_ => SellAsync(shop), TaskScheduler.Default).Unwrap());
            background = Task.Run(() => ReserveAsync(db));
            await AssertWaitsAsync(background);
        });
        await background;
        Assert.Equal((Stock - 4, false), ((await db.Items.SingleAsync()).Stock, IsHeld));
    });

    [Fact(Explicit = true)]
    public Task AParallelJobOfTheScopeWaitsForTheCommit() => locks.RunInScopeAsync(async () =>
    {
        TaskCompletionSource awaited = new(TaskCreationOptions.RunContinuationsAsynchronously), kept = new(TaskCreationOptions.RunContinuationsAsynchronously);
        var second = SellLaterAsync();
        var first = OutsideScopeAsync(async shop =>
        {
            var selling = locks.RunAsync("k", async _ =>
            {
                await awaited.Task;
                await SellAsync(shop);
            });
            _ = Task.Delay(Short).ContinueWith(_ => awaited.SetResult(), TaskScheduler.Default);
            await selling;
            kept.SetResult();
            await AssertWaitsAsync(second);
        });
        await Task.WhenAll(first, second);
        Assert.Equal(Stock - 2, (await db.Items.SingleAsync()).Stock);

        async Task SellLaterAsync()
        {
            await kept.Task;
            await ReserveAsync(db);
        }
    });

    [Fact(Explicit = true)]
    public Task AWorkerWithoutTheCallersContextMakesItsTransactionKeepTheLock() => InTransactionAsync(async shop =>
    {
        await locks.RunAsync("k", _ =>
        {
            using (ExecutionContext.SuppressFlow())
                return Task.Run(() => SellAsync(shop), CancellationToken.None);
        });
        Assert.True(IsHeld);
    });

    [Fact(Explicit = true)]
    public Task AReaderThatOutlivesTheBlockMakesItsTransactionKeepTheLock() => InTransactionAsync(async shop =>
    {
        await using var query = new NpgsqlCommand("SELECT 1", (NpgsqlConnection)shop.Database.GetDbConnection());
        var handle = await locks.AcquireAsync("k");
        await using var reader = await query.ExecuteReaderAsync();
        await handle.DisposeAsync();
        Assert.True(IsHeld);
    });

    [Fact(Explicit = true)]
    public Task AJobThatEntersAfterABlockingHelperAndReadsOutsideStopsTheCommit() => locks.RunInScopeAsync(async () =>
    {
        TaskCompletionSource kept = new(TaskCreationOptions.RunContinuationsAsynchronously), hasRead = new();
        var first = OutsideScopeAsync(async shop =>
        {
            await Task.Yield();
            Reserve(shop);
            kept.SetResult();
            await hasRead.Task;
        });
        await kept.Task;
        await using var connection = new NpgsqlConnection(Address);
        await connection.OpenAsync();
        await using var query = new NpgsqlCommand("SELECT 1", connection);
        await locks.RunAsync("k", ct => query.ExecuteScalarAsync(ct));
        hasRead.SetResult();
        await Assert.ThrowsAsync<LockUsageException>(() => first);
        Assert.Equal(0, Sold);
    });

    [Fact(Explicit = true)]
    public Task ParallelCallsEnterAfterAHelperThatEndedBeforeItWasAwaited() => locks.RunInScopeAsync(async () =>
    {
        await using var transaction = await db.Database.BeginTransactionAsync();
        var first = Task.Run(() => ReserveAsync(db));
        await Eventually(() => first.IsCompleted);
        await Task.WhenAll(first, ReserveAsync(db), ReserveAsync(db));
        await transaction.CommitAsync();
        Assert.Equal(3, Sold);
    });

    [Theory(Explicit = true), InlineData("blocking", false), InlineData("blocking", true), InlineData("Result", false), InlineData("wrapper", false)]
    public Task AParallelJobOfTheScopeWaitsAfterAHelper(string helper, bool blocking) => locks.RunInScopeAsync(async () =>
    {
        TaskCompletionSource kept = new(TaskCreationOptions.RunContinuationsAsynchronously);
        var second = SellLaterAsync();
        await Task.WhenAll(second, OutsideScopeAsync(async shop =>
        {
            await Task.Delay(Short); // until the scope awaits both jobs
            if (helper == "wrapper")
            {
                await using (await LockThroughAsync("helper"))
                    await SellAsync(shop);
            }
            else if (helper == "Result")
            {
                _ = ReserveThroughAsync(helper, shop);
            }
            else
            {
                Reserve(shop);
            }
            kept.SetResult();
            await AssertWaitsAsync(second);
        }));
        Assert.Equal(Stock - 2, (await db.Items.SingleAsync()).Stock);

        async Task SellLaterAsync()
        {
            await kept.Task;
            if (blocking)
                Reserve(db);
            else
                await ReserveAsync(db);
        }
    });

    [Fact(Explicit = true)]
    public async Task BlockingBackgroundTasksWaitWhileTheHolderComputes()
    {
        var started = 0;
        Task[] background = [];
        await InTransactionAsync(async shop =>
        {
            await ReserveAsync(shop);
            background = [LockLaterAsync(), LockLaterAsync()];
            for (var watch = new Stopwatch(); watch.Elapsed < Short; Thread.SpinWait(1000))
            {
                if (Volatile.Read(ref started) == 2)
                    watch.Start();
            }
            await AssertWaitsAsync(background);
        });
        await Task.WhenAll(background);

        async Task LockLaterAsync()
        {
            await Task.Delay(Short);
            Interlocked.Increment(ref started);
            locks.Acquire("k").Dispose();
        }
    }

    [Fact(Explicit = true)]
    public Task OutsideAScopeOnlyTheAcquiringMethodEnters() => OutsideScopeAsync(async shop =>
    {
        await locks.RunAsync("helper", _ => SellAsync(shop));
        var busy = await Assert.ThrowsAsync<LockBusyException>(() => locks.AcquireAsync("helper", Short).AsTask());
        Assert.Contains("locks.RunInScopeAsync(", busy.Message);
        foreach (var request in new LockRequest[] { "k", "k", new("k") { Reentrant = false }, "helper" })
        {
            await using (await locks.AcquireAsync(request))
                await SellAsync(shop);
        }
        Assert.True(await locks.CanEnter("k"));
    });

    [Fact(Explicit = true)]
    public Task ALockUnderWhichNothingRanEndsWithItsBlock() => InTransactionAsync(async shop =>
    {
        await SellAsync(shop);
        await locks.RunAsync("k", stop => Task.Delay(1, stop));
        Assert.False(IsHeld);
        await locks.RunAsync("k", _ => Task.FromResult(shop.Sales.Add(new()).State));
        Assert.True(IsHeld);
    });

    [Fact(Explicit = true)]
    public async Task AQueryBeforeTheBeginKeepsTheLockOfItsBlock()
    {
        await using (await locks.AcquireAsync("k"))
        {
            await db.Items.CountAsync();
            await db.Database.BeginTransactionAsync();
        }
        Assert.True(IsHeld);
        await db.Database.CommitTransactionAsync();
        Assert.False(IsHeld);
    }

    [Theory(Explicit = true), InlineData("Npgsql"), InlineData("SQLite")]
    public async Task ALockThatATransactionOutsideAnyScopeMayNeedIsReportedOnce(string driver)
    {
        await using var work = new UnitOfWork(ContextOn(driver));
        await work.BeginAsync();
        for (var i = 0; i < 2; i++)
            await locks.RunAsync("k", _ => driver == "SQLite" ? work.CreateCommand().ExecuteScalarAsync(CancellationToken.None) : (Task)db.Items.CountAsync(CancellationToken.None));
        await Eventually(() => log.Named("TransactionUnknown").Any());
        await Task.Delay(Short);
        Assert.Contains("locks.RunInScopeAsync(", Assert.Single(log.Named("TransactionUnknown")).Text);
    }

    [Theory(Explicit = true), InlineData(true), InlineData(false)]
    public async Task RequestsDoNotKeepLocksForTheTransactionOfATest(bool isOfAdoNet)
    {
        await db.Database.OpenConnectionAsync();
        var connection = db.Database.GetDbConnection();
        await using var transaction = isOfAdoNet ? await connection.BeginTransactionAsync() : (await db.Database.BeginTransactionAsync()).GetDbTransaction();
        await RequestAsync(count: 3, work: async () =>
        {
            await using var shop = new Shop(new DbContextOptionsBuilder<Shop>().UseNpgsql(connection).Options);
            await shop.Database.UseTransactionAsync(transaction);
            await Eventually(() => !IsHeld);
            await ReserveAsync(shop);
            Assert.True(IsHeld);
        });
        if (!isOfAdoNet)
            await Assert.ThrowsAsync<LockUsageException>(() => db.Database.CommitTransactionAsync());
    }

    [Fact(Explicit = true)]
    public async Task ATransactionInWhichEfCoreHasEnlistedKeepsTheLock()
    {
        using var transaction = new CommittableTransaction();
        await db.Database.OpenConnectionAsync();
        db.Database.EnlistTransaction(transaction);
        for (var i = 0; i < 2; i++)
        {
            await using (await locks.AcquireAsync("k"))
                await SellAsync(db);
        }
        Assert.True(IsHeld);
        transaction.Commit();
        Assert.Equal((2, false), (Sold, IsHeld));
    }

    [Fact(Explicit = true)]
    public async Task AKnownLossStopsAWriteThatNeedsNoTransaction()
    {
        await using var handle = await locks.AcquireAsync("k");
        await locks.ForceReleaseAsync("k");
        (await db.Items.SingleAsync()).Stock--;
        await Assert.ThrowsAsync<LockLostException>(() => db.SaveChangesAsync());
        await Assert.ThrowsAsync<LockLostException>(() => db.Items.ExecuteUpdateAsync(set => set.SetProperty(item => item.Stock, 0)));
        await Assert.ThrowsAsync<LockLostException>(() => db.Items.ExecuteDeleteAsync());
        Assert.Equal(Stock, await db.Items.SumAsync(item => item.Stock));
    }

    [Fact(Explicit = true)]
    public async Task ALateDisposalOfAnEarlierTransactionReleasesNothing()
    {
        using var resume = new SemaphoreSlim(0);
        var paused = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        var slow = new DbContextOptionsBuilder<Shop>().UseNpgsql(Address).LogTo((id, _) => id == RelationalEventId.TransactionDisposed, _ =>
        {
            paused.SetResult();
            resume.Wait(Long);
        });
        NpgsqlConnection.ClearAllPools(); // so that all three transactions get the same connection
        var earlier = Task.Run(async () =>
        {
            await using var shop = new Shop(slow.Options);
            await using var transaction = await shop.Database.BeginTransactionAsync();
            await transaction.CommitAsync();
        });
        await paused.Task;
        await InTransactionAsync(SellAsync);
        await InTransactionAsync(async shop =>
        {
            await ReserveAsync(shop);
            resume.Release();
            await earlier;
            Assert.True(IsHeld);
        });
    }

    [Fact(Explicit = true)]
    public async Task AHandleThatALoopHasPassedOnIsNotKeptByALaterJob()
    {
        List<(Task Job, TaskCompletionSource End)> jobs = [];
        foreach (var name in new[] { "k", "later" })
        {
            TaskCompletionSource working = new(TaskCreationOptions.RunContinuationsAsynchronously), end = new();
            var handle = await locks.AcquireAsync(new(name) { Reentrant = false });
            jobs.Add((Task.Run(async () =>
            {
                await using (handle)
                {
                    await OutsideScopeAsync(async shop =>
                    {
                        await shop.Items.CountAsync();
                        working.SetResult();
                        await end.Task;
                    });
                }
            }), end));
            await working.Task;
        }
        jobs[0].End.SetResult();
        await jobs[0].Job;
        var isHeld = IsHeld;
        jobs[1].End.SetResult();
        await jobs[1].Job;
        Assert.False(isHeld);
    }

    [Fact(Explicit = true)]
    public Task ALockCostsTheSameWhileItsTransactionHoldsAndKeepsMany() => InTransactionAsync(shop =>
    {
        var (costs, held) = (new List<long>(), new Stack<ILockHandle>());
        for (var i = 0; i < 400; i++)
        {
            var before = GC.GetAllocatedBytesForCurrentThread();
            held.Push(locks.Acquire($"held{i}"));
            using (locks.Acquire($"kept{i}"))
                shop.Database.ExecuteSqlRaw("SELECT 1");
            costs.Add(GC.GetAllocatedBytesForCurrentThread() - before);
        }
        while (held.TryPop(out var handle))
            handle.Dispose();
        Assert.InRange(costs[^50..].Min(), 0, 1.5 * costs[30..80].Min());
        return Task.CompletedTask;
    });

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
                ? db.Database.BeginTransactionAsync(System.Data.IsolationLevel.ReadCommitted) : db.Database.BeginTransactionAsync());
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
            await AssertWaitsAsync(stock.Task);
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

    private sealed class Leader(Func<Task> work, TaskCompletionSource<Task> leading) : BackgroundService
    {
        protected override async Task ExecuteAsync(CancellationToken stoppingToken)
        {
            var running = work();
            leading.SetResult(running);
            await running;
        }
    }
}
