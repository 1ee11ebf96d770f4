using System.Text;
using System.Text.RegularExpressions;
using Cronos;

namespace Pawl.Scheduling;

/// <summary>One due time, and its two locks.</summary>
/// <param name="Due">When it should start.</param>
/// <param name="Next">When the following occurrence should start.</param>
/// <param name="StartRecord">Names the due time. Its minimum hold keeps other instances from repeating the occurrence.</param>
/// <param name="JobLock">Names only the job. It is held during the work, and keeps two occurrences from overlapping.</param>
internal sealed record Occurrence(DateTimeOffset Due, DateTimeOffset Next, LockRequest StartRecord, LockRequest JobLock)
{
    /// <summary>From this time on, a missing record proves nothing: that of an instance whose clock is ahead may have expired.</summary>
    public DateTimeOffset RecordDeadline => Due + StartRecord.MinHold!.Value / 2;

    /// <summary>When the instances stop trying to start the occurrence.</summary>
    public DateTimeOffset Deadline => Next < RecordDeadline ? Next : RecordDeadline;
}

/// <summary>A job's validated settings, and the occurrences that follow from them.</summary>
internal sealed partial class Schedule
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
        var fields = cron.Split([' ', '\t'], StringSplitOptions.RemoveEmptyEntries);
        if (fields is [.., "?", _, var weekdays] && fields.Length <= 6 && NumericWeekday().IsMatch(weekdays))
        {
            throw new ArgumentException($"The schedule '{cron}' of job '{name}' has Quartz's '?' and the numeric weekday '{weekdays}'."
                + " 1 means Sunday in Quartz, but Monday in cron. Write weekdays as names, such as MON-FRI.", nameof(cron));
        }
        try
        {
            expression = CronExpression.Parse(cron, fields.Length == 6 ? CronFormat.IncludeSeconds : CronFormat.Standard);
            After(DateTimeOffset.UnixEpoch); // also checks the hold times
        }
        catch (FormatException error)
        {
            throw new ArgumentException($"The schedule '{cron}' of job '{name}' is invalid. {error.Message} A schedule has"
                + " five fields, such as '0 2 * * *', or six that begin with the second. A field for the year is not supported.", nameof(cron), error);
        }
    }

    public Type JobType { get; }
    public string Name { get; }
    public ScheduledJobOptions Options { get; }

    public Occurrence After(DateTimeOffset time)
    {
        var due = DueAfter(time);
        var next = DueAfter(due);
        var record = new LockRequest($"{Name}:{due.UtcDateTime:s}Z")
        {
            MinHold = Options.MinHold ?? Clamp(2 * (next - due), Minute, Hour),
            MaxHold = Timeout.InfiniteTimeSpan, // the provider's own could end a reservation that waits for the previous run
            Reentrant = false,
        };
        // Twice the interval would be too long before a gap: a run that hangs on Friday evening would last until Wednesday.
        var maxHold = Options.MaxHold ?? Clamp(DueAfter(next) - due, Hour, LongestHold);
        return new(due, next, record, new(Name) { MaxHold = maxHold });
    }

    /// <summary>A number after '#' or '/' is a count, and means the same in Quartz.</summary>
    [GeneratedRegex("(^|[,-])[0-9]")]
    private static partial Regex NumericWeekday();

    private DateTimeOffset DueAfter(DateTimeOffset time) =>
        expression.GetNextOccurrence(time, Options.TimeZone) ?? throw new FormatException("That date does not exist.");

    public static TimeSpan Clamp(TimeSpan value, TimeSpan min, TimeSpan max) => new(Math.Clamp(value.Ticks, min.Ticks, max.Ticks));
}
