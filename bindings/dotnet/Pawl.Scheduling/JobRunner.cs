using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

namespace Pawl.Scheduling;

/// <summary>Starts an <see cref="OccurrenceRunner"/> at each due time of one job.</summary>
internal sealed class JobRunner(JobServices services, Schedule schedule) : BackgroundService
{
    // A timer notices neither a change of the clock nor a suspend.
    private static readonly TimeSpan LongestSleep = TimeSpan.FromSeconds(1);
    // Lets a canceled job roll back and release its lock before the process exits. Otherwise the lock is left to expire.
    private static readonly TimeSpan CleanupTimeout = TimeSpan.FromSeconds(1);

    private readonly CancellationTokenSource abort = new();
    private Occurrence upcoming = null!; // set at the start

    public override Task StartAsync(CancellationToken cancellationToken)
    {
        if (services.Locks is LockProvider { SupportsMinHold: false } store)
            throw new LockUsageException($"Job '{schedule.Name}' needs a minimum hold time, which {store.Address} does not support.");
        upcoming = schedule.After(services.Time.GetUtcNow());
        services.Logger.JobScheduled(schedule.Name, upcoming.Due, schedule.Options.TimeZone.Id);
        return base.StartAsync(cancellationToken);
    }

    /// <summary>No instance repeats a canceled run, so a running job gets the host's whole shutdown timeout.</summary>
    public override async Task StopAsync(CancellationToken cancellationToken)
    {
        await base.StopAsync(cancellationToken).ConfigureAwait(false);
        var cleanup = Task.WhenAll(abort.CancelAsync(), ExecuteTask ?? Task.CompletedTask);
        await cleanup.WaitAsync(CleanupTimeout, CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        // The host stops this service only after the web server has drained. Until then, it must not start runs that it cannot finish.
        using var shutdown = CancellationTokenSource.CreateLinkedTokenSource(
            stoppingToken, services.Root.GetService<IHostApplicationLifetime>()?.ApplicationStopping ?? default);
        stoppingToken = shutdown.Token;
        List<Task> runs = [];
        while (!stoppingToken.IsCancellationRequested)
        {
            var (now, occurrence) = (services.Time.GetUtcNow(), upcoming);
            if (now < occurrence.Due)
            {
                var sleep = TimeSpan.FromMilliseconds(Math.Ceiling((occurrence.Due - now).TotalMilliseconds));
                await Task.Delay(sleep < LongestSleep ? sleep : LongestSleep, services.Time, stoppingToken)
                    .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
            else if (now >= occurrence.Deadline)
            {
                while (now >= upcoming.Deadline)
                    upcoming = schedule.After(upcoming.Due);
                services.Logger.JobMissed(schedule.Name, occurrence.Due,
                    $"this instance was paused, or its clock has jumped. It continues with the run of {upcoming.Due:O}");
            }
            else
            {
                upcoming = schedule.After(occurrence.Due);
                runs.RemoveAll(run => run.IsCompleted);
                var runner = new OccurrenceRunner(services, schedule, occurrence);
                runs.Add(Task.Run(() => runner.RunAsync(stoppingToken, abort.Token), CancellationToken.None));
            }
        }
        await Task.WhenAll(runs).ConfigureAwait(false);
    }
}
