using System.Globalization;
using System.Security.Cryptography;
using System.Text;
using System.Text.RegularExpressions;
using Cronos;

namespace Pawl.Scheduling;

/// <summary>One due time of a scheduled job, and the two locks that its run needs.</summary>
/// <param name="Due">When the run should start.</param>
/// <param name="Next">When the following occurrence should start.</param>
/// <param name="StartRecord">
/// The lock that is named after the job and the due time. It stays taken for its minimum hold time, which keeps other
/// instances from repeating the run.
/// </param>
/// <param name="JobLock">
/// The lock that is named after the job alone. It is held during the work, so that the runs of two due times cannot
/// overlap.
/// </param>
internal sealed record Occurrence(DateTimeOffset Due, DateTimeOffset Next, LockRequest StartRecord, LockRequest JobLock)
{
    /// <summary>
    /// The latest safe time to start the run. After it, a missing start record no longer proves that nobody has run the
    /// job: an instance whose clock is ahead may have written the record so early that it has expired.
    /// </summary>
    public DateTimeOffset RecordDeadline => Due + StartRecord.MinHold!.Value / 2;

    /// <summary>Until when the start record lasts, less a margin for the time that it takes to read it.</summary>
    public DateTimeOffset RecordExpiry => Due + StartRecord.MinHold!.Value * 0.75;

    /// <summary>When the instances stop trying to start the occurrence.</summary>
    public DateTimeOffset Deadline => Next < RecordDeadline ? Next : RecordDeadline;
}

/// <summary>A job's validated settings, and the occurrences that follow from them.</summary>
internal sealed partial class Schedule
{
    // Less than the 512 bytes of a lock name, because the start record's name appends the due time.
    private const int MaxNameBytes = 480;
    private static readonly TimeSpan Minute = TimeSpan.FromMinutes(1), Hour = TimeSpan.FromHours(1), Day = TimeSpan.FromDays(1);

    private readonly CronExpression expression;

    public Schedule(Type jobType, string name, string cron, ScheduledJobOptions options)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        ArgumentException.ThrowIfNullOrWhiteSpace(cron);
        ArgumentNullException.ThrowIfNull(options.TimeZone);
        if (Encoding.UTF8.GetByteCount(name) > MaxNameBytes || name.StartsWith("pawl:", StringComparison.Ordinal))
            throw new ArgumentException(
                $"The name '{Printable.Escape(name)}' must have at most {MaxNameBytes} bytes, and not start with 'pawl:'.", nameof(name));
        if (options.MinHold < TimeSpan.FromSeconds(1))
            throw new ArgumentException($"MinHold of job '{Printable.Escape(name)}' is {options.MinHold}, but must be at least 1 s.");
        (JobType, Name, Options, Identity) = (jobType, name, options, new(jobType));
        var fields = cron.Split([' ', '\t'], StringSplitOptions.RemoveEmptyEntries);
        if (fields is [.., "?", _, var weekdays] && fields.Length <= 6 && NumericWeekday().IsMatch(weekdays))
        {
            throw new ArgumentException(
                $"The schedule '{cron}' of job '{Printable.Escape(name)}' has Quartz's '?' and the numeric weekday '{weekdays}'."
                + " 1 means Sunday in Quartz, but Monday in cron. Write weekdays as names, such as MON-FRI.", nameof(cron));
        }
        try
        {
            expression = CronExpression.Parse(cron, fields.Length == 6 ? CronFormat.IncludeSeconds : CronFormat.Standard);
            RefuseDayWithWeekday(cron, fields);
            // Compute one occurrence now, so that an impossible date or an invalid hold time throws at registration.
            After(DateTimeOffset.UnixEpoch);
        }
        catch (FormatException error)
        {
            throw new ArgumentException($"The schedule '{cron}' of job '{Printable.Escape(name)}' is invalid. {error.Message} A schedule has"
                + " five fields, such as '0 2 * * *', or six that begin with the second. A field for the year is not supported.", nameof(cron), error);
        }
        // Each schedule has its own checkpoint. Otherwise a changed schedule would catch up on a run that was never due,
        // and a longer MinHold would trust start records that have expired.
        var settings = string.Create(CultureInfo.InvariantCulture, $"{string.Join(' ', fields)}\n{options.TimeZone.Id}\n{options.MinHold?.Ticks}");
        CheckpointLock = new($"{name}:next-{Hash(settings)}") { MinHold = Checkpoint.Lifetime, MaxHold = Timeout.InfiniteTimeSpan, Reentrant = false };
    }

    public Type JobType { get; }
    public string Name { get; }
    public ScheduledJobOptions Options { get; }
    public JobIdentity Identity { get; }

    /// <summary>The lock whose label is the job's <see cref="Checkpoint"/>.</summary>
    public LockRequest CheckpointLock { get; }

    /// <summary>Returns 8 hex digits that are the same in every process.</summary>
    public static string Hash(string text) => Convert.ToHexString(SHA256.HashData(Encoding.UTF8.GetBytes(text)), 0, 4);

    /// <summary>
    /// Returns the occurrences from <paramref name="first"/> up to <paramref name="now"/> whose start records cannot
    /// have expired yet, oldest first.
    /// </summary>
    public IEnumerable<Occurrence> Recent(DateTimeOffset now, DateTimeOffset? first)
    {
        var oldest = now - (Options.MinHold ?? Hour);
        for (var each = After(first > oldest ? first.Value.AddTicks(-1) : oldest); each.Due <= now; each = After(each.Due))
        {
            if (now < each.RecordExpiry)
                yield return each;
        }
    }

    public Occurrence After(DateTimeOffset time)
    {
        var due = DueAfter(time);
        var next = DueAfter(due);
        var record = new LockRequest($"{Name}:{due.UtcDateTime:s}Z")
        {
            MinHold = Options.MinHold ?? Clamp(2 * (next - due), Minute, Hour),
            // This lock is held while the instance waits for the previous run to end. The provider's default maximum
            // hold time could end it during that wait.
            MaxHold = Timeout.InfiniteTimeSpan,
            Reentrant = false,
            Label = Identity.Label,
        };
        // By default, a run may last until the occurrence after the next one. Twice the time to the next occurrence
        // would be too long before a gap in the schedule. For a job that runs hourly in office hours, a run that hangs
        // on Friday evening would keep the lock until about Wednesday night.
        var maxHold = Options.MaxHold ?? Clamp(DueAfter(next) - due, Day, 30 * Day);
        return new(due, next, record, new(Name) { MaxHold = maxHold });
    }

    /// <summary>Unix cron runs such a job on days that match either field, but Cronos only on days that match both.</summary>
    private void RefuseDayWithWeekday(string cron, string[] fields)
    {
        if (fields is not [.. var time, var day, var month, var weekday] || IsAny(day) || IsAny(weekday))
            return;
        var prefix = string.Join(' ', time);
        throw new ArgumentException(
            $"The schedule '{cron}' of job '{Printable.Escape(Name)}' is ambiguous, because it restricts both the day of the month and the"
            + $" weekday. To run on days that match either, as in Unix cron, register two jobs: '{prefix} {day} {month} *' and"
            + $" '{prefix} * {month} {weekday}'. For a day such as the first Friday of the month, write '{prefix} * {month} FRI#1'."
            + " For other days that match both, keep one field, and let the job check run.DueTime.", nameof(cron));

        static bool IsAny(string field) => field is "*" or "?" or "*/1";
    }

    /// <summary>
    /// Matches a weekday that is written as a number, which means different days in cron and in Quartz. A number after
    /// '#' or '/' does not match, because it is a count, and means the same in both.
    /// </summary>
    [GeneratedRegex("(^|[,-])[0-9]")]
    private static partial Regex NumericWeekday();

    private DateTimeOffset DueAfter(DateTimeOffset time) =>
        expression.GetNextOccurrence(time, Options.TimeZone) ?? throw new FormatException("That date does not exist.");

    public static TimeSpan Clamp(TimeSpan value, TimeSpan min, TimeSpan max) => new(Math.Clamp(value.Ticks, min.Ticks, max.Ticks));
}
