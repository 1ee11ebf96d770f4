using System.Globalization;

namespace Pawl.Scheduling;

/// <summary>
/// What the instances of a job leave in the store for those that start later. It is the label of a lock that has been
/// released, but stays taken for its minimum hold time. The format is in docs/install.md.
/// </summary>
/// <param name="Next">The first due time whose run has been neither started nor reported as missed.</param>
/// <param name="History">
/// The store's history, as read before <paramref name="Next"/>. While the store still has this history, it cannot have
/// lost the start record of that run or of a later one. Empty if the store cannot tell.
/// </param>
internal sealed record Checkpoint(DateTimeOffset Next, string History)
{
    /// <summary>How long the store keeps a checkpoint.</summary>
    public static readonly TimeSpan Lifetime = TimeSpan.FromDays(7);

    private const string TimeFormat = "yyyy-MM-dd'T'HH:mm:ss'Z'";

    public string Label => $"{Next.UtcDateTime.ToString(TimeFormat, CultureInfo.InvariantCulture)}/{History}";

    public static Checkpoint? Of(LockHolder? holder) =>
        holder?.Owner.Split(':', 2) is [_, var label] && label.Split('/') is [var time, var history]
        && DateTimeOffset.TryParseExact(time, TimeFormat, CultureInfo.InvariantCulture, DateTimeStyles.AssumeUniversal, out var next)
            ? new(next, history)
            : null;
}
