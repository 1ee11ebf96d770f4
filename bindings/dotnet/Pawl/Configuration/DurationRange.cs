using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>The valid values of a duration. libpawl checks them too, but does not know the property names.</summary>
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

    /// <summary>Returns the value if it is null or valid.</summary>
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

    /// <summary>If only one of the two is set, libpawl adapts the other.</summary>
    public static void CheckLeaseFits(TimeSpan? lease, TimeSpan? maxHold)
    {
        if (lease > maxHold && maxHold != Timeout.InfiniteTimeSpan)
            throw new ArgumentOutOfRangeException(
                nameof(Lease), $"Lease is {lease}, but must not exceed MaxHold, {maxHold}.");
    }
}
