namespace Pawl.Scheduling;

/// <summary>The settings of one scheduled job. All instances must use the same.</summary>
public sealed class ScheduledJobOptions
{
    /// <summary>The time zone of the cron expression. Default: UTC, so that the settings of a server do not matter.</summary>
    public TimeZoneInfo TimeZone { get; set; } = TimeZoneInfo.Utc;

    /// <summary>
    /// How long the store remembers that an occurrence was started: 1 s to 30 days. Half of it is allowed for a late
    /// start, and half for clock skew. Default: twice the time to the next occurrence, within 1 minute to 1 hour.
    /// </summary>
    public TimeSpan? MinHold { get; set; }

    /// <summary>
    /// When a run is canceled: 100 ms to 30 days, or <see cref="Timeout.InfiniteTimeSpan"/>. Default: the time
    /// until the occurrence after the next one, within 1 hour to 30 days.
    /// </summary>
    public TimeSpan? MaxHold { get; set; }

    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }
}
