using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Pawl.Scheduling;

/// <summary>Wakes up at each due time. The instance that claims the occurrence runs it, or logs why it did not.</summary>
internal sealed class JobRunner(IServiceProvider root, Schedule schedule) : BackgroundService
{
    // A timer notices neither a change of the clock nor a suspend.
    private static readonly TimeSpan LongestSleep = TimeSpan.FromSeconds(1);
    // All instances claim at once. On Redlock, tries that do not wait could split the votes and all fail.
    private static readonly TimeSpan ClaimTimeout = TimeSpan.FromSeconds(0.4);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);
    // Nobody repeats a canceled run, so a short one may finish. Docker kills a process after 10 s.
    private static readonly TimeSpan ShutdownGrace = TimeSpan.FromSeconds(5);

    private readonly ILogger logger = root.GetRequiredService<ILoggerFactory>().CreateLogger("Pawl.Scheduling");
    private readonly TimeProvider time = root.GetService<TimeProvider>() ?? TimeProvider.System;
    private readonly ILockProvider locks = schedule.Options.Provider is { } key
        ? root.GetRequiredKeyedService<ILockProvider>(key)
        : root.GetRequiredService<ILockProvider>();
    private Occurrence upcoming = null!; // set at the start

    public override Task StartAsync(CancellationToken cancellationToken)
    {
        if (locks is LockProvider { SupportsMinHold: false } store)
            throw new LockUsageException($"Job '{schedule.Name}' needs a minimum hold time, which {store.Address} does not support.");
        upcoming = schedule.After(time.GetUtcNow());
        logger.JobScheduled(schedule.Name, upcoming.Due, schedule.Options.TimeZone.Id);
        return base.StartAsync(cancellationToken);
    }

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        List<Task> attempts = [];
        using var abort = new CancellationTokenSource();
        while (!stoppingToken.IsCancellationRequested)
        {
            var (now, occurrence) = (time.GetUtcNow(), upcoming);
            if (now < occurrence.Due)
            {
                var sleep = TimeSpan.FromMilliseconds(Math.Ceiling((occurrence.Due - now).TotalMilliseconds));
                await Task.Delay(sleep < LongestSleep ? sleep : LongestSleep, time, stoppingToken)
                    .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
            else if (occurrence.IsOverdue(now))
            {
                while (upcoming.IsOverdue(now))
                    upcoming = schedule.After(upcoming.Due);
                logger.JobMissed(schedule.Name, occurrence.Due,
                    $"this instance was paused, or its clock has jumped. It continues with the run of {upcoming.Due:O}");
            }
            else
            {
                upcoming = schedule.After(occurrence.Due);
                attempts.RemoveAll(attempt => attempt.IsCompleted);
                attempts.Add(Task.Run(() => AttemptAsync(occurrence, abort.Token), CancellationToken.None));
            }
        }
        abort.CancelAfter(ShutdownGrace);
        await Task.WhenAll(attempts).ConfigureAwait(false);
    }

    /// <summary>Retries the store, as in an outage or a recovery period, but never the work.</summary>
    private async Task AttemptAsync(Occurrence occurrence, CancellationToken abort)
    {
        var (claimed, started) = (false, false);
        for (var failures = 0; ; failures++)
        {
            try
            {
                claimed = claimed || await ClaimAsync(occurrence, abort);
                if (!claimed)
                    logger.JobClaimedElsewhere(schedule.Name, occurrence.Due);
                else if (await locks.TryRunAsync(occurrence.Run, RunAsync, cancellationToken: abort))
                    logger.JobFinished(schedule.Name, occurrence.Due);
                else
                    logger.JobMissed(schedule.Name, occurrence.Due, "the previous run still holds the lock");
                return;
            }
            catch (LockStoreException error) when (!started && !occurrence.IsOverdue(time.GetUtcNow() + RetryDelay))
            {
                if (failures == 0)
                    logger.JobDelayed(schedule.Name, occurrence.Due, error.Message);
                await Task.Delay(RetryDelay, time, abort).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
            catch (Exception error)
            {
                if (started)
                    logger.JobFailed(error, schedule.Name, occurrence.Due);
                else
                    logger.JobMissed(schedule.Name, occurrence.Due, abort.IsCancellationRequested ? "this instance is stopping" : error.Message);
                return;
            }
        }

        async Task RunAsync(ILockHandle handle, CancellationToken stop)
        {
            started = true;
            await using var scope = root.CreateAsyncScope();
            var job = (IScheduledJob)scope.ServiceProvider.GetRequiredService(schedule.JobType);
            await job.RunAsync(new(occurrence.Due, handle), stop);
        }
    }

    /// <summary>The release starts the minimum hold. It comes before the work, so that a crash cannot cause a repeat.</summary>
    private async Task<bool> ClaimAsync(Occurrence occurrence, CancellationToken abort)
    {
        await using var claim = await locks.TryAcquireAsync(occurrence.Claim, ClaimTimeout, abort);
        if (claim is not null && time.GetUtcNow() >= occurrence.ClaimDeadline)
            throw new TimeoutException("the store granted it so late that another instance may have run it");
        return claim is not null;
    }
}
