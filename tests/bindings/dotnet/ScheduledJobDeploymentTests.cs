using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Pawl.Scheduling;

/// <summary>Applications that share a store, or follow each other. test_scheduled_job_restarts.py has stores that lose data.</summary>
public sealed class ScheduledJobDeploymentTests : IAsyncDisposable
{
    private const string Daily = "0 2 * * *", StartRecord = "k:2030-01-04T02:00:00Z";
    private static readonly DateTimeOffset Due = new(2030, 1, 4, 2, 0, 0, default);

    private readonly string url = NewMemoryUrl();
    private readonly Clock clock = new() { Now = Due - Seconds(1) };
    private readonly RecordingLogger log = new() { Level = LogLevel.Debug };
    private readonly ConcurrentQueue<DateTimeOffset> runs = new();
    private readonly List<IHost> hosts = [];
    private readonly ConcurrentDictionary<object, bool> meterFactories = new();
    private readonly MeterListener listener = new();
    private readonly LockProvider store;
    private long failures;

    public ScheduledJobDeploymentTests()
    {
        store = Connect(url);
        listener.InstrumentPublished = (instrument, _) =>
        {
            if (instrument is { Name: "pawl.job.failures", Meter.Scope: { } scope } && meterFactories.ContainsKey(scope))
                listener.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>((_, value, _, _) => Interlocked.Add(ref failures, value));
        listener.Start();
    }

    public async ValueTask DisposeAsync()
    {
        foreach (var host in hosts)
        {
            await host.StopAsync();
            host.Dispose();
        }
        listener.Dispose();
        store.Dispose();
    }

    [Theory, InlineData(Daily), InlineData("0 * * * *")]
    public async Task ADifferentJobWithTheSameNameFails(string otherCron)
    {
        await StartAsync<Job>();
        await StartAsync<Billing.Job>(otherCron);
        clock.Now = Due;
        await Eventually(() => log.Named("JobNameConflict").Any() && log.Named("JobFinished").Any());
        Assert.Contains("Tests/ScheduledJobDeploymentTests+Job", log.Named("JobNameConflict").Single().Text);
        Assert.Contains("Tests/ScheduledJobDeploymentTests+Billing+Job", log.Named("JobNameConflict").Single().Text);
        AssertOutcome([Due], failures: 1, "JobNameConflict");
    }

    [Fact]
    public async Task ARunThatIsDueDuringTheStartWaitsForIt()
    {
        var migration = new TaskCompletionSource();
        var start = await StartUntilDueAsync(migration.Task);
        migration.SetResult();
        await start;
        await Eventually(() => log.Named("JobFinished").Any());
        AssertOutcome([Due], failures: 0);
    }

    [Fact]
    public async Task AnInstanceThatNeverStartsLeavesTheRunToOthers()
    {
        var migration = new TaskCompletionSource();
        var start = await StartUntilDueAsync(migration.Task);
        migration.SetException(new IOException());
        await Assert.ThrowsAsync<IOException>(() => start);
        await hosts[0].StopAsync();
        Assert.True(hosts[0].Services.GetServices<IHostedService>().OfType<BackgroundService>().Single()
            .ExecuteTask!.IsCompletedSuccessfully);
        Assert.Empty(await store.ListAsync("*"));
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task ARunThatTheStartOutlastsIsReportedUnlessAnotherInstanceTookIt(bool isTaken)
    {
        var migration = new TaskCompletionSource();
        var start = await StartUntilDueAsync(migration.Task);
        if (isTaken)
            await RecordStartOfAnOlderVersionAsync();
        clock.Now = Due + TimeSpan.FromMinutes(45);
        migration.SetResult();
        await start;
        await CheckpointAsync(Due.AddDays(1));
        AssertOutcome([], failures: 0, isTaken ? [] : ["JobMayHaveMissed"]);
    }

    /// <summary>Lets a run fall due during a migration, and returns the unfinished start of the host.</summary>
    private async Task<Task> StartUntilDueAsync(Task migration)
    {
        var start = StartAsync(services => services.AddScheduledJob<Job>("k", Daily)
            .AddSingleton<IHostedService>(new Migration(migration)));
        await Eventually(() => log.Named("JobScheduled").Any());
        clock.Now = Due;
        await Eventually(() => log.Named("JobDelayed").Any() || !runs.IsEmpty);
        Assert.Empty(runs);
        return start;
    }

    [Fact]
    public async Task AClassOfTheSameNameInAnotherAssemblyIsADifferentJob()
    {
        var assembly = System.Reflection.Emit.AssemblyBuilder.DefineDynamicAssembly(new("Billing"), System.Reflection.Emit.AssemblyBuilderAccess.Run);
        var type = assembly.DefineDynamicModule("Billing").DefineType(nameof(Cleanup), System.Reflection.TypeAttributes.Public, typeof(Cleanup)).CreateType();
        Assert.Equal(typeof(Cleanup).FullName, type.FullName);
        var add = typeof(ScheduledJobExtensions).GetMethod(nameof(ScheduledJobExtensions.AddScheduledJob))!.MakeGenericMethod(type);
        await StartAsync<Cleanup>();
        await StartAsync(services => add.Invoke(null, [services, "k", Daily, null]));
        clock.Now = Due;
        await Eventually(() => log.Named("JobNameConflict").Any());
        AssertOutcome([], failures: 1, "JobNameConflict");
    }

    [Theory, InlineData(Daily), InlineData("0 * * * *")]
    public async Task OneClassInTwoApplicationsIsOneJob(string otherCron)
    {
        await StartAsync<名称很长的任务<名称很长的任务<名称很长的任务<Job>>>>();
        await StartAsync<名称很长的任务<名称很长的任务<名称很长的任务<Job>>>>(otherCron);
        clock.Now = Due;
        await Eventually(() => log.Named("JobStartedElsewhere").Any() && log.Named("JobFinished").Any());
        AssertOutcome([Due], failures: 0);
    }

    [Fact]
    public async Task ARecordWithoutAJobsLabelIsNoConflict()
    {
        await StartAsync<Job>();
        await RecordStartOfAnOlderVersionAsync();
        clock.Now = Due;
        await Eventually(() => log.Named("JobStartedElsewhere").Any());
        AssertOutcome([], failures: 0);
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task ARunThatIsDueDuringARestartStartsLateOnce(bool hasDecorator)
    {
        void Add(IServiceCollection services)
        {
            services.AddScheduledJob<Job>("k", Daily);
            if (hasDecorator)
                services.AddSingleton<ILockProvider>(_ => new Decorator(store) { Rewrite = request => request with { Names = ["tenant:" + request] } });
        }

        clock.Now = Due.AddHours(-20);
        await StopAsync(await StartAsync(Add), next: Due);
        clock.Now = Due + Seconds(2);
        await Task.WhenAll(StartAsync(Add), StartAsync(Add));
        await CheckpointAsync(Due.AddDays(1));
        await StartAsync(Add);
        await Task.Delay(Seconds(1.5)); // a missed run would be reported after 1 s
        AssertOutcome([Due], failures: 0);
    }

    [Fact]
    public async Task ARunThatAShutdownPreventedStartsLate()
    {
        var old = await StartAsync<Job>();
        await CheckpointAsync(Due);
        await using (await store.AcquireAsync(new("k") { Reentrant = false }))
        {
            clock.Now = Due;
            await Eventually(async () => await store.InspectAsync("k") is { WaiterCount: 1 });
            await old.StopAsync();
        }
        await StopAsync(await StartAsync<Job>(), next: Due.AddDays(1));
        Assert.Equal([Due], runs);
    }

    [Fact]
    public async Task ALateRunWaitsForTheOtherHostedServices()
    {
        await StopAsync(await StartAsync<Job>(), next: Due);
        clock.Now = Due + Seconds(2);
        await StartAsync(services => services.AddScheduledJob<Job>("k", Daily).AddHostedService(_ => new SlowStart(() => Assert.Empty(runs))));
        await Eventually(() => !runs.IsEmpty);
    }

    [Fact]
    public async Task OnlyTheLastRunOfALongerRestartStartsLate()
    {
        const string Cron = "*/10 * * * * *";
        clock.Now = Due - Seconds(1);
        await RecordStartOfAnOlderVersionAsync("k:2030-01-04T01:59:50Z");
        await StopAsync(await StartAsync<Job>(Cron), next: Due);
        clock.Now = Due + Seconds(25);
        await StopAsync(await StartAsync<Job>(Cron), next: Due + Seconds(30));
        AssertOutcome([Due + Seconds(20)], failures: 2, "JobMissed", "JobMissed");
    }

    [Theory, InlineData(35, 1, "JobMissed"), InlineData(300, 0, "JobMayHaveMissed")]
    public async Task ARunPastItsDeadlineIsReportedOnce(int minutes, int failures, string warning)
    {
        await StopAsync(await StartAsync<Job>(), next: Due);
        clock.Now = Due.AddMinutes(minutes);
        for (var i = 0; i < 2; i++)
            await StopAsync(await StartAsync<Job>(), next: Due.AddDays(1));
        AssertOutcome([], failures, warning);
    }

    [Theory, InlineData(1), InlineData(300)]
    public async Task ARestartAfterTheRunRepeatsAndReportsNothing(int minutes)
    {
        var old = await StartAsync<Job>();
        clock.Now = Due;
        await StopAsync(old, next: Due.AddDays(1));
        await store.ForceReleaseAsync(StartRecord); // as if it had expired
        clock.Now = Due.AddMinutes(minutes);
        await StartAsync<Billing.Job>(); // the class has been renamed
        await Task.Delay(Seconds(1.5));
        AssertOutcome([Due], failures: 0);
    }

    [Theory, InlineData(false), InlineData(true)]
    public async Task ARunOfAnOlderVersionIsNeitherRepeatedNorReported(bool hasCheckpoint)
    {
        if (hasCheckpoint)
            await StopAsync(await StartAsync<Job>(), next: Due);
        await RecordStartOfAnOlderVersionAsync();
        clock.Now = Due + Seconds(2);
        await StopAsync(await StartAsync<Job>(), next: Due.AddDays(1));
        AssertOutcome([], failures: 0);
    }

    [Fact]
    public async Task ARunThatAnOlderVersionHasOnlyReservedIsNotReported()
    {
        clock.Now = Due + Seconds(2);
        await using (await store.AcquireAsync(new(StartRecord) { MinHold = 10 * Long, Reentrant = false }))
        {
            await StartAsync<Job>();
            await Task.Delay(Seconds(1.5));
        }
        await CheckpointAsync(Due.AddDays(1));
        AssertOutcome([], failures: 0);
    }

    [Theory, InlineData(1, "JobMayHaveMissed"), InlineData(31)]
    public async Task AFirstDeploymentRunsNothingAndCountsNoFailure(int minutes, params string[] warnings)
    {
        clock.Now = Due.AddMinutes(minutes);
        await StopAsync(await StartAsync<Job>(), next: Due.AddDays(1));
        AssertOutcome([], failures: 0, warnings);
    }

    [Fact]
    public async Task ANewScheduleDoesNotCatchUpOnATimeBeforeItsDeployment()
    {
        await StopAsync(await StartAsync<Job>(), next: Due);
        clock.Now = Due.AddMinutes(11);
        await StopAsync(await StartAsync<Job>("10 2 * * *"), next: Due.AddDays(1).AddMinutes(10));
        AssertOutcome([], failures: 0, "JobMayHaveMissed");
    }

    [Fact]
    public async Task ADayOfTheMonthWithAWeekdayIsRefused()
    {
        static void Add(string cron) => new ServiceCollection().AddScheduledJob<Job>("k", cron);

        foreach (var cron in new[] { "0 2 1-7 * FRI", "0 0 2 13 * 5", "0 2 */2 * MON", "0 2 L * FRI", "0  2\t13 1 FRI#2" })
            Assert.Contains("ambiguous", Assert.Throws<ArgumentException>(() => Add(cron)).Message);
        foreach (var cron in new[] { "0 2 13 * *", "0 2 * 1 FRI", "0 0 2 13 * ?", "0 2 ? * FRI#1", "0 2 */1 * FRI", "1 2 3 * 5 FRI", "@weekly" })
            Add(cron);
        var message = Assert.Throws<ArgumentException>(() => Add("0 2 13 * FRI")).Message;
        Assert.Contains("'0 2 13 * *' and '0 2 * * FRI'", message);
        Assert.Contains("'0 2 * * FRI#1'", message);

        // Both of the suggested schedules match this day, and the job runs once.
        await StartAsync(services => services.AddScheduledJob<Job>("k", "0 2 4 * *").AddScheduledJob<Job>("k", "0 2 * * FRI"));
        clock.Now = Due;
        await Eventually(() => log.Named("JobStartedElsewhere").Any() && log.Named("JobFinished").Any());
        AssertOutcome([Due], failures: 0);
    }

    private void AssertOutcome(DateTimeOffset[] runs, long failures, params string[] warnings)
    {
        Assert.Equal(runs, this.runs);
        Assert.Equal(warnings, log.Entries.Where(entry => entry.Level >= LogLevel.Warning && entry.Event is not ("JobDelayed" or "JobDelaysShutdown"))
            .Select(entry => entry.Event));
        Assert.Equal(failures, Interlocked.Read(ref this.failures));
    }

    private Task RecordStartOfAnOlderVersionAsync(string name = StartRecord) => store.CanEnter(new(name) { MinHold = 10 * Long });

    private Task<IHost> StartAsync<TJob>(string cron = Daily) where TJob : class, IScheduledJob =>
        StartAsync(services => services.AddScheduledJob<TJob>("k", cron));

    private async Task<IHost> StartAsync(Action<IServiceCollection> addJob)
    {
        var builder = Host.CreateEmptyApplicationBuilder(new() { ApplicationName = $"application {hosts.Count}" });
        builder.Logging.AddProvider(log).SetMinimumLevel(LogLevel.None).AddFilter("Pawl.Scheduling", LogLevel.Debug);
        addJob(builder.Services.AddPawl(url).AddSingleton<TimeProvider>(clock).AddSingleton(runs));
        var host = builder.Build();
        hosts.Add(host);
        meterFactories[host.Services.GetRequiredService<IMeterFactory>()] = true;
        await host.StartAsync();
        return host;
    }

    private Task CheckpointAsync(DateTimeOffset next) => Eventually(async () => (await store.ListAsync("*k:next-*")).Any(
        checkpoint => checkpoint.Holders[0] is { State: LockHolderState.MinHold } holder && holder.Owner.Contains($"{next.UtcDateTime:s}")));

    private async Task StopAsync(IHost host, DateTimeOffset next)
    {
        await CheckpointAsync(next);
        await host.StopAsync();
    }

    private sealed class Clock : TimeProvider
    {
        private long ticks;

        public DateTimeOffset Now { set => Volatile.Write(ref ticks, value.UtcTicks); }

        public override DateTimeOffset GetUtcNow() => new(Volatile.Read(ref ticks), default);

        // The clock jumps, so the scheduler should look at it often.
        public override ITimer CreateTimer(TimerCallback callback, object? state, TimeSpan dueTime, TimeSpan period) =>
            base.CreateTimer(callback, state, Seconds(0.02), period);
    }

    private sealed class SlowStart(Action check) : IHostedService
    {
        public async Task StartAsync(CancellationToken ct)
        {
            await Task.Delay(Seconds(0.5), ct);
            check();
        }

        public Task StopAsync(CancellationToken ct) => Task.CompletedTask;
    }

    private sealed class Migration(Task work) : IHostedService
    {
        public Task StartAsync(CancellationToken ct) => work;

        public Task StopAsync(CancellationToken ct) => Task.CompletedTask;
    }

    private class Job(ConcurrentQueue<DateTimeOffset> runs) : IScheduledJob
    {
        public Task RunAsync(ScheduledRun run, CancellationToken ct)
        {
            runs.Enqueue(run.DueTime);
            return Task.CompletedTask;
        }
    }

    private sealed class 名称很长的任务<T>(ConcurrentQueue<DateTimeOffset> runs) : Job(runs);

    private static class Billing
    {
        public sealed class Job(ConcurrentQueue<DateTimeOffset> runs) : ScheduledJobDeploymentTests.Job(runs);
    }
}

/// <summary>Public and not nested, so that another assembly can have a subclass with the same full name.</summary>
public class Cleanup : IScheduledJob
{
    public Task RunAsync(ScheduledRun run, CancellationToken cancellationToken) => Task.CompletedTask;
}
