using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Filters;
using Pawl.AspNetCore;
using Pawl.Scheduling;

/// <summary>The application of tests/faults/accounts.py. It uses pawl's default settings.</summary>
static class Shop
{
    public static void Run(WebApplicationBuilder builder, int nightlyJobs)
    {
        builder.Services.AddPawl(builder.Configuration.GetConnectionString("Redis"));
        builder.Services.AddSingleton<TimeProvider>(new ShiftedClock(skew: 0));
        builder.Services.AddControllers(options => options.Filters.Add<Envelope>());
        builder.Services.AddLeaderService<ShopLeader>("leader");
        for (var second = 0; second < nightlyJobs; second++)
            builder.Services.AddScheduledJob<ShopJob>($"nightly{second}", $"{second} 0 2 * * *");
        if (nightlyJobs > 0)
            builder.Services.AddScheduledJob<ShopJob>("frequent", "0-10/2 0 2 * * *");
        var app = builder.Build();
        app.MapControllers();
        app.Run();
    }
}

/// <summary>Each entry is a file in the folder "ledger". The files of all processes survive any crash.</summary>
static class Ledger
{
    public static void Write(string kind, string subject) =>
        File.Create($"ledger/{kind} {subject} {Environment.ProcessId} {Guid.NewGuid()}").Dispose();
}

[ApiController]
public sealed class OrderController : ControllerBase
{
    [HttpPost("/orders/{order}/{request}"), Lock("order:{order}")]
    public async Task Submit(int order, int request, CancellationToken ct)
    {
        if (Directory.GetFiles("ledger", $"order {order}-*").Length > 0)
            return;
        await Task.Delay(50, ct);
        Ledger.Write("order", $"{order}-{request}");
    }
}

/// <summary>Wraps all replies, and takes a result of an unknown type for a success, as many applications do.</summary>
sealed class Envelope : ResultFilterAttribute
{
    public override void OnResultExecuting(ResultExecutingContext context) =>
        context.Result = new JsonResult(new { data = (context.Result as ObjectResult)?.Value });
}

sealed class ShopJob : IScheduledJob
{
    public async Task RunAsync(ScheduledRun run, CancellationToken ct)
    {
        var occurrence = $"{run.Lock.Name}@{run.DueTime.Second}";
        Ledger.Write("started", occurrence);
        var isLong = run.DueTime.Second % 2 == 1;
        await Task.Delay(isLong ? 8000 : 50, ct).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (run.Lock.LostToken.IsCancellationRequested)
            Ledger.Write("lost", occurrence);
        else if (!ct.IsCancellationRequested)
            Ledger.Write("finished", occurrence);
    }
}

sealed class ShopLeader : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken ct)
    {
        Ledger.Write("elected", "leader");
        await Task.Delay(Timeout.Infinite, ct).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Ledger.Write("resigned", "leader");
    }
}
