using System.Threading.Channels;

namespace Pawl.Scheduling;

/// <summary>Keeps the <see cref="Checkpoint"/> of one job up to date, in the background. No run waits for it.</summary>
internal sealed class CheckpointWriter(JobServices services, Schedule schedule)
{
    // Write an unchanged checkpoint again after this time, so that it does not expire between the runs of a monthly job.
    private static readonly TimeSpan RefreshInterval = TimeSpan.FromDays(1);
    private static readonly TimeSpan FirstWait = TimeSpan.FromSeconds(0.25), LongestWait = TimeSpan.FromMinutes(1);

    // How long the shutdown waits for the last write.
    private static readonly TimeSpan ShutdownTimeout = TimeSpan.FromSeconds(2);

    private readonly Channel<bool> changes = Channel.CreateBounded<bool>(1);
    private readonly Lock mutex = new();
    private DateTimeOffset next;

    private DateTimeOffset Next
    {
        get
        {
            lock (mutex)
                return next;
        }
    }

    /// <summary>Notes that each run before <paramref name="due"/> has been started, or reported as missed.</summary>
    public void AdvanceTo(DateTimeOffset due)
    {
        lock (mutex)
        {
            if (due <= next)
                return;
            next = due;
        }
        changes.Writer.TryWrite(true);
    }

    /// <summary>Writes the checkpoint now, after each change, and once more when the shutdown begins.</summary>
    public async Task RunAsync(LockLocation location, CancellationToken stopping)
    {
        using var timeout = new CancellationTokenSource();
        using var onStopping = stopping.Register(() => timeout.CancelAfter(ShutdownTimeout));
        while (!stopping.IsCancellationRequested)
        {
            changes.Reader.TryRead(out _);
            await SaveAsync(location, stopping, timeout.Token);
            using var refresh = CancellationTokenSource.CreateLinkedTokenSource(stopping);
            refresh.CancelAfter(RefreshInterval);
            await ((Task)changes.Reader.WaitToReadAsync(refresh.Token).AsTask()).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        // The store may have restarted since the last write, which would make the stored history useless.
        await SaveAsync(location, stopping, timeout.Token);
    }

    private async Task SaveAsync(LockLocation location, CancellationToken stopping, CancellationToken timeout)
    {
        for (var wait = FirstWait; ; wait = Schedule.Clamp(2 * wait, FirstWait, LongestWait))
        {
            try
            {
                if (await TrySaveAsync(location, wait, timeout))
                    return;
            }
            catch (PawlException error) when (error is LockStoreException { IsTransient: true } or LockBusyException)
            {
                await Task.Delay(wait, stopping);
            }
        }
    }

    /// <returns>False if the stored checkpoint has to be checked again.</returns>
    private async Task<bool> TrySaveAsync(LockLocation location, TimeSpan wait, CancellationToken cancellationToken)
    {
        var due = Next;
        var stored = await location.ReadHolderAsync(cancellationToken);
        var checkpoint = new Checkpoint(due, await location.Store.ReadHistoryAsync(cancellationToken) ?? "");
        // An equal checkpoint that is still held may be an acquire that was canceled, and then leaves nothing behind.
        var isCurrent = stored is { State: LockHolderState.MinHold } && Checkpoint.Of(stored) == checkpoint && !(stored.HeldFor >= RefreshInterval);
        // Once a run is due, another instance may have started it and the store may have lost the record. A history
        // that was read after that loss would hide it.
        if (services.Time.GetUtcNow() >= due || isCurrent)
            return true;
        // A healthy holder is another instance that is just writing. Forcing it out would count as a lost lock.
        if (stored is { State: not LockHolderState.Healthy })
            await location.Store.ForceReleaseAsync(location.Name, new() { FencingToken = stored.FencingToken, Immediately = true }, cancellationToken);

        // End the wait by a cancellation. A timeout would count toward the alerts for busy locks and store errors,
        // although another instance has merely been faster, or a new store is in its recovery period.
        using var endWait = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        endWait.CancelAfter(wait);
        try
        {
            var request = schedule.CheckpointLock with { Label = checkpoint.Label };
            await using var handle = await services.Locks.AcquireAsync(request, Timeout.InfiniteTimeSpan, endWait.Token);
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
        // The first lock in a new store creates its tables or files, which changes its history.
        return stored is not null;
    }
}
