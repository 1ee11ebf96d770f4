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
        : root.GetService<ILockProvider>() ?? throw new InvalidOperationException("AddScheduledJob needs AddPawl.");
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
        // The host stops this service only after the web server has drained. Until then, it must not claim runs that it cannot finish.
        using var shutdown = CancellationTokenSource.CreateLinkedTokenSource(
            stoppingToken, root.GetService<IHostApplicationLifetime>()?.ApplicationStopping ?? default);
        stoppingToken = shutdown.Token;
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
                attempts.Add(Task.Run(() => AttemptAsync(occurrence, stoppingToken, abort.Token), CancellationToken.None));
            }
        }
        abort.CancelAfter(ShutdownGrace);
        await Task.WhenAll(attempts).ConfigureAwait(false);
    }

    /// <summary>Retries the store, as in an outage or a recovery period, but never the work.</summary>
    private async Task AttemptAsync(Occurrence occurrence, CancellationToken stopping, CancellationToken abort)
    {
        ILockHandle? claim = null;
        var started = false;
        for (var failures = 0; ; failures++)
        {
            try
            {
                if (claim is { LostToken.IsCancellationRequested: true }) // another instance may have claimed since
                    await ReleaseClaimAsync();
                claim ??= await locks.TryAcquireAsync(occurrence.Claim, ClaimTimeout, stopping);
                if (claim is null) // after a failure, the holder can also be a grant whose reply was lost
                    logger.JobClaimedElsewhere(failures == 0 ? LogLevel.Debug : LogLevel.Warning, schedule.Name, occurrence.Due);
                else if (time.GetUtcNow() >= occurrence.ClaimDeadline)
                    logger.JobMissed(schedule.Name, occurrence.Due, "the store granted it so late that another instance may have run it");
                else if (await locks.TryRunAsync(occurrence.Run, RunAsync, cancellationToken: abort))
                    logger.JobFinished(schedule.Name, occurrence.Due);
                else
                    logger.JobMissed(schedule.Name, occurrence.Due, "the previous run still holds the lock");
                break;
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
                    logger.JobMissed(schedule.Name, occurrence.Due, stopping.IsCancellationRequested ? "this instance is stopping" : error.Message);
                break;
            }
        }
        await ReleaseClaimAsync();

        ValueTask ReleaseClaimAsync() => Interlocked.Exchange(ref claim, null)?.DisposeAsync() ?? default;

        async Task RunAsync(ILockHandle handle, CancellationToken stop)
        {
            // The release starts the minimum hold. It comes before the work, so that a crash cannot cause a repeat.
            await claim!.DisposeAsync();
            if (claim.LostToken.IsCancellationRequested)
                throw new LockStoreException($"Lock '{occurrence.Claim}' was lost before the run began.");
            started = true;
            logger.JobStarting(schedule.Name, occurrence.Due);
            await using var scope = root.CreateAsyncScope();
            var job = (IScheduledJob)scope.ServiceProvider.GetRequiredService(schedule.JobType);
            await job.RunAsync(new(occurrence.Due, handle), stop);
        }
    }
}
