using System.Text.Json;

/// <summary>Plants the problems of docs/troubleshooting.md, and finds them without the command.</summary>
public sealed class TroubleshootingTests : IDisposable
{
    private readonly RedisServer redis = new();
    private readonly LockProvider locks;

    public TroubleshootingTests() => locks = Connect(redis.Url);

    public void Dispose()
    {
        locks.Dispose();
        redis.Dispose();
    }

    [Fact]
    public async Task ReportNamesUnsafeSettingsAndTheirFixes()
    {
        redis.Send("CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru");
        redis.Send("REPLICAOF 127.0.0.1 1");
        await Assert.ThrowsAsync<LockStoreException>(async () =>
        {
            using var other = Connect(redis.Url);
            await other.DiagnoseAsync();
        });
        redis.Send("REPLICAOF NO ONE");
        using var unprotected = Connect(redis.Url + "?recovery_period=0");
        var report = await unprotected.DiagnoseAsync(new() { Production = true });
        Assert.Equal(FindingSeverity.Failure, report.Worst);
        Assert.StartsWith("Failure: ", report.ToString());
        foreach (var text in new[] { "AOF is disabled", "a failover can grant a lock twice", "a held lock may be evicted" })
            Assert.Contains(report.Findings, f => f.Severity == FindingSeverity.Failure && f.Message.Contains(text) && f.Fix != "");
        Assert.Contains(report.Findings, f => f is { Id: "auth", Severity: FindingSeverity.Warning });
        Assert.DoesNotContain((await unprotected.DiagnoseAsync()).Findings, f => f.Id == "auth");
    }

    [Fact]
    public async Task AForceReleaseThatFreesNothingThrows()
    {
        await using var handle = await locks.AcquireAsync(new LockRequest("k") { Lease = Long * 10 }, Long);
        // The server has no marker of a client with this setting, so it starts a recovery period.
        using var admin = Connect(redis.Url + "?recovery_period=1h");
        var error = await Assert.ThrowsAsync<LockStoreException>(() => admin.ForceReleaseAsync("k", new() { Immediately = true }));
        Assert.Matches(@"was not freed.*Try again in \d+ s", error.Message);
        Assert.NotNull(await admin.InspectAsync("k"));
    }

    [Fact]
    public async Task ForeignKeysAreNamed()
    {
        redis.Send("SETNX order:1 web-1");
        Assert.Equal(LockHolderState.NoExpiry, (await Holder("order:1")).State);
        var busy = await Fails<LockBusyException>(() => locks.AcquireAsync("order:1", Short));
        Assert.Contains("not a pawl lock", busy.Message);
        redis.Send("EXPIRE order:1 60");
        Assert.True(await Holder("order:1") is { State: LockHolderState.Foreign, Owner: "web-1" });
        redis.Send("LPUSH 42 x");
        var usage = await Assert.ThrowsAsync<LockUsageException>(() => locks.InspectAsync("42"));
        Assert.Contains("the key exists but is not a lock", usage.Message);
    }

    [Fact]
    public async Task CrashedHolderIsLate()
    {
        using (var crashed = Connect(redis.Url))
            await crashed.AcquireAsync(new("k") { Lease = Seconds(6) });
        await Eventually(async () => (await Holder("k")).State == LockHolderState.Late);
    }

    [Fact]
    public async Task HoldsAndWaitersOfAHealthyHolderAreShown()
    {
        await using var outer = await locks.AcquireAsync(new("k") { MaxHold = Timeout.InfiniteTimeSpan });
        await using var inner = await locks.AcquireAsync("k");
        using var stop = new CancellationTokenSource();
        var waiter = locks.AcquireAsync(new("k") { Reentrant = false, Label = "nested" }, Long, stop.Token).AsTask();
        await locks.Queued("k", 1);
        var info = (await locks.InspectAsync("k"))!;
        Assert.True(info.Holders[0] is { State: LockHolderState.Healthy, HoldCount: >= 1, HasMaxHold: false });
        Assert.Equal(info.Holders[0].ProcessId, Assert.Single(info.Waiters).ProcessId);
        Assert.EndsWith("nested", info.Waiters[0].Owner);
        Assert.Contains("WaitingFor", JsonSerializer.Serialize(info));
        await stop.CancelAsync();
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => waiter);
    }

    private async Task<LockHolder> Holder(string name) => (await locks.InspectAsync(name))!.Holders[0];
}
