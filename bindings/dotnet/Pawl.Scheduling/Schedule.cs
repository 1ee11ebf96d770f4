using System.Text;
using Cronos;

namespace Pawl.Scheduling;

/// <summary>One due time, and its two locks.</summary>
/// <param name="Due">When it should start.</param>
/// <param name="Next">When the following occurrence should start.</param>
/// <param name="Claim">Names the due time. Its minimum hold keeps other instances from repeating the occurrence.</param>
/// <param name="Run">Names only the job. It is held during the work, and keeps two occurrences from overlapping.</param>
internal sealed record Occurrence(DateTimeOffset Due, DateTimeOffset Next, LockRequest Claim, LockRequest Run)
{
    /// <summary>A later claim proves nothing: that of an instance whose clock is ahead may have expired.</summary>
    public DateTimeOffset ClaimDeadline => Due + Claim.MinHold!.Value / 2;

    public bool IsOverdue(DateTimeOffset now) => now >= ClaimDeadline || now >= Next;
}

/// <summary>A job's validated settings, and the occurrences that follow from them.</summary>
internal sealed class Schedule
{
    private const int MaxNameBytes = 480; // leaves room for the due time
    private static readonly TimeSpan Minute = TimeSpan.FromMinutes(1), Hour = TimeSpan.FromHours(1), LongestHold = TimeSpan.FromDays(30);

    private readonly CronExpression expression;

    public Schedule(Type jobType, string name, string cron, ScheduledJobOptions options)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        ArgumentException.ThrowIfNullOrWhiteSpace(cron);
        ArgumentNullException.ThrowIfNull(options.TimeZone);
        if (Encoding.UTF8.GetByteCount(name) > MaxNameBytes || name.StartsWith("pawl:", StringComparison.Ordinal))
            throw new ArgumentException($"The name '{name}' must have at most {MaxNameBytes} bytes, and not start with 'pawl:'.", nameof(name));
        if (options.MinHold < TimeSpan.FromSeconds(1))
            throw new ArgumentException($"MinHold of job '{name}' is {options.MinHold}, but must be at least 1 s.");
        (JobType, Name, Options) = (jobType, name, options);
        try
        {
            var hasSeconds = cron.Split([' ', '\t'], StringSplitOptions.RemoveEmptyEntries).Length == 6;
            expression = CronExpression.Parse(cron, hasSeconds ? CronFormat.IncludeSeconds : CronFormat.Standard);
            After(DateTimeOffset.UnixEpoch); // also checks the hold times
        }
        catch (FormatException error)
        {
            throw new ArgumentException($"The schedule '{cron}' of job '{name}' is invalid. {error.Message} A schedule has"
                + " five fields, such as '0 2 * * *', or six that begin with the second. It has no year.", nameof(cron), error);
        }
    }

    public Type JobType { get; }
    public string Name { get; }
    public ScheduledJobOptions Options { get; }

    public Occurrence After(DateTimeOffset time)
    {
        var due = DueAfter(time);
        var next = DueAfter(due);
        var claim = new LockRequest($"{Name}:{due.UtcDateTime:s}Z")
        {
            MinHold = Options.MinHold ?? Clamp(2 * (next - due), Minute, Hour),
            MaxHold = Timeout.InfiniteTimeSpan, // the retries end at the claim's deadline
            Reentrant = false,
        };
        return new(due, next, claim, new(Name) { MaxHold = Options.MaxHold ?? Clamp(2 * (next - due), Hour, LongestHold) });
    }

    private DateTimeOffset DueAfter(DateTimeOffset time) =>
        expression.GetNextOccurrence(time, Options.TimeZone) ?? throw new FormatException("That date does not exist.");

    private static TimeSpan Clamp(TimeSpan value, TimeSpan min, TimeSpan max) => new(Math.Clamp(value.Ticks, min.Ticks, max.Ticks));
}
