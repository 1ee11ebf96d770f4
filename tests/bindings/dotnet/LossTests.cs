using Microsoft.Extensions.Logging;

public sealed class LossTests : IDisposable
{
    private readonly RedisServer redis = new();
    private readonly RecordingLogger log = new();
    private readonly LockProvider locks;

    public LossTests() => locks = Connect(redis.Url, log);

    public void Dispose()
    {
        locks.Dispose();
        redis.Dispose();
    }

    private static LockRequest Brief(string name) => new(name) { Lease = Seconds(3) };

    [Fact]
    public async Task LossNamesWhyTheRenewalsFailed()
    {
        using var handle = locks.Acquire(Brief("k"));
        Assert.Equal("+OK", redis.Send("CONFIG SET min-replicas-to-write 1"));
        Assert.True(handle.LostToken.WaitHandle.WaitOne(Long));
        Assert.Contains("replicas", Assert.Throws<LockLostException>(handle.ThrowIfLost).Message);
        await Eventually(() => log.Named("LockLost").Any(entry => entry.Text.Contains("replicas")));
    }

    [Fact]
    public void GrantRenewalLossAndReleaseNeedNoPoolThread()
    {
        ThreadPool.GetMaxThreads(out var workers, out var ports);
        var limit = Math.Max(Environment.ProcessorCount, 4);
        Assert.True(ThreadPool.SetMaxThreads(limit, ports));
        var end = new ManualResetEventSlim();
        try
        {
            for (var i = 0; i < 2 * limit; i++)
                ThreadPool.QueueUserWorkItem(_ => end.Wait());
            using var handle = locks.Acquire(Brief("k"));
            locks.Acquire(Brief("k")).Dispose();
            using var linked = CancellationTokenSource.CreateLinkedTokenSource(handle.LostToken);
            Assert.False(linked.Token.WaitHandle.WaitOne(Seconds(3.5)));
            Assert.Equal(":1", redis.Send("DEL k"));
            Assert.True(linked.Token.WaitHandle.WaitOne(Long));
            Assert.Equal(LockLossReason.Taken, Assert.Throws<LockLostException>(handle.ThrowIfLost).Reason);
            Assert.NotEqual(0, ThreadPool.PendingWorkItemCount);
        }
        finally
        {
            end.Set();
            ThreadPool.SetMaxThreads(workers, ports);
        }
    }

    [Fact]
    public async Task ThousandsOfLossesShareThreadsAndPassCallbacksThatBlock()
    {
        const int Count = 2000, Blocking = 20;
        var handles = await Task.WhenAll(Enumerable.Range(0, Count).Select(i => locks.AcquireAsync($"k{i}").AsTask()));
        var (called, threads) = (new CountdownEvent(Count), new HashSet<Thread>());
        foreach (var handle in handles)
        {
            handle.LostToken.Register(() =>
            {
                lock (threads)
                    threads.Add(Thread.CurrentThread);
                called.Signal();
                if (Array.IndexOf(handles, handle) % (Count / Blocking) == 0)
                    called.Wait();
            });
        }
        locks.Dispose();
        Assert.True(called.Wait(Long));
        Assert.InRange(threads.Count, Blocking, Count / 2);
    }

    [Fact]
    public async Task ALossCallbackMayDisposeAndThrow()
    {
        var handle = locks.Acquire(Brief("k"));
        handle.LostToken.Register(nothing =>
        {
            handle.Dispose();
            nothing!.ToString(); // fatal on a thread that blocks SIGSEGV
        }, null);
        redis.Send("DEL k");
        await Eventually(() => log.Named("LostCallbackFailed").Any(entry => entry.Error?.InnerException is NullReferenceException));
        var loss = Assert.Single(log.Entries, entry => entry.Level == LogLevel.Error && entry.Text.Contains("lost"));
        Assert.Equal("k", loss.LockName);
    }

    [Fact]
    public void ALateHolderDoesNotReleaseTheNextOne()
    {
        var late = locks.Acquire("k");
        redis.Send("DEL k");
        using var next = locks.TryAcquire("k");
        late.Dispose();
        Assert.True(late.LostToken.IsCancellationRequested);
        Assert.Equal(":1", redis.Send("EXISTS k"));
    }

    [Fact]
    public async Task ANestedCallDoesNotTurnAnUnnoticedLossIntoANewGrant()
    {
        await using var outer = await locks.AcquireAsync("k");
        redis.Send("DEL k");
        await Fails<LockLostException>(() => locks.AcquireAsync(new("k") { Lease = TimeSpan.FromMinutes(1) }));
        Assert.False(outer.IsHeld);
        await Eventually(() => redis.Send("EXISTS k") == ":0");
    }

    [Fact]
    public async Task RunReturnsTheResultOrTheErrorOfTheWorkAndReleases()
    {
        Assert.True(await locks.RunAsync("k", (_, _) => locks.CanEnter("k", Long)));
        await Assert.ThrowsAsync<FormatException>(() => locks.RunAsync("k", (_, _) => throw new FormatException()));
        using var cancel = new CancellationTokenSource();
        await Assert.ThrowsAsync<TaskCanceledException>(() => locks.RunAsync("k", (_, stop) =>
        {
            cancel.Cancel();
            return Task.Delay(Long, stop);
        }, null, cancel.Token));
        Assert.Equal(":0", redis.Send("EXISTS k"));
    }

    [Fact]
    public async Task TryRunSkipsWorkThatIsRunning() =>
        Assert.True(await locks.TryRunAsync("job", async (_, _) =>
            Assert.False(await locks.TryRunAsync("job", (_, _) => throw new InvalidOperationException("ran twice")))));

    [Fact]
    public async Task RunCancelsAtTheMaximumHoldTimeAndThrows()
    {
        var error = await Assert.ThrowsAsync<LockLostException>(() =>
            locks.RunAsync(new("k") { MaxHold = Seconds(3) }, (_, stop) => Task.Delay(Long, stop)));
        Assert.Equal((LockLossReason.MaxHold, "k"), (error.Reason, error.LockName));
        Assert.IsType<TaskCanceledException>(error.InnerException);
    }

    [Fact]
    public async Task TheMaximumHoldTimeIsAnnouncedAndEveryMessageNamesTheSetting()
    {
        await using var held = await locks.AcquireAsync(new("k") { MaxHold = Seconds(3) });
        await Eventually(() => log.Named("MaxHoldReached").Any());
        Assert.Equal([("MaxHoldNear", LogLevel.Warning), ("MaxHoldReached", LogLevel.Error)],
            log.Entries.Where(entry => entry.Text.Contains("hold time of 3 s") && entry.Text.Contains("raise MaxHold"))
                .Select(entry => (entry.Event, entry.Level)));
        Assert.All(log.Named("MaxHoldNear").Concat(log.Named("MaxHoldReached")), entry => Assert.Contains("await using", entry.Text));
        Assert.Contains("hold time of 3 s", Assert.Throws<LockLostException>(held.ThrowIfLost).Message);
    }

    [Fact]
    public async Task RunThrowsEvenIfTheWorkIgnoresTheLoss()
    {
        var error = await Assert.ThrowsAsync<LockLostException>(() => locks.RunAsync("k", (_, _) => locks.ForceReleaseAsync("k")));
        Assert.Equal(LockLossReason.Revoked, error.Reason);
    }

    [Fact]
    public async Task RunThrowsIfOnlyTheReleaseFindsTheLoss() =>
        await Assert.ThrowsAsync<LockLostException>(() => locks.RunAsync("k", (_, _) => Task.FromResult(redis.Send("DEL k"))));
}
