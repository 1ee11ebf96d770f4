using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Time.Testing;
using Pawl.Scheduling;

/// <summary>One occurrence on one instance, with a fault at a chosen step. tests/faults/accounts.py has real faults.</summary>
public sealed class ScheduledJobTests : IAsyncDisposable
{
    private const string StartRecord = "k:2030-01-04T17:55:00Z";
    private static readonly DateTimeOffset FridayEvening = new(2030, 1, 4, 17, 55, 0, default);
    private static readonly DateTimeOffset MondayMorning = new(2030, 1, 7, 9, 0, 0, default);

    private readonly Clock clock = new(FridayEvening - Seconds(1));
    private readonly ConcurrentQueue<LockRequest> granted = new();
    private readonly ConcurrentDictionary<string, long> lastMeasurements = new();
    private readonly MeterListener listener = new();
    private readonly WebApp app;
    private Func<CancellationToken, Task> work = _ => Task.CompletedTask;
    private Action<LockRequest>? beforeRecordGrant;
    private Func<Task>? afterRecordGrant;
    private string suffix = "";
    private int runs;

    public ScheduledJobTests()
    {
        app = new(services => services.AddPawl(NewMemoryUrl())
            .AddLogging(logging => logging.AddFilter("Pawl.Scheduling", LogLevel.Debug))
            .AddSingleton<ILockProvider>(root => new Decorator(root.GetRequiredService<LockProvider>()) { Rewrite = Rename, AfterGrant = OnGrantAsync })
            .AddSingleton<TimeProvider>(clock).AddSingleton(this)
            .AddScheduledJob<Job>("k", "*/5 9-17 * * MON-FRI"));
        app.Log.Level = LogLevel.Debug;
        var meters = app.Host.Services.GetRequiredService<IMeterFactory>();
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument.Meter.Scope == meters)
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>((instrument, value, _, _) => lastMeasurements[instrument.Name] = value);
        listener.Start();
    }

    public ValueTask DisposeAsync()
    {
        listener.Dispose();
        return app.DisposeAsync();
    }

    [Theory, InlineData("k"), InlineData(StartRecord)]
    public async Task AGrantThatNobodyUsesOnlyDelaysTheRun(string name)
    {
        await using (await app.Locks.AcquireAsync(new(name) { Reentrant = false }))
        {
            await BecomeDueAsync();
            await Eventually(() => app.Log.Named("JobDelayed").Any() || Outcome is not null);
            Assert.Equal(0, runs);
        }
        await ExpectAsync("JobFinished", runs: 1);
    }

    [Fact]
    public async Task ALockThatIsBusyUntilTheDeadlineIsReportedAsAMiss()
    {
        await using var abandoned = await app.Locks.AcquireAsync(StartRecord);
        await BecomeDueAsync();
        clock.Advance(TimeSpan.FromMinutes(30));
        await ExpectAsync("JobMissed", runs: 0);
        Assert.Equal((FridayEvening, 0), ReadMetrics());
    }

    [Theory, InlineData(""), InlineData(":renamed by a decorator")]
    public async Task AnotherInstancesRecordEndsTheAttemptsWithoutTheJobsLock(string suffix)
    {
        this.suffix = suffix;
        await app.Locks.CanEnter(new(StartRecord + suffix) { MinHold = 10 * Long });
        await BecomeDueAsync();
        await ExpectAsync("JobStartedElsewhere", runs: 0);
        Assert.Empty(granted);
        Assert.Equal((MondayMorning, 0), ReadMetrics());
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task TheWorkStartsOnlyWithARecordThatSurvivesACrash(bool losesFirstRecord)
    {
        if (losesFirstRecord)
            afterRecordGrant = () => app.Locks.ForceReleaseAsync(StartRecord, new() { Immediately = true });
        work = async _ => Assert.Equal(LockHolderState.MinHold, (await app.Locks.InspectAsync(StartRecord))?.Holders[0].State);
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
    }

    [Fact]
    public async Task AnotherHoldOfTheRecordsOwnerDelaysTheRun()
    {
        ILockHandle? leftOver = null; // as from an acquire whose reply was lost
        afterRecordGrant = async () => leftOver = await app.Locks.AcquireAsync(granted.Last() with { MinHold = null });
        await BecomeDueAsync();
        await Eventually(() => app.Log.Named("JobDelayed").Any() || Outcome is not null);
        Assert.Equal(0, runs);
        await leftOver!.DisposeAsync();
        await ExpectAsync("JobFinished", runs: 1);
    }

    [Fact]
    public async Task ARecordFromAnAcquireThatThrewIsStillTheInstancesOwn()
    {
        beforeRecordGrant = request =>
        {
            app.Locks.Acquire(request).Dispose();
            throw new LockStoreException("the reply was lost") { IsTransient = true };
        };
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
    }

    [Fact]
    public async Task AGrantAfterAnotherRecordCouldHaveExpiredStartsNothing()
    {
        afterRecordGrant = () => Task.Run(() => clock.Advance(TimeSpan.FromMinutes(30)));
        await BecomeDueAsync();
        await ExpectAsync("JobMissed", runs: 0);
        Assert.Equal((FridayEvening, 1), ReadMetrics());
    }

    [Fact]
    public async Task ARecordedRunSurvivesAShutdownAndALossBeforeItsStart()
    {
        afterRecordGrant = () =>
        {
            app.Host.Lifetime.StopApplication();
            return app.Locks.ForceReleaseAsync("k", new() { Immediately = true });
        };
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
    }

    [Fact]
    public async Task AShutdownCancelsARunOnlyAtTheHostsDeadline()
    {
        work = async ct => await Task.Delay(Timeout.Infinite, ct).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await BecomeDueAsync();
        await Eventually(() => runs == 1);
        using var deadline = new CancellationTokenSource();
        var shutdown = app.Host.StopAsync(deadline.Token);
        await Task.WhenAny(shutdown, Task.Delay(Seconds(6)));
        Assert.Null(Outcome);
        Assert.Single(app.Log.Named("JobDelaysShutdown"));
        await deadline.CancelAsync();
        await ExpectAsync("JobFailed", runs: 1);
        Assert.Contains("ShutdownTimeout", Assert.Single(app.Log.Named("JobAborted")).Text);
        Assert.True(await app.Locks.CanEnter("k"));
    }

    [Fact]
    public async Task AShutdownBetweenRunsDoesNotWarn()
    {
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
        await app.Host.StopAsync();
        Assert.Empty(app.Log.Named("JobDelaysShutdown"));
    }

    [Fact]
    public async Task AClockThatGoesBackWarnsOnceIfItSkipsRuns()
    {
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
        await SetClockAsync(FridayEvening - Seconds(5));
        Assert.Empty(app.Log.Named("JobClockWentBack"));

        var thursday = FridayEvening.AddDays(-1);
        await SetClockAsync(thursday - Seconds(5));
        Assert.Contains("before 2030-01-07 09:00", Assert.Single(app.Log.Named("JobClockWentBack")).Text);
        await SetClockAsync(thursday);
        Assert.Single(app.Log.Named("JobClockWentBack"));
        Assert.Equal((thursday, 0), ReadMetrics());
        Assert.Equal(1, runs);
    }

    [Fact]
    public async Task ARunThatIgnoresALossIsNotReportedAsFinished()
    {
        work = _ => app.Locks.ForceReleaseAsync("k");
        await BecomeDueAsync();
        await ExpectAsync("JobFailed", runs: 1);
    }

    [Fact]
    public async Task AHungRunBeforeAWeekendEndsAtMondaysSecondOccurrence()
    {
        await BecomeDueAsync();
        await ExpectAsync("JobFinished", runs: 1);
        Assert.Equal(new DateTimeOffset(2030, 1, 7, 9, 5, 0, default), FridayEvening + granted.First(request => request.Names is ["k"]).MaxHold);
    }

    [Fact]
    public async Task AnInstanceThatStopsBeforeTheStartLeavesTheRunToTheOthers()
    {
        await using var previousRun = await app.Locks.AcquireAsync(new("k") { Reentrant = false });
        await BecomeDueAsync();
        await app.Host.StopAsync();
        await ExpectAsync("JobMissed", runs: 0);
        Assert.True(await app.Locks.CanEnter(StartRecord));
    }

    [Fact]
    public void OnlyAWeekdayThatQuartzReadsDifferentlyIsRefused()
    {
        foreach (var weekdays in new[] { "2", "2-6", "MON,4", "6L", "6#3", "1/2" })
            Assert.Contains("Quartz", Assert.Throws<ArgumentException>(() => Add($"0 0 9 ? * {weekdays}")).Message);
        foreach (var cron in new[] { "0 0 9 ? * MON-FRI", "0 0 9 ? * FRI#3", "0 0 9 ? * *", "0 0 9 1 * ?", "0 9 * * 1-5", "0 0 9 * * 1" })
            Add(cron);

        static void Add(string cron) => new ServiceCollection().AddScheduledJob<Job>("k", cron);
    }

    private (DateTimeOffset Due, long Failures) ReadMetrics()
    {
        listener.RecordObservableInstruments();
        return (DateTimeOffset.FromUnixTimeSeconds(lastMeasurements["pawl.job.due.timestamp"]), lastMeasurements["pawl.job.failures"]);
    }

    /// <summary>Stops the clock at a time, and waits until the scheduler has read it and gone to sleep again.</summary>
    private Task SetClockAsync(DateTimeOffset time)
    {
        clock.StoppedAt = time;
        var target = clock.Timers + 2;
        return Eventually(() =>
        {
            clock.Advance(Seconds(1));
            return clock.Timers >= target;
        });
    }

    private string? Outcome => app.Log.Entries.Select(entry => entry.Event)
        .SingleOrDefault(name => name is "JobFinished" or "JobFailed" or "JobMissed" or "JobStartedElsewhere");

    private async Task ExpectAsync(string outcome, int runs)
    {
        await Eventually(() => Outcome is not null);
        Assert.Equal((outcome, runs), (Outcome, this.runs));
    }

    /// <summary>A single step of the clock could fall between the scheduler's reading of the time and its sleep.</summary>
    private async Task BecomeDueAsync()
    {
        await app.Host.StartAsync();
        await Eventually(async () =>
        {
            clock.Advance(Seconds(0.1));
            return !granted.IsEmpty || Outcome is not null || await app.Locks.InspectAsync(StartRecord + suffix) is { WaiterCount: 1 };
        });
    }

    private LockRequest Rename(LockRequest request)
    {
        if (request is { Names: [StartRecord], MinHold: not null })
            Interlocked.Exchange(ref beforeRecordGrant, null)?.Invoke(request);
        return suffix == "" ? request : request with { Names = [request + suffix] };
    }

    private Task OnGrantAsync(LockRequest request)
    {
        // Leave out the checkpoint, and the look at earlier runs that follows the start of the host.
        if (request.Names[0] is "k" or StartRecord)
            granted.Enqueue(request);
        return request is { Names: [StartRecord], MinHold: not null } && Interlocked.Exchange(ref afterRecordGrant, null) is { } fault ? fault() : Task.CompletedTask;
    }

    private sealed class Clock(DateTimeOffset start) : FakeTimeProvider(start)
    {
        public DateTimeOffset? StoppedAt { get; set; }
        public int Timers { get; private set; }

        public override DateTimeOffset GetUtcNow() => StoppedAt ?? base.GetUtcNow();

        public override ITimer CreateTimer(TimerCallback callback, object? state, TimeSpan dueTime, TimeSpan period)
        {
            Timers++;
            return base.CreateTimer(callback, state, dueTime, period);
        }
    }

    private sealed class Job(ScheduledJobTests test, IScopedLocks locks) : IScheduledJob
    {
        public async Task RunAsync(ScheduledRun run, CancellationToken ct)
        {
            await locks.HoldAsync("stock"); // a job's scope needs no declaration
            Interlocked.Increment(ref test.runs);
            await test.work(ct);
        }
    }
}
