using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using static Pawl.Scheduling.StartRecord;

namespace Pawl.Scheduling;

/// <summary>
/// Runs a job for one occurrence (one due time of its schedule), unless another instance of the application starts that
/// run first. It always logs the outcome.
/// </summary>
/// <remarks>
/// These rules make the run start once among all instances:
/// <list type="number">
/// <item>An instance reserves the occurrence by acquiring a lock that is named after the due time. It then acquires the
/// job's lock, and converts the reservation into a <see cref="StartRecord"/>.</item>
/// <item>It starts the job only after the store has confirmed that record. Otherwise another instance could repeat the
/// run.</item>
/// <item>The other instances keep waiting for the reservation until they see the record, so one of them takes over if
/// the first instance fails before writing it.</item>
/// <item>An instance that has seen no record by the deadline reports the occurrence as missed.</item>
/// </list>
/// </remarks>
internal sealed class OccurrenceRunner(JobServices services, Schedule schedule, Occurrence occurrence, CheckpointWriter checkpoint)
{
    // Wait for a lock in steps of at most LongestWait, with RetryDelay between them. An acquire reports why it failed
    // only at its timeout, so one long wait could not log why the job is delayed.
    private static readonly TimeSpan LongestWait = TimeSpan.FromSeconds(5), RetryDelay = TimeSpan.FromSeconds(0.2);

    // The range of the growing delay between reads of the start record, which shows that another instance has started
    // the run. The first reads come early: if the store loses the record before this instance has seen it, the job runs
    // twice.
    private static readonly TimeSpan FirstPollDelay = TimeSpan.FromMilliseconds(10), LongestPollDelay = TimeSpan.FromSeconds(1);

    private readonly ILogger logger = services.Logger;
    private readonly StartRecord record = new(services.Locks, occurrence.StartRecord);
    private readonly CancellationTokenSource startedElsewhere = new();
    private bool hasStarted;

    // The class that has started this run, if it is not this job's class. That may also be this job before or after it
    // was renamed, so running this class too could repeat the run.
    private string? OtherJob => schedule.Identity.OtherJobOf(record.OtherAuthor);

    private TimeSpan TimeLeft => occurrence.Deadline - services.Time.GetUtcNow();

    private TimeSpan NextWait => Schedule.Clamp(TimeLeft, TimeSpan.Zero, LongestWait);

    /// <summary>Competes for the occurrence, runs the job if this instance wins, and logs the outcome.</summary>
    /// <param name="stopping">Canceled when the shutdown begins.</param>
    /// <param name="abort">Canceled at the host's shutdown timeout.</param>
    public async Task RunAsync(CancellationToken stopping, CancellationToken abort)
    {
        using var ended = new CancellationTokenSource();
        var polling = PollRecordAsync(ended.Token);
        try
        {
            await RetryUntilDeadlineAsync(stopping, abort);
            logger.JobFinished(schedule.Name, occurrence.Due);
        }
        catch (Exception error)
        {
            // A run that this instance has recorded but not started fails too, because the other instances skip it.
            if (hasStarted || OtherJob is not null || (record.MayBeOwn && !startedElsewhere.IsCancellationRequested))
                services.Metrics.CountFailure(schedule);
            if (hasStarted)
                logger.JobFailed(error, schedule.Name, occurrence.Due);
            else if (OtherJob is { } otherJob)
                logger.JobNameConflict(schedule.Name, schedule.Identity.Name, occurrence.Due, otherJob, record.OtherAuthor!.Host);
            else if (startedElsewhere.IsCancellationRequested)
                logger.JobStartedElsewhere(schedule.Name, occurrence.Due);
            else
                logger.JobMissed(schedule.Name, occurrence.Due, stopping.IsCancellationRequested ? "this instance is stopping" : error.Message);
            // A run that the shutdown has prevented stays open, so that the next instance can start it late.
            if (!stopping.IsCancellationRequested)
                checkpoint.AdvanceTo(occurrence.Next);
        }
        await ended.CancelAsync();
        await polling.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    /// <summary>
    /// Polls the store until some instance has recorded the start of the run. If it is another instance, cancels this
    /// instance's wait for the occurrence's lock, which stays taken for its whole minimum hold time.
    /// </summary>
    private async Task PollRecordAsync(CancellationToken ended)
    {
        var delay = FirstPollDelay;
        do
        {
            await Task.Delay(delay, ended);
            delay = Schedule.Clamp(1.5 * delay, FirstPollDelay, LongestPollDelay);
        }
        while (!hasStarted && await CheckRecordAsync(ended) is Author.Nobody or Author.ThisInstanceUnconfirmed);
    }

    private async Task<Author> CheckRecordAsync(CancellationToken cancellationToken)
    {
        var author = await record.ReadAuthorAsync(cancellationToken);
        if (author == Author.AnotherInstance)
        {
            if (OtherJob is null)
                services.Metrics.RecordStart(schedule, occurrence);
            checkpoint.AdvanceTo(occurrence.Next);
            await startedElsewhere.CancelAsync();
        }
        return author;
    }

    /// <summary>
    /// Tries to start the run until it starts here or elsewhere, or its deadline passes. Only lock operations are
    /// retried. A job that has started is never run again.
    /// </summary>
    private async Task RetryUntilDeadlineAsync(CancellationToken stopping, CancellationToken abort)
    {
        var author = Author.Nobody;
        for (var isFirstAttempt = true; ; isFirstAttempt = false)
        {
            try
            {
                if (author == Author.ThisInstanceUnconfirmed)
                    await record.DeleteAsync(GiveUpToken());
                await AttemptAsync(isRecorded: author == Author.ThisInstance, GiveUpToken(), stopping, abort);
                return;
            }
            catch (PawlException error) when (!hasStarted && error is not LockUsageException)
            {
                await Task.Delay(RetryDelay, GiveUpToken());
                author = await CheckRecordAsync(GiveUpToken());
                if (author == Author.AnotherInstance || TimeLeft <= TimeSpan.Zero)
                    throw;
                if (isFirstAttempt)
                    logger.JobDelayed(schedule.Name, occurrence.Due, error.Message);
            }
        }

        // Normally, stop trying when the shutdown begins. But once this instance may have written the start record, the
        // other instances give up and nobody else runs the job, so keep trying until the shutdown timeout.
        CancellationToken GiveUpToken() => record.MayBeOwn ? abort : stopping;
    }

    private async Task AttemptAsync(bool isRecorded, CancellationToken giveUp, CancellationToken stopping, CancellationToken abort)
    {
        using var endWait = CancellationTokenSource.CreateLinkedTokenSource(giveUp, startedElsewhere.Token);
        await using var reservation = isRecorded ? null : await record.ReserveAsync(NextWait, endWait.Token);
        await using var handle = await services.Locks.TryAcquireAsync(occurrence.JobLock, NextWait, endWait.Token)
            ?? throw new LockBusyException("the previous run still holds the lock, or another holder does, such as a crashed instance");
        if (reservation is not null && !await record.WriteAsync(reservation, endWait.Token))
            throw new LockStoreException("the store has not confirmed the start of the run") { IsTransient = true };
        if (services.Time.GetUtcNow() >= occurrence.RecordDeadline)
            throw new TimeoutException("it is so late that the record of another instance's run may have expired");
        handle.ThrowIfLost();
        await RunJobAsync(handle, stopping, abort);
    }

    private async Task RunJobAsync(ILockHandle handle, CancellationToken stopping, CancellationToken abort)
    {
        hasStarted = true;
        logger.JobStarting(schedule.Name, occurrence.Due);
        services.Metrics.RecordStart(schedule, occurrence);
        checkpoint.AdvanceTo(occurrence.Next);
        // Warn as soon as the shutdown begins. By default, Docker and Kubernetes kill the process before the host's
        // shutdown timeout.
        using var onStopping = stopping.Register(() => logger.JobDelaysShutdown(schedule.Name, occurrence.Due));
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(handle.LostToken, abort);
        // Log at the moment of the shutdown timeout. A job that ignores its token is killed with the process, and would
        // otherwise leave no log entry.
        using var onAbort = abort.Register(() => logger.JobAborted(schedule.Name, occurrence.Due));
        try
        {
            await using var scope = services.Root.CreateAsyncScope();
            services.Find<IScopedLocks>(scope.ServiceProvider)?.BindToScope();
            var job = (IScheduledJob)scope.ServiceProvider.GetRequiredService(schedule.JobType);
            await services.Locks.RunInScopeAsync(() => job.RunAsync(new(occurrence.Due, handle), stop.Token));
        }
        catch (OperationCanceledException) when (handle.LostToken.IsCancellationRequested)
        {
            // The job was canceled because its lock was lost. ThrowIfLost below replaces this exception with one that
            // gives the reason.
        }
        if (handle.LostToken.IsCancellationRequested)
            handle.ThrowIfLost();
        // A job may return normally when the shutdown cancels it. Report that as a failure, because its work may be
        // incomplete.
        abort.ThrowIfCancellationRequested();
    }
}
