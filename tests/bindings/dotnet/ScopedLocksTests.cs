using Microsoft.Extensions.DependencyInjection;

/// <summary>IScopedLocks in the dependency-injection scope of a message or job.</summary>
public sealed class ScopedLocksTests : IDisposable
{
    private readonly ServiceProvider services = new ServiceCollection()
        .AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Long)
        .AddKeyedPawl("second", NewMemoryUrl())
        .BuildServiceProvider();

    private LockProvider Store => services.GetRequiredService<LockProvider>();

    public void Dispose() => services.Dispose();

    private async Task<string> HeldAsync() => string.Concat((await Store.ListAsync()).Select(info => info.Name).Order());

    [Fact]
    public async Task OverlappingListsAreHeldUntilTheScopeEnds()
    {
        using (var scope = services.CreateScope())
        {
            var locks = scope.Locks;
            var token = await locks.RunAndHoldAsync(new("b", "a", "b"), _ => Task.FromResult(locks.GetLock("a").GetFencingToken("a")));
            await Assert.ThrowsAsync<FormatException>(() => locks.RunAndHoldAsync("c", _ => throw new FormatException()));
            await locks.RunAndHoldAsync(new("d", "c", "a"), _ => locks.HoldAsync(new("b", "d", "e")), TimeSpan.Zero);
            await locks.HoldAsync(new([.. Enumerable.Repeat("a", 300)]));
            Assert.True(await locks.RunAndHoldAsync("a", _ => Store.CanEnter("c", Long)));
            Assert.Equal(("abcde", token), (await HeldAsync(), locks.GetLock("a").GetFencingToken("a")));

            await using var other = services.CreateAsyncScope();
            await Assert.ThrowsAsync<LockBusyException>(() => other.Locks.HoldAsync("c", Short));
            await other.ServiceProvider.GetRequiredKeyedService<IScopedLocks>("second").HoldAsync("c");
            Assert.Throws<InvalidOperationException>(() => other.Locks.GetLock("c"));
        }
        Assert.Equal("", await HeldAsync());
    }

    [Theory]
    [InlineData(null)]
    [InlineData(1)]
    public async Task ParallelTasksTakeTurns(int? limit)
    {
        await using var scope = services.CreateAsyncScope();
        var section = new Section();
        Task RunAllAsync(CancellationToken _) => Task.WhenAll(Enumerable.Range(0, 10).Select(i =>
            scope.Locks.RunAndHoldAsync(new("k", $"other{i % 3}") { Limit = limit }, _ => section.PassAsync())));
        await RunAllAsync(default);
        await scope.Locks.RunAndHoldAsync(new("k") { Limit = limit }, RunAllAsync);
        Assert.Equal(1, section.Peak);
    }

    [Fact]
    public async Task NestedCallsDoNotDeadlockWithAParallelCallForBothNames()
    {
        await using var scope = services.CreateAsyncScope();
        var proceed = new TaskCompletionSource();
        await scope.Locks.RunAndHoldAsync("a", _ => scope.Locks.HoldAsync("b"));
        var nested = scope.Locks.RunAndHoldAsync("a", async _ =>
        {
            await proceed.Task;
            await scope.Locks.HoldAsync("b", TimeSpan.Zero);
        });
        var both = scope.Locks.HoldAsync(new("a", "b"));
        proceed.SetResult();
        await Task.WhenAll(nested, both);
    }

    [Fact]
    public async Task AWaitForOneNameDelaysNoOtherAndCanBeTakenOver()
    {
        await using var scope = services.CreateAsyncScope();
        using var cancel = new CancellationTokenSource();
        var holder = await Store.AcquireAsync(new("a") { Reentrant = false });
        var first = scope.Locks.RunAndHoldAsync("a", _ => Task.CompletedTask, cancellationToken: cancel.Token);
        var second = scope.Locks.HoldAsync("a");
        await scope.Locks.HoldAsync("b");
        await Assert.ThrowsAsync<LockBusyException>(() => scope.Locks.HoldAsync("a", Short));
        cancel.Cancel();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => first);
        await holder.DisposeAsync();
        await second;
        Assert.Equal("ab", await HeldAsync());
    }

    [Fact]
    public async Task ALossCancelsTheWorkAndFailsTheCheck()
    {
        await using var scope = services.CreateAsyncScope();
        var lost = scope.Locks.LostToken;
        scope.Locks.ThrowIfLost();
        await Assert.ThrowsAsync<LockLostException>(() => scope.Locks.RunAndHoldAsync("k", async ct =>
        {
            await Store.ForceReleaseAsync("k", new() { Immediately = true });
            await Task.Delay(Timeout.Infinite, ct);
        }).WaitAsync(Long));
        await Canceled(lost);
        Assert.Throws<LockLostException>(scope.Locks.ThrowIfLost);
        await Assert.ThrowsAsync<LockLostException>(() => scope.Locks.HoldAsync("k"));
    }

    [Fact]
    public async Task TheEndOfTheScopeFreesNoLockUnderRunningWorkAndLeaksNone()
    {
        var scope = services.CreateAsyncScope();
        var finish = new TaskCompletionSource();
        var holder = await Store.AcquireAsync(new("b") { Reentrant = false });
        await scope.Locks.HoldAsync("a");
        var (running, waiting) = (scope.Locks.RunAndHoldAsync("a", _ => finish.Task), scope.Locks.HoldAsync("b"));
        await scope.DisposeAsync();
        await holder.DisposeAsync();
        await Assert.ThrowsAsync<ObjectDisposedException>(() => waiting);
        Assert.Equal("a", await HeldAsync());
        finish.SetResult();
        await running;
        Assert.Equal("", await HeldAsync());
    }

    [Fact]
    public async Task AScopeThatAJobsWorkCreatesWaitsForTheEndOfThatJob()
    {
        await using var inner = services.CreateAsyncScope();
        Task background = null!;
        await using (var job = services.CreateAsyncScope())
        {
            await job.Locks.RunAndHoldAsync("k", async _ =>
            {
                Assert.Contains("its own request or job", (await Assert.ThrowsAsync<LockBusyException>(() => inner.Locks.HoldAsync("k", Short))).Message);
                Assert.False(await inner.Locks.RunAndHoldAsync("other", _ => Store.CanEnter("k", Short)));
                background = inner.Locks.HoldAsync("k");
            });
            await Store.Queued("k", 1);
        }
        await background;
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task AtTheMaximumHoldTheAdviceFitsTheCause(bool workHasReturned)
    {
        await using var app = await WebApp.StartAsync();
        await using var scope = app.Host.Services.CreateAsyncScope();
        LockRequest request = new("row") { MaxHold = Seconds(2) };
        if (workHasReturned)
            await scope.Locks.HoldAsync(request);
        var lost = await Assert.ThrowsAsync<LockLostException>(() => scope.Locks.RunAndHoldAsync(request, ct => Task.Delay(Long, ct)));
        await Eventually(() => app.Log.Named("MaxHoldReached").Any());
        var logged = app.Log.Named("MaxHoldNear").Concat(app.Log.Named("MaxHoldReached")).Select(entry => entry.Text);
        Assert.All(logged.Append(lost.Message), text =>
            Assert.Equal((workHasReturned, !workHasReturned), (text.Contains("scope has not ended"), text.Contains("raise MaxHold"))));
        Assert.DoesNotContain(logged, text => text.Contains("await using"));
    }

    [Fact]
    public async Task AtTheMaximumHoldTheAdviceNamesAReentryThatWasNotDisposed()
    {
        await using var app = await WebApp.StartAsync();
        await using (var scope = app.Host.Services.CreateAsyncScope())
        {
            await scope.Locks.RunAndHoldAsync(new("row") { MaxHold = Seconds(3) }, async _ =>
                Assert.Equal(2, (await app.Locks.AcquireAsync("row")).HoldCount));
        }
        await Eventually(() => app.Log.Named("MaxHoldReached").Any());
        Assert.Contains("await using", app.Log.Named("MaxHoldReached").Single().Text);
    }

    [Fact]
    public async Task WithAMinimumHoldARepeatDoesNotWaitByDefault()
    {
        await using var scope = services.CreateAsyncScope();
        LockRequest once = new("k") { MinHold = Long / 2 };
        Task<(bool, bool)> NestAsync(LockRequest request) => Store.TryRunAsync(request, _ => Store.RunAsync(request, _ => Task.FromResult(false)));
        // Without a timeout, the callers have 250 ms to reach their await. On a busy machine, compiling them takes longer.
        await NestAsync(new("warm-up"));
        Assert.Equal((true, false), await NestAsync(once));
        Assert.Equal((false, 0), await Store.TryRunAsync(once, _ => Task.FromResult(1)));
        await Assert.ThrowsAsync<LockBusyException>(() => Store.RunAsync(once, _ => Task.CompletedTask));
        await Assert.ThrowsAsync<LockBusyException>(() => scope.Locks.HoldAsync(once));
    }

    [Fact]
    public async Task OnlyAcquiringNeedsADeclaration()
    {
        await using var scope = services.CreateAsyncScope();
        var (unbound, root) = (scope.ServiceProvider.GetRequiredService<IScopedLocks>(), services.GetRequiredService<IScopedLocks>());
        unbound.ThrowIfLost();
        Assert.False(unbound.LostToken.IsCancellationRequested);
        foreach (var locks in new[] { unbound, root })
            Assert.Contains("BindToScope", (await Assert.ThrowsAsync<InvalidOperationException>(() => locks.HoldAsync("k"))).Message);
        Assert.Throws<InvalidOperationException>(root.BindToScope);
        Assert.Throws<InvalidOperationException>(root.ThrowIfLost); // it would check nothing
        Assert.Equal("", await HeldAsync());
    }

    [Fact]
    public async Task MisuseIsAnError()
    {
        var scope = services.CreateScope();
        var locks = scope.Locks;
        await locks.HoldAsync(new("k") { Shared = true });
        foreach (var request in new LockRequest[] { "k", new("k") { Limit = 2 } })
            await Assert.ThrowsAsync<LockUsageException>(() => locks.HoldAsync(request));
        await Assert.ThrowsAsync<ArgumentException>(() => locks.RunAndHold("other", async _ => await Task.Yield()));
        scope.Dispose();
        await Assert.ThrowsAsync<ObjectDisposedException>(() => locks.HoldAsync("k"));
        Assert.Throws<ObjectDisposedException>(locks.ThrowIfLost);
        Assert.Equal("", await HeldAsync());
    }
}
