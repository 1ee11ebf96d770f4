using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Pawl.AspNetCore;
using Pawl.DistributedLock;
using Pawl.Scheduling;

/// <summary>A lock name from a web client cannot forge a log line or control a terminal.</summary>
public sealed class EscapingTests
{
    private const string Name = "订单🔒\r\n\e\u007f\u0085\u2028\u202e";
    private const string Escaped = @"订单🔒\x0d\x0a\x1b\x7f\xc2\x85\xe2\x80\xa8\xe2\x80\xae";

    private static void AssertEscaped(string? message)
    {
        Assert.Contains(Escaped, message);
        Assert.DoesNotContain(message!, char.IsControl);
    }

    private static void AssertFailsEscaped(Func<object> call) => AssertEscaped(Record.Exception(call)?.Message);

    private static async Task AssertLoggedAsync(RecordingLogger log, string eventName, string lockName = Name)
    {
        await Eventually(() => log.Named(eventName).Any(entry => lockName.Equals(entry.LockName)));
        Assert.All(log.Named(eventName), entry => AssertEscaped(entry.Text));
    }

    [Fact]
    public async Task ExceptionsEscapeTheMessageAndKeepTheProperty()
    {
        using var locks = Connect(NewMemoryUrl());
        await using var reader = await locks.AcquireAsync(new(Name) { Shared = true, Reentrant = false });
        var busy = await Fails<LockBusyException>(() => locks.AcquireAsync(new("a", Name), TimeSpan.Zero));
        AssertEscaped(busy.Message);
        Assert.Equal(($"a, {Name}", Name), (busy.LockName, reader.Name));
        AssertFailsEscaped(() => reader.GetFencingToken(Name + "2"));
        AssertFailsEscaped(() => new Fence(reader));
        AssertFailsEscaped(() => new PawlDistributedSynchronizationProvider(locks).CreateLock(Name).Acquire(TimeSpan.Zero));
    }

    [Fact]
    public async Task ALossIsEscapedOnceAndInTheSameWayAsInLibpawl()
    {
        var log = new RecordingLogger { Level = LogLevel.Debug };
        using var locks = Connect(NewMemoryUrl(), log);
        await using var handle = await locks.AcquireAsync(new(Name) { Lease = Seconds(1), Renew = false });
        await Eventually(() => log.Entries.Any(entry => entry.Text.Contains($"\"{Escaped}\"")));
        await AssertLoggedAsync(log, "LockLost");
        AssertEscaped(Assert.Throws<LockLostException>(handle.ThrowIfLost).Message);
        AssertEscaped((await Assert.ThrowsAsync<LockLostException>(() => FenceTests.RejectAsync(new(handle)))).Message);
    }

    [Fact]
    public async Task RequestsAndScopesEscapeNames()
    {
        await using var app = await WebApp.StartAsync();
        Exception? notHeld = null;
        app.Work.Run = (http, _) =>
        {
            notHeld = Record.Exception(() => http.GetLock(Name));
            return app.LoseAsync(http);
        };
        await app.PostAsync($"/minimal/order/{Uri.EscapeDataString(Name)}");
        AssertEscaped(notHeld?.Message);
        await AssertLoggedAsync(app.Log, "RequestFailed", $"order:{Name}");

        using var scope = app.Host.Services.CreateScope();
        var unbound = scope.ServiceProvider.GetRequiredService<IScopedLocks>();
        AssertEscaped((await Assert.ThrowsAsync<InvalidOperationException>(() => unbound.HoldAsync(Name))).Message);
        AssertFailsEscaped(() => scope.Locks.GetLock(Name));
    }

    [Fact]
    public async Task LeadersAndJobsEscapeNames()
    {
        await using var app = new WebApp(services =>
        {
            services.AddPawl(NewMemoryUrl()).AddLeaderService<Idle>(Name).AddScheduledJob<Idle>(Name + "2", "0 0 29 2 *");
            AssertFailsEscaped(() => services.AddLeaderService<Idle>(Name));
            AssertFailsEscaped(() => services.AddScheduledJob<Idle>(Name + "3", "never"));
        });
        app.Log.Level = LogLevel.Information;
        await app.Host.StartAsync();
        await AssertLoggedAsync(app.Log, "LeaderWaiting");
        await AssertLoggedAsync(app.Log, "JobScheduled", Name + "2");
        await app.Host.StopAsync();
    }

    private sealed class Idle : BackgroundService, IScheduledJob
    {
        public Task RunAsync(ScheduledRun run, CancellationToken ct) => Task.CompletedTask;

        protected override Task ExecuteAsync(CancellationToken ct) => Task.CompletedTask;
    }
}
