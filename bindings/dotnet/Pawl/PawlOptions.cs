namespace Pawl;

/// <summary>
/// The settings of a provider. Connection timeouts and TLS are not set here, but in the store's URL or connection
/// string.
/// </summary>
/// <remarks>A duration that is out of range throws <see cref="ArgumentOutOfRangeException"/> when it is set.</remarks>
public sealed class PawlOptions
{
    /// <summary>Prepended to every lock name. Applications that share locks must use the same prefix.</summary>
    public string? Prefix { get; set; }

    /// <summary>
    /// The time to live of a lock, which is renewed automatically. If the holder crashes, the lock becomes free within
    /// this time. 100 ms to 1 hour. Default 30 s.
    /// </summary>
    public TimeSpan? Lease { get; set => field = DurationRange.Lease.Check(value); }

    /// <summary>
    /// How long <see cref="ILockProvider.AcquireAsync"/> waits if it is given no timeout. Default 5 s.
    /// </summary>
    public TimeSpan? WaitTimeout { get; set => field = DurationRange.Wait.Check(value); }

    /// <summary>
    /// The maximum hold time, which keeps hung work from holding a lock forever. After it,
    /// <see cref="ILockHandle.LostToken"/> is canceled. 100 ms to 30 days, or <see cref="Timeout.InfiniteTimeSpan"/>.
    /// A value below the default lease shortens that lease too. The default is 180 s in a running HTTP request and for
    /// a handle that was dropped without its disposal, and otherwise 24 hours.
    /// </summary>
    public TimeSpan? MaxHold { get; set => field = DurationRange.MaxHold.Check(value); }

    /// <summary>
    /// The time that work gets to stop after <see cref="MaxHold"/>, before its lock is released by force: 0 to 60 s,
    /// capped at a third of the lease. Default 5 s.
    /// </summary>
    public TimeSpan? Grace { get; set => field = DurationRange.Grace.Check(value); }

    /// <summary>Supplies a short-lived password, such as a Microsoft Entra or AWS IAM token.</summary>
    /// <remarks>
    /// It is called at the start, halfway to the password's expiry, and after the store has rejected the password. If
    /// it throws or takes more than 30 s, the failure is logged and the previous password stays in use until a retry.
    /// </remarks>
    public Func<CancellationToken, ValueTask<StoreCredentials>>? Credentials { get; set; }
}

/// <summary>The result of <see cref="PawlOptions.Credentials"/>.</summary>
/// <param name="password">The password or access token.</param>
public sealed class StoreCredentials(string password)
{
    internal string Password { get; } = password ?? throw new ArgumentNullException(nameof(password));

    /// <summary>The user name. Unless it is empty, it overrides the one in the store's URL or connection string.</summary>
    public string? UserName { get; init; }

    /// <summary>
    /// When the password expires. If null, <see cref="PawlOptions.Credentials"/> is called once a minute.
    /// </summary>
    public DateTimeOffset? ExpiresOn { get; init; }
}
