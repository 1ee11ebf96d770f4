using System.Diagnostics;
using System.Runtime.CompilerServices;

/// <summary>A lone caller of a fast store gets its grants without a thread switch.</summary>
public sealed class LoneCallerTests : IDisposable
{
    private const int Grants = 2000;

    private readonly LockProvider locks = Connect(NewMemoryUrl());

    public void Dispose() => locks.Dispose();

    private async Task UseLockAsync()
    {
        await using var handle = await locks.AcquireAsync("warm");
    }

    /// <summary>Starts the action just after a grant that has completed synchronously.</summary>
    private Task WhileCallsAreImmediate(Func<Task> action) => Task.Run(async () =>
    {
        for (var clock = Stopwatch.StartNew(); UseLockAsync() is { IsCompleted: false } use; await use)
            Assert.True(clock.Elapsed < Long, "no grant has completed synchronously");
        await action();
    });

    [Fact]
    public Task StackDoesNotGrowInALoop() => WhileCallsAreImmediate(async () =>
    {
        var depths = new List<int>();
        for (var i = 0; i < Grants; i++)
        {
            await using var handle = await locks.AcquireAsync("k");
            if (i % 23 == 0)
                depths.Add(new StackTrace().FrameCount);
        }
        Assert.InRange(depths.Max(), 1, 70);
    });

    [Fact]
    public Task LoopThatNobodyAwaitsReturnsToItsCaller() => WhileCallsAreImmediate(async () =>
    {
        using var stop = new CancellationTokenSource();
        var loop = LoopAsync();
        await stop.CancelAsync();
        await loop;

        async Task LoopAsync()
        {
            while (!stop.IsCancellationRequested)
                await UseLockAsync();
        }
    }).WaitAsync(Long, TestContext.Current.CancellationToken);

    /// <summary>Each second call starts inside the continuation of the first, and overlaps another acquire.</summary>
    private Task CallInPairsAsync(Func<bool, ValueTask<bool>> call) => WhileCallsAreImmediate(async () =>
    {
        for (var i = 0; i < Grants; i++)
        {
            await call(true);
            var prefetched = call(false);
            await UseLockAsync();
            await prefetched;
        }
    }).WaitAsync(Long, TestContext.Current.CancellationToken);

    [Fact]
    public Task MethodWithAPooledStateMachineGetsEachGrant()
    {
        return CallInPairsAsync(CallAsync);

        [AsyncMethodBuilder(typeof(PoolingAsyncValueTaskMethodBuilder<>))]
        async ValueTask<bool> CallAsync(bool suspends)
        {
            if (suspends)
                await Task.Yield();
            await using var handle = await locks.AcquireAsync("k");
            return true;
        }
    }

    [Fact]
    public Task IteratorThatIsReadAheadGetsEachGrant()
    {
        var items = ItemsAsync().GetAsyncEnumerator(TestContext.Current.CancellationToken);
        return CallInPairsAsync(_ => items.MoveNextAsync());

        async IAsyncEnumerable<int> ItemsAsync()
        {
            for (var i = 0; ; i++)
            {
                if (i % 2 == 0)
                    await Task.Yield();
                await (await locks.AcquireAsync("k")).DisposeAsync();
                yield return i;
            }
        }
    }

    [Fact]
    public Task HolderReentersAndItsCallerAndBackgroundTaskDoNot() => WhileCallsAreImmediate(async () =>
    {
        var done = new TaskCompletionSource();
        var holding = new TaskCompletionSource<Task<bool>>(TaskCreationOptions.RunContinuationsAsynchronously);
        var holder = HoldAsync();
        var background = await holding.Task;
        Assert.False(await locks.CanEnter("k", Short));
        Assert.False(await background);
        done.SetResult();
        await holder;

        async Task HoldAsync()
        {
            await using var handle = await locks.AcquireAsync("k");
            using (var nested = locks.Acquire("k"))
                Assert.Equal(2, nested.HoldCount);
            Assert.True(await locks.CanEnter("k", Long));
            holding.SetResult(locks.CanEnter("k", Short));
            await done.Task;
        }
    });

    [Fact]
    public Task SchedulerOfTheCallerIsKept() => WhileCallsAreImmediate(() =>
    {
        var scheduler = new ConcurrentExclusiveSchedulerPair().ExclusiveScheduler;
        return Task.Factory.StartNew(async () =>
        {
            for (var i = 0; i < Grants; i++)
            {
                await using var handle = await locks.AcquireAsync("k");
                Assert.Same(scheduler, TaskScheduler.Current);
            }
        }, CancellationToken.None, TaskCreationOptions.None, scheduler).Unwrap();
    });

    [Fact]
    public async Task MethodWithoutAContextDoesNotSeeThatOfItsCaller()
    {
        var value = new AsyncLocal<string>();
        for (var i = 0; i < 20; i++)
        {
            await WhileCallsAreImmediate(() =>
            {
                value.Value = "caller";
                using var _ = ExecutionContext.SuppressFlow();
                return CallAsync();
            });
        }

        async Task CallAsync()
        {
            await using var handle = await locks.AcquireAsync("k");
            Assert.Null(value.Value);
        }
    }
}
