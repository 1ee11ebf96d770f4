using System.Diagnostics;
using Pawl.Scheduling;

/// <summary>
/// Runs many instances of an application with one scheduled job, which is due as soon as an instance has started.
/// Each line "ID JOB URL LEASE_S MIN_HOLD_S" on standard input starts an instance. It prints "ID Ran" when its job
/// runs, and "ID EVENT" for the log events of a delay and of the outcome. After the outcome it stops.
/// </summary>
static class Instances
{
    public static void Run()
    {
        while (Console.ReadLine()?.Split(' ') is [var id, var job, var url, var lease, var minHold])
            new Thread(() => RunInstance(new(id), job, url, Seconds(lease), Seconds(minHold))) { IsBackground = true }.Start();
    }

    static TimeSpan Seconds(string text) => TimeSpan.FromSeconds(int.Parse(text));

    static void RunInstance(Reporter reporter, string job, string url, TimeSpan lease, TimeSpan minHold)
    {
        var clock = new Clock();
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Logging.AddProvider(reporter).AddFilter("Pawl.Scheduling", LogLevel.Debug);
        builder.Services.AddPawl(url).Configure<Pawl.PawlOptions>(options => options.Lease = lease);
        builder.Services.AddSingleton<TimeProvider>(clock).AddSingleton(reporter);
        builder.Services.AddScheduledJob<ReportedJob>(job, "0 2 * * *", options => options.MinHold = minHold);
        using var host = builder.Build();
        host.Start();
        clock.SinceStart.Start();
        var outcome = reporter.Outcome.Task.Result;
        host.StopAsync().Wait();
        reporter.Print(outcome);
    }

    sealed class Clock : TimeProvider
    {
        static readonly DateTimeOffset JustBeforeDue = new(2030, 1, 1, 1, 59, 59, 900, default);

        public Stopwatch SinceStart { get; } = new();

        public override DateTimeOffset GetUtcNow() => JustBeforeDue + SinceStart.Elapsed;
    }

    sealed class ReportedJob(Reporter reporter) : IScheduledJob
    {
        public Task RunAsync(ScheduledRun run, CancellationToken ct)
        {
            reporter.Print("Ran");
            return Task.CompletedTask;
        }
    }

    sealed class Reporter(string id) : ILoggerProvider, ILogger
    {
        public TaskCompletionSource<string> Outcome { get; } = new();

        public void Print(string text) => Console.WriteLine($"{id} {text}");

        public void Log<TState>(LogLevel level, EventId eventId, TState state, Exception? error, Func<TState, Exception?, string> format)
        {
            if (eventId.Name is "JobDelayed" or "JobMissed")
                Console.Error.WriteLine(format(state, error)); // for the report of a failed test
            if (eventId.Name is "JobDelayed")
                Print(eventId.Name);
            else if (eventId.Name is "JobFinished" or "JobFailed" or "JobMissed" or "JobStartedElsewhere")
                Outcome.TrySetResult(eventId.Name);
        }

        public ILogger CreateLogger(string category) => this;
        public bool IsEnabled(LogLevel level) => true;
        public IDisposable? BeginScope<TState>(TState state) where TState : notnull => null;
        public void Dispose() { }
    }
}
