using System.Diagnostics;

public sealed class ProviderTests : IDisposable
{
    private readonly RedisServer redis = new();
    private readonly RecordingLogger log = new();
    private readonly LockProvider locks;

    public ProviderTests() => locks = Connect(redis.Url, log);

    public void Dispose()
    {
        locks.Dispose();
        redis.Dispose();
    }

    private static LockRequest Unrelated(string name) => new(name) { Reentrant = false };

    [Fact]
    public async Task TheTestingGuidesBusyLockRefusesTheCodeUnderTest()
    {
        using var locks = new LockProvider($"memory://{Guid.NewGuid()}");
        await using var held = await locks.AcquireAsync(new("lock:order:1") { Reentrant = false });
        await Assert.ThrowsAsync<LockBusyException>(() =>
            locks.RunAsync("lock:order:1", _ => Task.CompletedTask, TimeSpan.FromMilliseconds(100)));
    }

    [Fact]
    public async Task ErrorsAreTypedAndAnOutageIsNotBusy()
    {
        using var held = locks.Acquire(Unrelated("k"));
        Assert.Equal("k", (await Fails<LockBusyException>(() => locks.AcquireAsync("k", Seconds(0.5)))).LockName);
        await Fails<InvalidLockNameException>(() => locks.AcquireAsync(""));
        await Fails<InvalidLockNameException>(() => locks.AcquireAsync("a\0b"));
        await Fails<InvalidLockNameException>(() => locks.AcquireAsync(new string('x', 513)));
        await Fails<LockUsageException>(() => locks.AcquireAsync(new("k") { Limit = 2 }));
        Assert.DoesNotContain("S3cret", Assert.Throws<LockUsageException>(() => new LockProvider("nosuch://:S3cret@host")).Message);

        redis.Send("CONFIG SET maxmemory 1");
        Assert.True((await Assert.ThrowsAsync<LockStoreException>(() => locks.CanEnter("full"))).IsTransient);
        redis.Send("CONFIG SET requirepass x");
        using var denied = Connect(redis.Url);
        Assert.False((await Fails<LockAccessDeniedException>(() => denied.AcquireAsync("k"))).IsTransient);
        using var unreachable = Connect("redis://127.0.0.1:1?connect_timeout=100ms");
        Assert.True((await Assert.ThrowsAsync<LockStoreException>(() => unreachable.CanEnter("k"))).IsTransient);
    }

    [Fact]
    public void InvalidSettingsAreNamedAsInDotNet()
    {
        static void Rejects(string message, Func<object?> use) =>
            Assert.StartsWith(message, Assert.ThrowsAny<ArgumentException>(use).Message);

        Rejects("Lease is 00:00:00.0010000, but must be 00:00:00.1000000 to 01:00:00", () => new LockRequest("k") { Lease = Seconds(0.001) });
        Rejects("Lease is 00:00:20, but must not exceed MaxHold", () => locks.Acquire(new("k") { Lease = Seconds(20), MaxHold = Seconds(10) }));
        Rejects("Limit is 0", () => new LockRequest("k") { Limit = 0 });
        Rejects("A request cannot be Shared", () => locks.Acquire(new("k") { Shared = true, Limit = 2 }));
        Rejects("timeout is -00:00:02", () => locks.Acquire("k", Seconds(-2)));
        Rejects("Grace is 00:02:00", () => new PawlOptions { Grace = Seconds(120) });
        Rejects("A label must", () => LockOwner.Create("\n"));

        using var capped = Connect(redis.Url + "?recovery_period=5s");
        var error = Assert.Throws<LockUsageException>(() => capped.Acquire(new("k") { Renew = false, Lease = Seconds(60) }));
        Assert.Contains("lease of 60000 ms", error.Message);
    }

    [Fact]
    public async Task EachKindOfLogLineIsAnEventOfItsOwn()
    {
        var log = new RecordingLogger();
        using var memory = Connect(NewMemoryUrl(), log);
        using var capped = Connect(redis.Url + "?recovery_period=100ms", log);
        await Record.ExceptionAsync(() => capped.CanEnter("k")); // the line is logged before the request is sent
        await Eventually(() => log.Named("Store").Any() && log.Named("LeaseShortened").Any());
    }

    [Fact]
    public void DefaultsAdaptToWhatIsSet()
    {
        using var brief = locks.Acquire(new("a") { MaxHold = Seconds(10) });
        using var lengthy = locks.Acquire(new("b") { Lease = Seconds(600) });
        Assert.Equal((Seconds(10), Seconds(600)), (brief.Lease, lengthy.Lease));
    }

    [Fact]
    public async Task TryAcquireWithoutATimeoutDoesNotQueue()
    {
        using var held = locks.Acquire(Unrelated("k"));
        using var patient = new LockProvider(redis.Url, new() { WaitTimeout = Timeout.InfiniteTimeSpan });
        Assert.False(await patient.CanEnter("k").WaitAsync(Long));
    }

    [Fact]
    public async Task ReadersSemaphoresAndMinimumHold()
    {
        LockRequest reader = new("r") { Shared = true }, permit = new("s") { Limit = 2 };
        using (locks.Acquire(reader))
            Assert.Equal((true, false), (await locks.CanEnter(reader), await locks.CanEnter("r")));
        using (locks.Acquire(permit))
        using (locks.Acquire(permit))
            Assert.False(await locks.CanEnter(permit));
        Assert.True(await locks.CanEnter(new("m") { MinHold = Seconds(600) }));
        Assert.False(await locks.CanEnter("m"));
    }

    [Fact]
    public void AMultiKeyLockHasOneTokenPerName()
    {
        using (var handle = locks.Acquire(new("b", "a")))
        {
            Assert.Equal(":2", redis.Send("EXISTS a b"));
            Assert.Equal(("a", handle.FencingToken), (handle.Name, handle.GetFencingToken("a")));
            Assert.NotEqual(handle.FencingToken, handle.GetFencingToken("b"));
            Assert.Throws<KeyNotFoundException>(() => handle.GetFencingToken("c"));
        }
        Assert.Equal(":0", redis.Send("EXISTS a b"));
    }

    [Fact]
    public async Task AFixedLeaseEndsUnlessExtended()
    {
        await using var extended = await locks.AcquireAsync(new("a") { Renew = false });
        await extended.ExtendAsync(Seconds(120));
        Assert.True(extended.Remaining > Seconds(60));
        await using var expiring = await locks.AcquireAsync(new("b") { Renew = false, Lease = Seconds(2) });
        await Canceled(expiring.LostToken);
        var error = await Assert.ThrowsAsync<LockLostException>(() => expiring.ExtendAsync(Seconds(120)));
        Assert.Equal(LockLossReason.Expired, error.Reason);
    }

    [Fact]
    public async Task CancellationAtAnyMomentLeaksNothing()
    {
        using (locks.Acquire(Unrelated("k")))
        {
            using var source = new CancellationTokenSource();
            var waiting = locks.AcquireAsync("k", Timeout.InfiniteTimeSpan, source.Token);
            await locks.Queued("k", 1);
            source.Cancel();
            Assert.Equal(source.Token, (await Fails<OperationCanceledException>(() => waiting)).CancellationToken);
            await locks.Queued("k", 0);
            Assert.Throws<OperationCanceledException>(() => locks.Acquire("free", null, source.Token));
        }
        for (var step = 0; step < 120; step++)
        {
            using var source = new CancellationTokenSource();
            var task = locks.AcquireAsync("k", null, source.Token).AsTask();
            Thread.SpinWait(step * 50);
            source.Cancel();
            await Task.WhenAny(task);
            if (!task.IsCanceled)
                await task.Result.DisposeAsync();
            Assert.True(await locks.CanEnter(Unrelated("k"), Seconds(20)));
        }
    }

    [Fact]
    public async Task DisposeReleasesOnceAndReturnsDuringAnOutage()
    {
        var (outer, inner) = (locks.Acquire("k"), locks.Acquire("k"));
        Parallel.For(0, 4, _ => inner.Dispose());
        Assert.Equal(":1", redis.Send("EXISTS k"));
        Assert.False(inner.IsHeld || inner.LostToken.IsCancellationRequested);
        Assert.Throws<ObjectDisposedException>(inner.ThrowIfLost);

        redis.Send("CLIENT PAUSE 120000 WRITE");
        await outer.DisposeAsync().AsTask().WaitAsync(Long);
        redis.Send("CLIENT UNPAUSE");
        await Eventually(() => redis.Send("EXISTS k") == ":0");
        await Eventually(() => log.Named("ReleaseNotConfirmed").Any(entry => "k".Equals(entry.LockName)));
    }

    [Fact]
    public async Task ShutdownLeavesALockInUseToExpire()
    {
        using var held = locks.Acquire(new("k") { Lease = Seconds(600), Reentrant = false });
        var token = held.LostToken;
        var waiting = locks.AcquireAsync("k");
        await locks.Queued("k", 1);
        locks.Dispose();

        await Canceled(token);
        Assert.Equal(LockLossReason.ProviderDisposed, Assert.Throws<LockLostException>(held.ThrowIfLost).Reason);
        await Fails<ObjectDisposedException>(() => waiting);
        Assert.Throws<ObjectDisposedException>(() => locks.Acquire("k"));
        Assert.Equal(":1", redis.Send("EXISTS k"));
        await Eventually(() => log.Named("LockLeftToExpire").Any(entry => "k".Equals(entry.LockName)));
    }

    [Fact]
    public async Task ShutdownUnderLoadEndsEveryCall()
    {
        for (var round = 0; round < 20; round++)
        {
            var provider = Connect(redis.Url);
            var callers = Enumerable.Range(0, 8).Select(i => Task.Run(async () =>
            {
                while (true)
                    await (await provider.AcquireAsync($"{round}:{i / 2}")).DisposeAsync();
            })).ToList();
            await Task.Delay(round);
            provider.Dispose();
            foreach (var caller in callers)
                await Assert.ThrowsAsync<ObjectDisposedException>(() => caller.WaitAsync(Long));
        }
    }

    [Fact]
    public async Task PendingWaitsUseNoThreads()
    {
        using var held = locks.Acquire(Unrelated("k"));
        var before = Process.GetCurrentProcess().Threads.Count;
        var waits = Enumerable.Range(0, 200).Select(_ => locks.AcquireAsync("k")).ToList();
        await locks.Queued("k", 16); // the others wait in the client
        Assert.InRange(Process.GetCurrentProcess().Threads.Count, 1, before + 50);
    }

    [Fact]
    public async Task InspectAndListShowHoldersAndWaiters()
    {
        using var shop = new LockProvider(redis.Url, new() { Prefix = "shop:" });
        await using var order = await shop.AcquireAsync(new("订单:1") { Label = "checkout" }, Long);
        await using var permit = await shop.AcquireAsync(new("exports") { Limit = 3 }, Long);
        _ = shop.AcquireAsync(Unrelated("订单:1"), Long);
        await shop.Queued("订单:1", 1);

        var holder = Assert.Single((await locks.InspectAsync("shop:订单:1"))!.Holders);
        Assert.Equal((order.FencingToken, Environment.ProcessId), (holder.FencingToken, (int)holder.ProcessId));
        Assert.EndsWith(":checkout", holder.Owner);
        Assert.InRange(holder.Remaining!.Value, TimeSpan.Zero, Seconds(30));
        Assert.Equal([("exports", LockMode.Semaphore, 3), ("订单:1", LockMode.Exclusive, 1)],
            (await shop.ListAsync()).Select(info => (info.Name, info.Mode, info.Limit!.Value)));
        Assert.Single(await shop.ListAsync("ex*"));
        Assert.Null(await shop.InspectAsync("free"));
    }

    [Fact]
    public async Task ForceReleaseRevokesOrFrees()
    {
        using var admin = Connect(redis.Url);
        await using var held = await locks.AcquireAsync("k");
        Assert.False(await admin.ForceReleaseAsync("free"));
        Assert.False(await locks.ForceReleaseAsync("k", new() { FencingToken = held.FencingToken + 1 }));
        Assert.True(held.IsHeld);

        Assert.True(await admin.ForceReleaseAsync("k", new() { FencingToken = held.FencingToken }));
        Assert.True((await admin.InspectAsync("k"))!.Holders[0].IsRevoked);
        Assert.False(await admin.CanEnter("k"));
        Assert.True(await admin.ForceReleaseAsync("k", new() { Immediately = true }));
        Assert.True(await admin.CanEnter("k"));
    }

    [Fact]
    public async Task CredentialsAreFetchedAgainAfterAFailureAndBeforeTheyExpire()
    {
        redis.Send("ACL SETUSER app on >token ~* +@all");
        redis.Send("ACL SETUSER default off");
        var calls = 0;
        using var provider = new LockProvider(redis.Url, new()
        {
            Credentials = async cancellationToken =>
            {
                await Task.Yield();
                return Interlocked.Increment(ref calls) == 1
                    ? throw new HttpRequestException("the identity service is down")
                    : new("token") { UserName = "app", ExpiresOn = DateTimeOffset.UtcNow + Seconds(2) };
            },
        }, log);

        await Eventually(() => calls >= 3);
        Assert.True(await provider.CanEnter("k", Long));
        await Eventually(() => log.Named("CredentialsFailed").Any(entry => entry.Error is HttpRequestException));
    }

    [Fact]
    public async Task ACredentialsCallbackThatHangsDoesNotDelayShutdown()
    {
        var called = new TaskCompletionSource();
        var provider = new LockProvider(redis.Url, new()
        {
            Credentials = _ =>
            {
                called.TrySetResult();
                return new(new TaskCompletionSource<StoreCredentials>().Task);
            },
        }, log);
        await called.Task.WaitAsync(Long);
        await Task.Run(provider.Dispose).WaitAsync(Long);
        Assert.Empty(log.Named("CredentialsFailed")); // it would be logged at the callback's timeout
    }
}
