using System.Collections.Concurrent;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>An acquire re-enters only while the holder is calling it or waiting for it, or has lent its lock.</summary>
public sealed class HolderWaitTests : IDisposable
{
    private readonly RecordingLogger log = new();
    private readonly LockProvider locks;

    public HolderWaitTests() => locks = Connect(NewMemoryUrl(), log);

    public static TheoryData<string> Names => [.. Forms.Names];
    public static TheoryData<string> Styles => EndpointTests.Styles;

    public void Dispose() => locks.Dispose();

    [Theory, MemberData(nameof(Names))]
    public async Task OnlyANestedCallReenters(string form) => Assert.Null(await Forms.CheckAsync(locks, form));

    [Fact]
    public async Task ATaskThatIsNotAwaitedGetsANewGrantAfterTheRelease()
    {
        var holder = await locks.AcquireAsync("k");
        var started = locks.AcquireAsync("k").AsTask();
        await Task.Delay(Short);
        await holder.DisposeAsync();
        await using var next = await started;
        Assert.True(next.FencingToken > holder.FencingToken);
    }

    [Fact]
    public async Task ATaskThatIsNotAwaitedCanBeCanceledAndLearnsOfALoss()
    {
        await using var holder = await locks.AcquireAsync("k");
        using var cancel = new CancellationTokenSource();
        Task canceled = locks.AcquireAsync("k", Timeout.InfiniteTimeSpan, cancel.Token).AsTask(), lost = locks.AcquireAsync("k").AsTask();
        cancel.Cancel();
        await Eventually(() => canceled.IsCanceled);
        await locks.ForceReleaseAsync("k");
        await Assert.ThrowsAsync<LockLostException>(() => lost.WaitAsync(Long));
    }

    [Fact]
    public async Task AHolderWhoseAcquireHadAlreadyEndedIsKnown()
    {
        var stock = new Stock(locks);
        var pending = locks.AcquireAsync(stock.Name);
        await pending.AsTask();
        await using var holder = await pending;
        await stock.AttemptAsync().WaitAsync(Long);
        Assert.NotNull(stock.Refusal);
    }

    [Fact]
    public async Task ABlockingTaskReentersOnceTheHolderAwaitsIt()
    {
        var stock = new Stock(locks);
        async Task UpdateOnceSuspendedAsync()
        {
            await stock.Suspended;
            stock.Update();
        }

        await using var holder = await locks.AcquireAsync(stock.Name);
        var started = UpdateOnceSuspendedAsync();
        _ = stock.AwaitAttemptAsync();
        await stock.WorkAsync(200);
        await started;
        Assert.Equal((2, false), (stock.Updates, stock.HasOverlapped));
    }

    [Fact]
    public async Task ManyTasksOfWhenAllTakeTurnsOnSeveralLocks()
    {
        Stock first = new(locks), second = new(locks);
        await using var outer = await locks.AcquireAsync(first.Name);
        await using var inner = await locks.AcquireAsync(second.Name);
        await Task.WhenAll(Enumerable.Range(0, 90).Select(i => (i % 3) switch
        {
            0 => first.UpdateAsync(),
            1 => second.UpdateLaterAsync(),
            _ => locks.RunAsync(first.Name, _ => second.UpdateAsync()),
        }));
        Assert.Equal((30, 60, false), (first.Updates, second.Updates, first.HasOverlapped || second.HasOverlapped));
    }

    [Fact]
    public async Task TheTimeoutOfATaskOfWhenAllStartsAgainWhileItsSiblingsProgress()
    {
        await using var holder = await locks.AcquireAsync("k");
        var entered = await Task.WhenAll(Enumerable.Range(0, 40).Select(async _ =>
        {
            var hasEntered = await locks.CanEnter("k", Seconds(3));
            await Task.Delay(100);
            return hasEntered;
        }));
        Assert.DoesNotContain(false, entered);
    }

    [Fact]
    public async Task ATaskThatWaitsBehindABorrowerDoesNotEnterAfterTheLoan()
    {
        await using var holder = await locks.AcquireAsync("k");
        var loan = holder.Lend();
        var borrower = await locks.AcquireAsync("k").AsTask();
        var late = locks.AcquireAsync("k", Seconds(1)).AsTask();
        loan.Dispose();
        loan.Dispose();
        await borrower.DisposeAsync();
        await Assert.ThrowsAsync<LockBusyException>(() => late.WaitAsync(Long));
        await Eventually(() => log.Named("ReentryOutlivesHolder").Any());
        using (holder.Lend())
            Assert.True(await locks.CanEnter("k", Long).WaitAsync(Long));
    }

    [Fact]
    public async Task ALoanDoesNotAdmitOtherCallers()
    {
        var lent = new TaskCompletionSource();
        var stranger = lent.Task.ContinueWith(_ => locks.CanEnter("k", Short), TaskScheduler.Default).Unwrap();
        await using var holder = await locks.AcquireAsync("k");
        using var loan = holder.Lend();
        lent.SetResult();
        Assert.False(await stranger);
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task TheWorkOfAScopeAdmitsOnlyWhatItAwaitsOrLendsTo(bool reentrant)
    {
        await using var services = new ServiceCollection().AddPawl(NewMemoryUrl()).BuildServiceProvider();
        await using var scope = services.CreateAsyncScope();
        await scope.Locks.RunAndHoldAsync(new("k") { Reentrant = reentrant }, async _ =>
        {
            await scope.Locks.HoldAsync("k");
            var busy = await Assert.ThrowsAsync<LockBusyException>(() => scope.Locks.HoldAsync("k", Short).WaitAsync(Long));
            Assert.Contains("handle.Lend()", busy.Message);
            using (scope.Locks.GetLock("k").Lend())
                await scope.Locks.HoldAsync("k").WaitAsync(Long);
        });
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AnEndpointAndItsMiddlewareAdmitOnlyWhatTheyAwaitOrLendTo(string style)
    {
        await using var app = await WebApp.StartAsync();
        var entered = new ConcurrentQueue<bool>();
        async Task TryEachAsync(HttpContext http)
        {
            var name = http.GetLock().Name;
            entered.Enqueue(await app.Locks.CanEnter(name, Long));
            await Task.Yield();
            app.Locks.Acquire(name).Dispose();
            entered.Enqueue(await app.Locks.CanEnter(name, Short).WaitAsync(Long));
            using (http.GetLock().Lend())
                entered.Enqueue(await app.Locks.CanEnter(name, Long).WaitAsync(Long));
        }

        app.Work.Run = (http, _) => TryEachAsync(http);
        app.Work.Middleware = async (http, next) =>
        {
            await next();
            await TryEachAsync(http);
        };
        Assert.Equal(200, (await app.PostAsync($"{style}/order/1")).Status);
        await app.ReleasedAsync();
        Assert.Equal([true, false, true, true, false, true], entered);
    }

    // MVC awaits Task<string> through an awaiter of its own, and Task directly.
    [Theory]
    [InlineData("mvc/order/1")]
    [InlineData("mvc/empty")]
    [InlineData("minimal/order/1")]
    [InlineData("minimal/empty")]
    public async Task ABlockingAcquireEntersOnlyIfTheEndpointAwaitsIt(string path)
    {
        var (calledBack, entered) = (new TaskCompletionSource(), new ConcurrentQueue<bool>());
        var attempted = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        await using var app = await WebApp.StartAsync(configure: host => host.MapGet("slow", () =>
        {
            calledBack.SetResult();
            return attempted.Task;
        }));
        async Task AttemptAsync(Task after, string name, TimeSpan timeout)
        {
            await after.ConfigureAwait(ConfigureAwaitOptions.ForceYielding);
            using var handle = app.Locks.TryAcquire(name, timeout);
            entered.Enqueue(handle is not null);
        }

        app.Work.Run = async (http, _) =>
        {
            await AttemptAsync(Task.CompletedTask, http.GetLock().Name, Long);
            var started = AttemptAsync(calledBack.Task, http.GetLock().Name, Short).ContinueWith(_ => attempted.SetResult());
            await app.Client.GetStringAsync("slow");
            await started;
        };
        Assert.Equal(200, (await app.PostAsync(path)).Status);
        Assert.Equal([true, false], entered);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ABlockingTaskDoesNotEnterWhileTheRequestComputesAfterItsEndpoint(string style)
    {
        await using var app = await WebApp.StartAsync();
        var entered = new ConcurrentQueue<bool>();
        async Task AttemptAsync(TimeSpan timeout)
        {
            await Task.Yield();
            using var handle = app.Locks.TryAcquire("k", timeout);
            entered.Enqueue(handle is not null);
        }

        app.Work.Middleware = async (_, next) =>
        {
            await next();
            AttemptAsync(Long).Wait();
            for (var started = AttemptAsync(Short); !started.IsCompleted;)
                Thread.Yield();
        };
        Assert.Equal(200, (await app.PostAsync($"{style}/empty")).Status);
        Assert.Equal([true, false], entered);
    }

    [Fact]
    public async Task ARequestThatNeverAwaitsReentersTheLockOfItsScope()
    {
        await using var app = await WebApp.StartAsync(configure: host => host.MapPost("sync", (HttpContext http, ILockProvider provider) =>
        {
            http.Locks.RunAndHold("k", _ => { });
            using var nested = provider.Acquire("k");
            return nested.HoldCount;
        }));
        Assert.Equal((200, "2"), await app.PostAsync("sync"));
    }

    [Fact]
    public async Task ABlockingHolderThatHasAwaitedIsNamedInTheError()
    {
        using var holder = locks.Acquire("k");
        var busy = await Fails<LockBusyException>(() => locks.AcquireAsync("k", Short));
        Assert.Contains("through a blocking Acquire, but has since awaited", busy.Message);
    }

    [Theory]
    [InlineData(true)]
    [InlineData(false)]
    public async Task AWaitThatCanEndEarlyIsLoggedBeforeTheTimeout(bool whenAny)
    {
        using var stop = new CancellationTokenSource();
        var logged = Eventually(() => log.Named("ReentryNeedsLoan").Any()).ContinueWith(_ => stop.Cancel());
        await using var holder = await locks.AcquireAsync("k");
        var nested = locks.CanEnter("k", Timeout.InfiniteTimeSpan);
        await Record.ExceptionAsync(() => whenAny ? Task.WhenAny(nested, logged) : nested.WaitAsync(stop.Token));
        Assert.Contains("using (handle.Lend())", Assert.Single(log.Named("ReentryNeedsLoan")).Text);
    }

    [Fact]
    public async Task ABackgroundTaskThatWaitsForTheReleaseIsNotLogged()
    {
        var started = Task.FromResult(false);
        await locks.RunAsync("k", _ =>
        {
            started = locks.CanEnter("k", Long);
            return Task.Delay(Seconds(0.6));
        });
        Assert.True(await started);
        locks.Dispose(); // delivers the pending log entries
        Assert.Empty(log.Entries);
    }

    [Fact]
    public async Task TheErrorSaysWhetherThisProcessHoldsTheLock()
    {
        var url = NewMemoryUrl();
        using LockProvider here = Connect(url), elsewhere = Connect(url);
        async Task<string> ErrorAsync() => (await Fails<LockBusyException>(() => here.AcquireAsync("k", Short))).Message;

        // AsTask hides the holder from its nested calls, as a library does that does not pass on the caller's context.
        await using (var holder = await here.AcquireAsync("k").AsTask())
        {
            Assert.Matches(@"this process holds it.* \{ Owner = handle.Owner \}", await ErrorAsync());
            Assert.True(await here.CanEnter(new("k") { Owner = holder.Owner }));
        }
        await using (await elsewhere.AcquireAsync("k").AsTask())
            Assert.Equal("Lock 'k' is busy.", await ErrorAsync());
    }

    public static MatrixTheoryData<string, string, string> MiddlewareAndEndpoints =>
        new(["mvc", "minimal"], ["acquire", "scope", "scope before", "filter"], ["acquire", "blocking", "scope"]);

    [Theory, MemberData(nameof(MiddlewareAndEndpoints))]
    public async Task AnEndpointMayReenterALockThatItsMiddlewareHoldsToo(string style, string middleware, string endpoint)
    {
        const string name = "order:1";
        await using var app = await WebApp.StartAsync();
        if (middleware == "filter")
            app.Work.Filter = (_, next) => app.Locks.RunAsync(name, _ => next());
        app.Work.Middleware = (http, next) => middleware switch
        {
            "scope" => http.Locks.RunAndHoldAsync(name, _ => next()),
            "scope before" => HoldFirstAsync(http, next),
            _ => app.Locks.RunAsync(name, _ => next()),
        };
        app.Work.Run = (http, _) => endpoint switch
        {
            "scope" => http.Locks.HoldAsync(name),
            "blocking" => Task.Run(() => app.Locks.Acquire(name).Dispose()),
            _ => app.Locks.RunAsync(name, _ => Task.Delay(1)),
        };
        async Task HoldFirstAsync(HttpContext http, Func<Task> next)
        {
            await http.Locks.HoldAsync(name);
            await next();
        }

        for (var i = 0; i < 5; i++)
            Assert.Equal((200, "done"), await app.PostAsync($"{style}/order/1"));
        await app.Host.StopAsync();
        app.Locks.Dispose(); // delivers the pending log entries
        Assert.Empty(app.Log.Named("ReentryOutlivesHolder"));
    }
}
