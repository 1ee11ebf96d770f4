namespace Pawl;

/// <summary>The settings of one leader service.</summary>
public sealed class LeaderServiceOptions
{
    /// <summary>
    /// The lease of the leader's lock, which is the longest time that the other instances wait after the leader has
    /// crashed: 100 ms to 1 hour. Default: <see cref="PawlOptions.Lease"/>.
    /// </summary>
    public TimeSpan? Lease { get; set; }

    /// <summary>The key that was passed to <c>AddKeyedPawl</c>. Null selects the provider of <c>AddPawl</c>.</summary>
    public string? Provider { get; set; }
}
