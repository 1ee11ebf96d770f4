using System.Transactions;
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
            await Store.ForceReleaseAsync("k", immediately: true);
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
    public async Task MisuseIsAnError()
    {
        await Assert.ThrowsAsync<InvalidOperationException>(() => services.GetRequiredService<IScopedLocks>().HoldAsync("k"));
        var scope = services.CreateScope();
        var locks = scope.Locks;
        await locks.HoldAsync(new("k") { Shared = true });
        foreach (var request in new LockRequest[] { "k", new("k") { Limit = 2 }, new("other") { Reentrant = false } })
            await Assert.ThrowsAsync<LockUsageException>(() => locks.HoldAsync(request));
        scope.Dispose();
        await Assert.ThrowsAsync<ObjectDisposedException>(() => locks.HoldAsync("k"));
        Assert.Throws<ObjectDisposedException>(locks.ThrowIfLost);
        Assert.Equal("", await HeldAsync());
    }

    [Fact]
    public async Task AReleaseInsideAnOpenTransactionScopeIsLoggedOnce()
    {
        var log = new RecordingLogger();
        using (var locks = Connect(NewMemoryUrl(), log))
        {
            ILockHandle outlasting;
            using (var transaction = new TransactionScope(TransactionScopeAsyncFlowOption.Enabled))
            {
                outlasting = await locks.AcquireAsync("outlasting");
                Assert.True(await locks.CanEnter("outlasting", Long));
                transaction.Complete();
                Assert.True(await locks.CanEnter("after the work"));
            }
            await outlasting.DisposeAsync();
            using (new TransactionScope(TransactionScopeAsyncFlowOption.Enabled))
                Assert.True(await locks.CanEnter("early") && await locks.CanEnter("again"));
        }
        Assert.Equal("early", Assert.Single(log.Named("ReleasedBeforeCommit")).LockName);
    }
}
