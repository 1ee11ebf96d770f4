// One instance of an application with a leader, a scheduled job and the dashboard, all on a keyed provider.
using Pawl;
using Pawl.Scheduling;

if (args is ["instances"])
{
    Instances.Run();
    return;
}
var builder = WebApplication.CreateSlimBuilder(args);
var settings = builder.Configuration;
builder.Logging.AddFilter("Microsoft", LogLevel.Warning).AddFilter("Pawl.Scheduling", LogLevel.Debug);
if (settings.GetValue<int?>("NightlyJobs") is { } nightlyJobs)
{
    Shop.Run(builder, nightlyJobs);
    return;
}
builder.Services.AddKeyedPawl("second", settings.GetConnectionString("Redis"), options => options.Prefix = settings["Prefix"]);
if (settings["Cron"] is { } cron)
{
    builder.Services.AddSingleton<TimeProvider>(new ShiftedClock(settings.GetValue<double>("Skew")));
    if (settings.GetValue("HasLeader", true))
        builder.Services.AddLeaderService<Leader>("leader", options => options.Provider = "second");
    builder.Services.AddScheduledJob<Job>(settings["Job"] ?? "job", cron, options =>
        (options.Provider, options.TimeZone) = ("second", TimeZoneInfo.FindSystemTimeZoneById("Europe/Berlin")));
}

var app = builder.Build();
app.UsePathBase("/shop").UseRouting();
app.MapPawlDashboard("/locks", options => (options.Provider, options.Pattern) = ("second", settings["Pattern"] ?? "*")).AllowAnonymous();
app.Run();

/// <summary>The file "shift" moves the clocks of all instances by its number of seconds.</summary>
sealed class ShiftedClock(double skew) : TimeProvider
{
    public override DateTimeOffset GetUtcNow() => base.GetUtcNow().AddSeconds(skew + double.Parse(File.ReadAllText("shift")));
}

sealed class Leader(ILockHandle handle) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken ct)
    {
        History.Write("leader begin", handle.FencingToken);
        await Task.Delay(Timeout.Infinite, ct).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await Task.Delay(300); // a release before the end would show as an overlap
        History.Write("leader end", handle.FencingToken);
    }
}

/// <summary>Runs for as long as the file "slow" exists.</summary>
sealed class Job : IScheduledJob
{
    public async Task RunAsync(ScheduledRun run, CancellationToken ct)
    {
        History.Write("job begin", run.DueTime.ToUnixTimeSeconds());
        while (File.Exists("slow"))
            await Task.Delay(20, ct);
        History.Write("job end", run.DueTime.ToUnixTimeSeconds());
    }
}

static class History
{
    public static void Write(string what, long id) => Console.WriteLine($"@{TimeProvider.System.GetTimestamp()} {what} {id}.");
}
