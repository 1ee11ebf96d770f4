namespace Pawl.Scheduling;

/// <summary>The settings of one scheduled job. They must be the same on all instances of the application.</summary>
public sealed class ScheduledJobOptions
{
    /// <summary>
    /// The time zone of the cron expression. Default: UTC, so that the settings of a server do not matter.
    /// </summary>
    public TimeZoneInfo TimeZone { get; set; } = TimeZoneInfo.Utc;

    /// <summary>
    /// How long the store remembers that a run was started, so that no other instance repeats it: 1 s to 30 days. A run
    /// may start late by up to half of this time, and the other half allows for clock skew between instances. Default:
    /// twice the time to the next run, but at least 1 minute and at most 1 hour.
    /// </summary>
    public TimeSpan? MinHold { get; set; }

    /// <summary>
    /// How long a run may take before it is canceled: 100 ms to 30 days, or <see cref="Timeout.InfiniteTimeSpan"/>.
    /// Default: 24 hours, or the time until the run after the next one is due if that is longer, up to 30 days.
    /// </summary>
    public TimeSpan? MaxHold { get; set; }

    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }
}
