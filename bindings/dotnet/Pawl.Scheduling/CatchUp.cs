namespace Pawl.Scheduling;

/// <summary>Deals with the runs that fell due before this instance started, such as during a restart.</summary>
/// <remarks>
/// A missing start record alone proves nothing, because the job may be new, or the store may have lost the record. A run
/// therefore starts late only if all of these hold:
/// <list type="number">
/// <item>The store has a <see cref="Checkpoint"/> from before the due time, so the job existed then.</item>
/// <item>The store's history is still that of the checkpoint, so it has lost no start record since.</item>
/// <item>The run's deadline has not passed, so no start record has expired.</item>
/// </list>
/// </remarks>
/// <param name="services">The job's services.</param>
/// <param name="schedule">The job.</param>
/// <param name="location">Where the checkpoint is.</param>
/// <param name="startedAt">When this instance started. It competes for all later runs in the usual way.</param>
internal sealed class CatchUp(JobServices services, Schedule schedule, LockLocation location, DateTimeOffset startedAt)
{
    // Before a run is reported as missed, an instance that was running at the due time gets this long to start it.
    private static readonly TimeSpan GracePeriod = TimeSpan.FromSeconds(1);

    /// <summary>Reads the store and decides. Logs nothing, so it can be repeated after an error.</summary>
    public async Task<Plan> PlanAsync(CancellationToken cancellationToken)
    {
        var checkpoint = Checkpoint.Of(await location.ReadHolderAsync(cancellationToken));
        var recent = schedule.Recent(startedAt, checkpoint?.Next).ToList();
        // Without a checkpoint, an empty store looks like a first deployment. Warn only about a run that has just been due.
        if (checkpoint is null)
            recent.RemoveAll(occurrence => startedAt >= occurrence.Deadline);
        List<(Occurrence Occurrence, LockLocation Record)> open = [];
        foreach (var occurrence in recent)
        {
            if (await LockLocation.FindAsync(services.Locks, occurrence.StartRecord, cancellationToken) is { } record
                && await record.ReadHolderAsync(cancellationToken) is not { State: LockHolderState.MinHold })
            {
                open.Add((occurrence, record));
            }
        }

        Occurrence? late = null;
        // Read the history after the start record, so that it also covers a loss just before that read.
        if (checkpoint is not null && open is [.., var last] && services.Time.GetUtcNow() < last.Occurrence.Deadline
            && last.Record.Store == location.Store && checkpoint.History == await location.Store.ReadHistoryAsync(cancellationToken))
        {
            late = last.Occurrence;
            open.Remove(last);
        }
        var hasGap = checkpoint?.Next <= startedAt && checkpoint.Next != recent.FirstOrDefault()?.Due;
        return new(late, open, checkpoint is not null, hasGap ? checkpoint!.Next : null);
    }

    /// <summary>Reports the runs that this instance must not start, unless another instance starts them meanwhile.</summary>
    public async Task ReportAsync(Plan plan, CancellationToken cancellationToken)
    {
        if (plan.Forgotten is { } due)
        {
            services.Logger.JobMayHaveMissed(schedule.Name, TimeZoneInfo.ConvertTime(due, schedule.Options.TimeZone),
                "no instance has noted its start, and it was due too long ago for the store to tell");
        }
        if (plan.Missed.Count > 0)
            await Task.Delay(GracePeriod, cancellationToken);
        foreach (var (occurrence, record) in plan.Missed)
        {
            if (!await IsStartedElsewhereAsync(occurrence, record, cancellationToken))
                Report(occurrence, plan.HasCheckpoint);
        }
    }

    /// <summary>Returns whether the run has a start record. Waits while another instance has only reserved the run.</summary>
    private async Task<bool> IsStartedElsewhereAsync(Occurrence occurrence, LockLocation record, CancellationToken cancellationToken)
    {
        for (var mayBeRetrying = false; ; await Task.Delay(GracePeriod, cancellationToken))
        {
            var holder = await record.ReadHolderAsync(cancellationToken);
            if (holder?.State == LockHolderState.MinHold)
                return true;
            if ((holder is null && !mayBeRetrying) || services.Time.GetUtcNow() >= occurrence.Deadline)
                return false;
            mayBeRetrying = holder is not null;
        }
    }

    private void Report(Occurrence occurrence, bool hasCheckpoint)
    {
        if (!hasCheckpoint)
        {
            services.Logger.JobMayHaveMissed(schedule.Name, occurrence.Due,
                "the store does not know this job. That is normal for a first deployment, and otherwise means that the store has lost its data");
            return;
        }
        services.Metrics.CountFailure(schedule);
        services.Logger.JobMissed(schedule.Name, occurrence.Due, services.Time.GetUtcNow() >= occurrence.Deadline
            ? "this instance has started too late for it"
            : "this instance was not running, and the store cannot prove that it has kept its data, so a late start could repeat the run");
    }

    /// <param name="Late">The run that this instance competes for, if any.</param>
    /// <param name="Missed">The other runs that have no start record.</param>
    /// <param name="HasCheckpoint">Whether the store shows that the job existed when those runs were due.</param>
    /// <param name="Forgotten">The due time of an older open run, whose start record would have expired by now.</param>
    public sealed record Plan(
        Occurrence? Late, List<(Occurrence Occurrence, LockLocation Record)> Missed, bool HasCheckpoint, DateTimeOffset? Forgotten);
}
