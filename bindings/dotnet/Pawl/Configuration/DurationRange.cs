using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>The valid range of a duration option, such as <c>Lease</c>.</summary>
/// <remarks>
/// libpawl checks the same ranges, but its error messages cannot name the .NET property that is wrong.
/// </remarks>
internal sealed record DurationRange(TimeSpan Min, TimeSpan Max, bool AllowsInfinite = false)
{
    private static readonly TimeSpan ShortestLease = TimeSpan.FromMilliseconds(Native.LEASE_MIN_MS);
    private static readonly TimeSpan LongestHold = TimeSpan.FromMilliseconds(Native.MAX_HOLD_MAX_MS);

    public static readonly DurationRange
        Lease = new(ShortestLease, TimeSpan.FromMilliseconds(Native.LEASE_MAX_MS)),
        Wait = new(TimeSpan.Zero, TimeSpan.FromMilliseconds(Native.WAIT_MAX_MS), AllowsInfinite: true),
        MaxHold = new(ShortestLease, LongestHold, AllowsInfinite: true),
        MinHold = new(TimeSpan.Zero, LongestHold),
        Grace = new(TimeSpan.Zero, TimeSpan.FromMinutes(1));

    /// <summary>
    /// Returns the value if it is null or in range, and throws otherwise. If the range allows an infinite duration,
    /// <c>TimeSpan.MaxValue</c> is returned as <c>Timeout.InfiniteTimeSpan</c>.
    /// </summary>
    public TimeSpan? Check(TimeSpan? value, [CallerMemberName] string name = "")
    {
        if (AllowsInfinite && (value == Timeout.InfiniteTimeSpan || value == TimeSpan.MaxValue))
            return Timeout.InfiniteTimeSpan;
        if (value < Min || value > Max)
        {
            throw new ArgumentOutOfRangeException(name,
                $"{name} is {value}, but must be {Min} to {Max}{(AllowsInfinite ? ", or infinite" : "")}.");
        }
        return value;
    }

    /// <summary>
    /// Throws if the lease is longer than the maximum hold time. If only one of the two is set, there is nothing to
    /// check, because libpawl adjusts the default of the other to fit.
    /// </summary>
    public static void CheckLeaseFits(TimeSpan? lease, TimeSpan? maxHold)
    {
        if (lease > maxHold && maxHold != Timeout.InfiniteTimeSpan)
            throw new ArgumentOutOfRangeException(
                nameof(Lease), $"Lease is {lease}, but must not exceed MaxHold, {maxHold}.");
    }
}
