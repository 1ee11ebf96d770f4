using System.Diagnostics;
using System.Transactions;
using Medallion.Threading;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Pawl.DistributedLock;

/// <summary>Locks that end inside a TransactionScope. AmbientTransactionScenarios has the tests with a real database.</summary>
public sealed class AmbientTransactionTests : IDisposable
{
    private readonly RecordingLogger log = new();
    private readonly ServiceProvider services;
    private readonly LockProvider locks, others;

    public AmbientTransactionTests()
    {
        var url = NewMemoryUrl();
        services = new ServiceCollection().AddLogging(logging => logging.AddProvider(log))
            .AddPawl(url, options => (options.WaitTimeout, options.Grace) = (Long, Short)).BuildServiceProvider();
        (locks, others) = (services.GetRequiredService<LockProvider>(), Connect(url));
    }

    public static TheoryData<string> Forms => ["Dispose", "DisposeAsync", "RunAsync", "TryRunAsync", "RunAndHoldAsync", "adapter"];

    public static TransactionScope Scope(TransactionScopeOption option = default) => new(option,
        new TransactionOptions { IsolationLevel = IsolationLevel.ReadCommitted, Timeout = Long }, TransactionScopeAsyncFlowOption.Enabled);

    /// <summary>Runs the work under the lock "k", which ends before this method does.</summary>
    internal static async Task LockAsync(IServiceProvider services, string form, Func<Task> work)
    {
        var locks = services.GetRequiredService<ILockProvider>();
        switch (form)
        {
            case "Dispose":
                using (locks.Acquire("k"))
                    await work();
                break;
            case "DisposeAsync":
                await using (await locks.AcquireAsync("k"))
                    await work();
                break;
            case "RunAsync":
                await locks.RunAsync("k", _ => work());
                break;
            case "TryRunAsync":
                Assert.True(await locks.TryRunAsync("k", _ => work(), Long));
                break;
            case "RunAndHoldAsync":
                await using (var scope = services.CreateAsyncScope())
                    await scope.Locks.RunAndHoldAsync("k", _ => work());
                break;
            default:
                await using (await new PawlDistributedSynchronizationProvider(locks).AcquireLockAsync("k"))
                    await work();
                break;
        }
    }

    public void Dispose()
    {
        services.Dispose();
        others.Dispose();
    }

    private bool IsHeld(string name = "k") => others.InspectAsync(name).Result is not null;

    private Task PassAsync(LockRequest request) => locks.RunAsync(request, _ => Task.CompletedTask);

    private static LockLostException AssertRollsBack(TransactionScope scope)
    {
        scope.Complete();
        return Assert.IsType<LockLostException>(Assert.Throws<TransactionAbortedException>(scope.Dispose).InnerException);
    }

    [Theory, MemberData(nameof(Forms))]
    public async Task TheLockIsKeptUntilTheCommitOrRollback(string form)
    {
        foreach (var commits in new[] { true, false })
        {
            using (var scope = Scope())
            {
                await LockAsync(services, form, () => Task.CompletedTask);
                await LockAsync(services, form, () => Task.CompletedTask);
                Assert.True(IsHeld());
                if (commits)
                    scope.Complete();
            }
            Assert.False(IsHeld());
        }
    }

    [Theory, InlineData(false, false), InlineData(false, true), InlineData(true, false), InlineData(true, true)]
    public void TheOrderOfAcquireScopeAndCompleteDoesNotMatter(bool acquiresFirst, bool flows)
    {
        var handle = acquiresFirst ? locks.Acquire("k") : null;
        using (var scope = flows ? Scope() : new TransactionScope())
        {
            handle ??= locks.Acquire("k");
            scope.Complete();
            handle.Dispose();
            Assert.Equal((true, false), (IsHeld(), handle.IsHeld));
            using var again = locks.TryAcquire("k");
            Assert.NotNull(again);
        }
        Assert.False(IsHeld());
    }

    [Theory]
    [InlineData(TransactionScopeOption.Required, true)]
    [InlineData(TransactionScopeOption.RequiresNew, false)]
    [InlineData(TransactionScopeOption.Suppress, false)]
    public async Task ANestedScopeKeepsALockOnlyForItsOwnTransaction(TransactionScopeOption option, bool isSameTransaction)
    {
        using var outer = Scope();
        await PassAsync("kept");
        var carried = await locks.AcquireAsync("carried");
        using (var inner = Scope(option))
        {
            await PassAsync("k");
            await carried.DisposeAsync();
            Assert.Equal(isSameTransaction, await locks.CanEnter("kept"));
            if (!isSameTransaction)
                Assert.Contains("TransactionScope", Assert.Throws<LockBusyException>(() => locks.Acquire("kept", Short)).Message);
            inner.Complete();
        }
        Assert.Equal((isSameTransaction, true), (IsHeld(), IsHeld("carried")));
    }

    [Fact]
    public async Task TheSameTransactionAcquiresAgainInEveryWay()
    {
        using (var scope = Scope())
        {
            await PassAsync("k");
            await PassAsync("other");
            LockRequest[] requests =
            [
                "k", new("k") { Reentrant = false }, new("k") { Shared = true }, new("k") { OutlastTransaction = false },
                new("k", "other"), new("k", "new"), "new",
            ];
            foreach (var request in requests)
                Assert.True(await locks.CanEnter(request), $"{request}");
            await using (var again = await locks.AcquireAsync("other"))
            {
                Assert.False(await locks.CanEnter("other"));
                Assert.True(await locks.CanEnter("other", Long));
                Assert.True(await locks.CanEnter("k"));
                Assert.Equal(2, again.HoldCount);
            }
            scope.Complete();
        }
        Assert.Empty(await locks.ListAsync());
    }

    [Fact]
    public async Task NamesThatAreKeptWithDifferentOwnersAreAcquiredTogether()
    {
        using (var scope = Scope())
        {
            await locks.RunAsync("a", _ => PassAsync("b"));
            await PassAsync(new("a", "b"));
            await locks.RunAsync("a", _ => locks.RunAsync(new("a", "b"), _ => locks.RunAsync(new("b", "c"), _ => PassAsync("a"))));
            scope.Complete();
        }
        Assert.Empty(await locks.ListAsync());
    }

    [Fact]
    public async Task AReentryDoesNotLetATryInBesideItsHolder()
    {
        await using var holder = await locks.AcquireAsync("k");
        using var scope = Scope();
        for (var i = 0; i < 3; i++)
            await PassAsync("k");
        Assert.False(await locks.CanEnter("k"));
        Assert.Equal(2, holder.HoldCount);
    }

    [Fact]
    public async Task ParallelTasksOfOneTransactionTakeTurns()
    {
        var section = new Section();
        using var scope = Scope();
        await Task.WhenAll(Enumerable.Range(0, 12).Select(_ => Task.Run(() => locks.RunAsync("k", _ => section.PassAsync()))));
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task BorrowersWaitForEachOthersTransactions()
    {
        var section = new Section();
        await using var holder = await locks.AcquireAsync("k");
        using (holder.Lend())
        {
            await Parallel.ForEachAsync(Enumerable.Range(0, 4), new ParallelOptions { MaxDegreeOfParallelism = 4 }, async (_, _) =>
            {
                using var scope = Scope();
                await PassAsync("k");
                await PassAsync("k");
                await section.PassAsync(Task.Delay(50));
                scope.Complete();
            });
        }
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task AMinimumHoldRejectsADuplicateInTheSameTransaction()
    {
        using var scope = Scope();
        await PassAsync(new("once") { MinHold = Long });
        Assert.False(await locks.CanEnter(new("once") { MinHold = Long }));
        await PassAsync(new("k") { MinHold = Short });
        Assert.True(await locks.CanEnter("k", Long));
    }

    [Fact]
    public async Task ALoopThatAMinimumHoldPacesDoesNotWaitForItsTransaction()
    {
        using var scope = Scope();
        var clock = Stopwatch.StartNew();
        for (var i = 0; i < 3; i++)
            await locks.RunAsync(new("k") { MinHold = Short }, _ => Task.CompletedTask, Long);
        Assert.InRange(clock.Elapsed, 1.9 * Short, Long / 2);
        scope.Complete();
    }

    [Theory, InlineData(true), InlineData(false)]
    public async Task AParticipantThatThrowsFreesTheLockOnlyAfterItHasReturned(bool commits)
    {
        var scope = Scope();
        var wasHeld = false;
        Transaction.Current!.EnlistVolatile(new Participant(() =>
        {
            Thread.Sleep(Short);
            wasHeld = IsHeld();
            throw new IOException("The connection is broken.");
        }), EnlistmentOptions.None);
        await PassAsync("k");
        if (commits)
            scope.Complete();
        Assert.Throws<IOException>(scope.Dispose);
        Assert.True(wasHeld);
        await Eventually(() => !IsHeld());
    }

    [Theory, MemberData(nameof(Forms))]
    public async Task ALossOfALockAroundTheScopeRollsBack(string form)
    {
        Exception? refusal = null;
        await Record.ExceptionAsync(() => LockAsync(services, form, async () =>
        {
            using var scope = Scope();
            Transaction.Current!.EnlistVolatile(new Participant(() => { }), EnlistmentOptions.None);
            await locks.ForceReleaseAsync("k");
            scope.Complete();
            refusal = Record.Exception(scope.Dispose);
        }));
        Assert.IsType<LockLostException>(Assert.IsType<TransactionAbortedException>(refusal).InnerException);
    }

    [Fact]
    public async Task ABackgroundTasksScopeDoesNotKeepTheLockUnderWhichItBegan()
    {
        TaskCompletionSource enlisted = new(TaskCreationOptions.RunContinuationsAsynchronously), released = new();
        Task background;
        await using (await locks.AcquireAsync("k"))
        {
            background = Task.Run(async () =>
            {
                using var scope = Scope();
                Transaction.Current!.EnlistVolatile(new Participant(() => { }), EnlistmentOptions.None);
                enlisted.SetResult();
                await released.Task;
                scope.Complete();
            });
            await enlisted.Task;
        }
        Assert.False(IsHeld());
        released.SetResult();
        await background;
    }

    [Fact]
    public async Task ReadersPermitsAndLocksThatOptOutAreNotKept()
    {
        using var scope = Scope();
        foreach (var request in new LockRequest[] { new("k") { Shared = true }, new("k") { Limit = 2 }, new("k") { OutlastTransaction = false } })
        {
            await PassAsync(request);
            Assert.False(IsHeld());
        }
        await Assert.ThrowsAsync<LockLostException>(() =>
            locks.RunAsync(new("k") { OutlastTransaction = false, MaxHold = Short }, ct => Canceled(ct)));
        scope.Complete();
    }

    [Theory, MemberData(nameof(Forms))]
    public async Task ALockThatIsDeletedBeforeTheCommitRollsBack(string form)
    {
        using var scope = Scope();
        await LockAsync(services, form, () => Task.CompletedTask);
        await others.ForceReleaseAsync("k", new() { Immediately = true });
        Assert.Equal("k", AssertRollsBack(scope).LockName);
    }

    [Fact]
    public async Task ACaughtLossRollsBack()
    {
        using var scope = Scope();
        await Assert.ThrowsAsync<LockLostException>(() => locks.RunAsync(new("k") { MaxHold = Short }, ct => Canceled(ct)));
        await Assert.ThrowsAsync<LockLostException>(() => PassAsync("k"));
        AssertRollsBack(scope);
        Assert.False(IsHeld());
    }

    [Fact]
    public async Task AKeptLockThatItsProviderHasBrokenIsNotEntered()
    {
        using var scope = Scope();
        await PassAsync("k");
        await locks.ForceReleaseAsync("k", new() { Immediately = true });
        await Assert.ThrowsAsync<LockLostException>(() => locks.AcquireAsync("k").AsTask());
    }

    [Fact]
    public async Task ALossOfALockThatTheScopeHeldEarlierRollsBack()
    {
        await using var job = services.CreateAsyncScope();
        await job.Locks.HoldAsync("k");
        using var scope = Scope();
        await job.Locks.HoldAsync("k");
        await locks.ForceReleaseAsync("k");
        await Canceled(job.Locks.LostToken);
        AssertRollsBack(scope);
    }

    [Fact]
    public async Task ATransactionPastTheMaximumHoldTimeCommitsIfNobodyWaits()
    {
        using (var scope = Scope())
        {
            locks.Acquire(new("k") { MaxHold = Seconds(1) }).Dispose();
            await Task.Delay(Seconds(1.5));
            Assert.True(IsHeld());
            scope.Complete();
        }
        Assert.All(log.Entries, entry => Assert.StartsWith("memory://", entry.Text)); // the first client of a process logs that
    }

    [Fact]
    public async Task ATransactionPastTheMaximumHoldTimeLosesItsLockToAWaiterAndIsToldTheFix()
    {
        using var scope = Scope();
        var handle = await locks.AcquireAsync(new("k") { MaxHold = Short });
        await handle.DisposeAsync();
        using (Scope(TransactionScopeOption.Suppress))
            Assert.True(await others.CanEnter("k", Long));
        Assert.Contains("OutlastTransaction = false", AssertRollsBack(scope).Message);
    }

    [Fact]
    public async Task DisposingTheProviderBeforeTheCommitRollsBack()
    {
        using var scope = Scope();
        await PassAsync("k");
        locks.Dispose();
        Assert.Equal(LockLossReason.ProviderDisposed, AssertRollsBack(scope).Reason);
    }

    [Fact]
    public async Task AnAbortedTransactionKeepsNothing()
    {
        using var scope = Scope();
        await PassAsync("k");
        Transaction.Current!.Rollback();
        Assert.False(IsHeld());
        await PassAsync("k");
        Assert.False(IsHeld());
    }

    [Theory, InlineData("/mvc/events"), InlineData("/minimal/events")]
    public async Task ALockOfAnActionOutlastsTheMiddlewaresTransaction(string path)
    {
        await using var app = await WebApp.StartAsync();
        var heldAtCommit = new TaskCompletionSource<bool>();
        app.Work.Middleware = async (_, next) =>
        {
            using var scope = Scope();
            await next();
            heldAtCommit.SetResult(await app.Locks.InspectAsync("k") is not null);
            scope.Complete();
        };
        Assert.Equal(200, (await app.PostAsync(path)).Status);
        Assert.True(await heldAtCommit.Task);
        await app.ReleasedAsync();
    }

    /// <summary>A database that runs the action for its commit or rollback.</summary>
    private sealed class Participant(Action finish) : IEnlistmentNotification
    {
        public void Prepare(PreparingEnlistment enlistment) => enlistment.Prepared();
        public void Rollback(Enlistment enlistment) => Commit(enlistment);
        public void InDoubt(Enlistment enlistment) => Commit(enlistment);

        public void Commit(Enlistment enlistment)
        {
            finish();
            enlistment.Done();
        }
    }
}
