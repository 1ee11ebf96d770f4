using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using static Pawl.Scheduling.StartRecord;

namespace Pawl.Scheduling;

/// <summary>Runs one occurrence of a job, unless another instance starts it first. It always logs an outcome.</summary>
/// <remarks>
/// <list type="number">
/// <item>An instance reserves the occurrence, acquires the job's lock, and then writes the <see cref="StartRecord"/>.</item>
/// <item>It starts the work only when the store has that record. Otherwise another instance could repeat the run.</item>
/// <item>The other instances wait for the reservation. They give up only when they see the record.</item>
/// <item>An instance that has seen no record by the deadline reports the occurrence as missed.</item>
/// </list>
/// </remarks>
internal sealed class OccurrenceRunner(JobServices services, Schedule schedule, Occurrence occurrence)
{
    // A wait reports why it fails only at its timeout. The next wait follows after the delay.
    private static readonly TimeSpan LongestWait = TimeSpan.FromSeconds(5), RetryDelay = TimeSpan.FromSeconds(0.2);
    // If the store loses the record before all instances have read it, the run repeats. So the first reads come early.
    private static readonly TimeSpan FirstPollDelay = TimeSpan.FromMilliseconds(10), LongestPollDelay = TimeSpan.FromSeconds(1);

    private readonly ILogger logger = services.Logger;
    private readonly StartRecord record = new(services.Locks, occurrence.StartRecord);
    private readonly CancellationTokenSource startedElsewhere = new();
    private bool hasStarted;

    private TimeSpan TimeLeft => occurrence.Deadline - services.Time.GetUtcNow();

    private TimeSpan NextWait => Schedule.Clamp(TimeLeft, TimeSpan.Zero, LongestWait);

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

    /// <summary>Ends the wait for the reservation, which a record would block for its whole minimum hold.</summary>
    private async Task PollRecordAsync(CancellationToken ended)
    {
        var delay = FirstPollDelay;
        do
        {
            await Task.Delay(delay, ended);
            delay = Schedule.Clamp(1.5 * delay, FirstPollDelay, LongestPollDelay);
        }
        while (!hasStarted && await CheckRecordAsync(ended) == Author.Nobody);
    }

    private async Task<Author> CheckRecordAsync(CancellationToken cancellationToken)
    {
        var author = await record.ReadAuthorAsync(cancellationToken);
        if (author == Author.AnotherInstance)
            await startedElsewhere.CancelAsync();
        return author;
    }

    /// <summary>Retries the locks, but never the work.</summary>
    private async Task RetryUntilDeadlineAsync(CancellationToken stopping, CancellationToken abort)
    {
        var author = Author.Nobody;
        for (var isFirstAttempt = true; ; isFirstAttempt = false)
        {
            try
            {
                await AttemptAsync(isRecorded: author == Author.ThisInstance, GiveUpToken(), abort);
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

        // The other instances give up when they see this instance's record, so a shutdown must not drop the run then.
        CancellationToken GiveUpToken() => record.MayBeOwn ? abort : stopping;
    }

    private async Task AttemptAsync(bool isRecorded, CancellationToken giveUp, CancellationToken abort)
    {
        using var endWait = CancellationTokenSource.CreateLinkedTokenSource(giveUp, startedElsewhere.Token);
        await using var reservation = isRecorded ? null : await record.ReserveAsync(NextWait, endWait.Token);
        await using var handle = await services.Locks.TryAcquireAsync(occurrence.JobLock, NextWait, endWait.Token)
            ?? throw new LockBusyException("the previous run still holds the lock, or another holder does, such as a crashed instance");
        if (reservation is not null && !await record.WriteAsync(reservation, endWait.Token))
            throw new LockStoreException("the store has not confirmed the start of the run");
        if (services.Time.GetUtcNow() >= occurrence.RecordDeadline)
            throw new TimeoutException("it is so late that the record of another instance's run may have expired");
        handle.ThrowIfLost();
        await RunJobAsync(handle, abort);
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
}
