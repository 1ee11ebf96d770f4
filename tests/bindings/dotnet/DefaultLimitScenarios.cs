using System.Diagnostics.Metrics;
using Microsoft.AspNetCore.Builder;
using Microsoft.Extensions.DependencyInjection;

/// <summary>The default maximum hold times, in real time. All cases share one wait of over 3 minutes.</summary>
public sealed class DefaultLimitScenarios
{
    [Fact(Explicit = true)]
    public async Task OnlyRequestsAndDroppedHandlesEndAfterThreeMinutes()
    {
        var (finish, started) = (new TaskCompletionSource(), new TaskCompletionSource());
        var background = Task.CompletedTask;
        await using var app = await WebApp.StartAsync(configure: host =>
        {
            var locks = host.Services.GetRequiredService<ILockProvider>();
            host.MapPost("hang", () => finish.Task).WithLock("endpoint");
            host.MapPost("hang-inside", () => locks.RunAsync("inside", _ => finish.Task));
            host.MapPost("forget", async () => { await locks.AcquireAsync("forgotten"); });
            host.MapPost("forget-returned", async () => { await AcquireThroughHelperAsync(locks, "returned"); });
            host.MapPost("start", () =>
            {
                background = Task.Run(() => HoldAsync(locks, "outliving", started));
                return started.Task;
            });
        });
        app.Client.Timeout = Timeout.InfiniteTimeSpan;
        Task[] hung = [app.PostAsync("/hang"), app.PostAsync("/hang-inside")];
        foreach (var path in new[] { "/forget", "/forget-returned", "/start" })
            Assert.Equal(200, (await app.PostAsync(path)).Status);
        Task[] jobs = [HoldAsync(app.Locks, "job", new()), app.Locks.TryRunAsync("run", finish.Task.WaitAsync), background];
        var dropped = await Task.Run(async () => (await app.Locks.AcquireAsync("dropped")).LostToken);

        await Task.Delay(Seconds(120));
        Assert.Equal(8, (await app.Locks.ListAsync()).Count);
        await Task.Delay(Seconds(60));
        // A second collection comes a minute after the first.
        await Task.WhenAny(Task.Delay(Long, dropped));
        await Eventually(async () => (await app.Locks.ListAsync()).Count <= 6);
        await Eventually(async () => (await app.Locks.ListAsync()).Count == 3);
        Assert.True(dropped.IsCancellationRequested);
        Assert.Equal(["job", "outliving", "run"], (await app.Locks.ListAsync()).Select(info => info.Name).Order(StringComparer.Ordinal));
        Assert.Contains("await using", Assert.Single(app.Log.Named("MaxHoldReached"), entry => "forgotten".Equals(entry.LockName)).Text);
        Assert.All(app.Log.Named("MaxHoldReached"), entry => Assert.Contains("of 180 s", entry.Text));
        Assert.Contains("MaxHold", Assert.Single(app.Log.Named("LongHold"), entry => entry.Text.Contains("\"job\"")).Text);

        Assert.Equal(0, ReadLongHolds());
        await Eventually(async () => !await app.Locks.CanEnter("job") && (await app.Locks.InspectAsync("job"))!.Holders[0].IsLongHold);
        await Eventually(() => ReadLongHolds() == 1);
        finish.SetResult();
        await Task.WhenAll([.. jobs, .. hung]);

        async Task HoldAsync(ILockProvider locks, string name, TaskCompletionSource held)
        {
            await using var handle = await locks.AcquireAsync(name);
            held.SetResult();
            await finish.Task;
            handle.ThrowIfLost();
        }
    }

    private static async Task<ILockHandle> AcquireThroughHelperAsync(ILockProvider locks, string name) => await locks.AcquireAsync(name);

    private static long ReadLongHolds()
    {
        var total = 0L;
        using var listener = new MeterListener
        {
            InstrumentPublished = (instrument, listener) =>
            {
                if (instrument.Name == "pawl.lock.long_holds")
                    listener.EnableMeasurementEvents(instrument);
            },
        };
        listener.SetMeasurementEventCallback<long>((_, value, _, _) => total += value);
        listener.Start();
        listener.RecordObservableInstruments();
        return total;
    }
}
