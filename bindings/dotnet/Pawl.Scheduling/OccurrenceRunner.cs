using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Pawl.Scheduling;

/// <summary>Runs one occurrence of a job, unless another instance starts it first. It always logs an outcome.</summary>
/// <remarks>
/// <list type="number">
/// <item>Only the holder of the job's lock writes the start record, by acquiring and releasing a lock with a minimum hold.</item>
/// <item>
/// An instance starts the work only after it has read its own record from the store. If the release had not arrived,
/// the record would end with its lease, and another instance would repeat the run.
/// </item>
/// <item>
/// Only another instance's record proves that the occurrence has started. A busy lock does not: its holder can be the
/// previous run, a grant whose reply was lost, or a split vote on Redlock.
/// </item>
/// <item>Without that proof, an instance keeps trying until the deadline, and then reports the occurrence as missed.</item>
/// </list>
/// </remarks>
internal sealed class OccurrenceRunner(JobServices services, Schedule schedule, Occurrence occurrence)
{
    // A wait for the job's lock reports why it fails only at its timeout. The next wait follows after the delay.
    private static readonly TimeSpan LongestWait = TimeSpan.FromSeconds(5), RetryDelay = TimeSpan.FromSeconds(0.2);
    // If the store loses the record before all instances have read it, the run repeats. So the first reads come early.
    private static readonly TimeSpan FirstPollDelay = TimeSpan.FromMilliseconds(10), LongestPollDelay = TimeSpan.FromSeconds(1);

    private readonly ILogger logger = services.Logger;
    private volatile string storedJobName = schedule.Name; // a decorator of the provider may add a prefix
    private volatile string? ownRecordOwner; // null until this instance has begun to write the record
    private bool hasStarted;

    private TimeSpan TimeLeft => occurrence.Deadline - services.Time.GetUtcNow();

    /// <param name="stopping">Canceled when the shutdown begins.</param>
    /// <param name="abort">Canceled at the host's shutdown timeout.</param>
    public async Task RunAsync(CancellationToken stopping, CancellationToken abort)
    {
        using var startedElsewhere = new CancellationTokenSource();
        using var ended = new CancellationTokenSource();
        var polling = PollRecordAsync(startedElsewhere, ended.Token);
        try
        {
            await RetryUntilDeadlineAsync(startedElsewhere, stopping, abort);
            logger.JobFinished(schedule.Name, occurrence.Due);
        }
        catch (Exception error)
        {
            if (hasStarted)
                logger.JobFailed(error, schedule.Name, occurrence.Due);
            else if (startedElsewhere.IsCancellationRequested)
                logger.JobStartedElsewhere(schedule.Name, occurrence.Due);
            else
                logger.JobMissed(schedule.Name, occurrence.Due, stopping.IsCancellationRequested ? "this instance is stopping" : error.Message);
        }
        await ended.CancelAsync();
        await polling.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    /// <summary>The instance that runs the job keeps its lock for the whole run. Its record ends the wait of the others.</summary>
    private async Task PollRecordAsync(CancellationTokenSource startedElsewhere, CancellationToken ended)
    {
        for (var delay = FirstPollDelay; ; delay = Min(1.5 * delay, LongestPollDelay))
        {
            await Task.Delay(delay, ended);
            try
            {
                if (await ReadRecordOwnerAsync(startedElsewhere, ended) is not null)
                    return;
            }
            catch (LockStoreException)
            {
                // The wait for the job's lock meets the same outage, and logs it.
            }
        }
    }

    /// <summary>Returns null if there is no start record. Cancels the source if the record is another instance's.</summary>
    private async Task<string?> ReadRecordOwnerAsync(CancellationTokenSource startedElsewhere, CancellationToken cancellationToken)
    {
        if (services.Admin is null) // the provider is a test double, which has no store to read
            return ownRecordOwner;
        var record = await services.Admin.InspectAsync(Schedule.RecordName(storedJobName, occurrence.Due), cancellationToken);
        if (record is not { Holders: [{ State: LockHolderState.MinHold } holder] })
            return null;
        if (holder.Owner != ownRecordOwner)
            await startedElsewhere.CancelAsync();
        return holder.Owner;
    }

    /// <summary>Retries the locks, but never the work.</summary>
    private async Task RetryUntilDeadlineAsync(CancellationTokenSource startedElsewhere, CancellationToken stopping, CancellationToken abort)
    {
        for (var isFirstAttempt = true; ; isFirstAttempt = false)
        {
            // The other instances give up when they see this instance's record, so a shutdown must not drop the run then.
            using var giveUp = CancellationTokenSource.CreateLinkedTokenSource(
                startedElsewhere.Token, ownRecordOwner is null ? stopping : abort);
            try
            {
                var wait = Min(LongestWait, TimeLeft);
                await using var handle = await services.Locks.TryAcquireAsync(occurrence.JobLock, wait > TimeSpan.Zero ? wait : default, giveUp.Token)
                    ?? throw new LockBusyException("the previous run still holds the lock, or an instance that has crashed");
                storedJobName = handle.Name;
                await WriteRecordAsync(giveUp.Token);
                var recordOwner = await ReadRecordOwnerAsync(startedElsewhere, abort);
                startedElsewhere.Token.ThrowIfCancellationRequested();
                if (recordOwner is null)
                    throw new LockStoreException("the store has not recorded the start of the run");
                handle.ThrowIfLost();
                await RunJobAsync(handle, abort);
                return;
            }
            catch (PawlException error) when (!hasStarted && error is not LockUsageException && TimeLeft > RetryDelay)
            {
                if (isFirstAttempt)
                    logger.JobDelayed(schedule.Name, occurrence.Due, error.Message);
            }
            await Task.Delay(RetryDelay, abort);
        }
    }

    /// <summary>Does nothing if the record's lock is busy. The release of that lock starts its minimum hold.</summary>
    private async Task WriteRecordAsync(CancellationToken cancellationToken)
    {
        await using var record = await services.Locks.TryAcquireAsync(occurrence.StartRecord, TimeSpan.Zero, cancellationToken);
        if (record is null)
            return;
        ownRecordOwner = $"{record.Owner}";
        if (services.Time.GetUtcNow() >= occurrence.RecordDeadline)
            throw new TimeoutException("the store granted it so late that another instance may have run it");
    }

    private async Task RunJobAsync(ILockHandle handle, CancellationToken abort)
    {
        hasStarted = true;
        logger.JobStarting(schedule.Name, occurrence.Due);
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(handle.LostToken, abort);
        // A job that ignores its token ends with the process, and would leave no log entry.
        using var onAbort = abort.Register(() => logger.JobAborted(schedule.Name, occurrence.Due));
        try
        {
            await using var scope = services.Root.CreateAsyncScope();
            services.Find<IScopedLocks>(scope.ServiceProvider)?.BindToScope();
            var job = (IScheduledJob)scope.ServiceProvider.GetRequiredService(schedule.JobType);
            await job.RunAsync(new(occurrence.Due, handle), stop.Token);
        }
        catch (OperationCanceledException) when (handle.LostToken.IsCancellationRequested)
        {
            // The exception below says why the lock was lost.
        }
        if (handle.LostToken.IsCancellationRequested)
            handle.ThrowIfLost();
        abort.ThrowIfCancellationRequested(); // a loop that returns at the cancellation has not finished its work
    }

    private static TimeSpan Min(TimeSpan one, TimeSpan other) => one < other ? one : other;
}
