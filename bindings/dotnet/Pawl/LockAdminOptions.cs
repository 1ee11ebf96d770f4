namespace Pawl;

/// <summary>The options of <see cref="ILockAdmin.ListAsync"/>.</summary>
public sealed class LockListOptions
{
    /// <summary>
    /// Stops the scan after about this many keys of the store, including keys that are not locks. It must not be
    /// negative. The default, 0, means no limit.
    /// </summary>
    public int MaxKeys { get; init; }

    /// <summary>Whether an empty list gets <see cref="LockList.Traces"/>.</summary>
    internal bool FindsTraces { get; init; }
}

/// <summary>The options of <see cref="ILockAdmin.ForceReleaseAsync"/>.</summary>
public sealed class ForceReleaseOptions
{
    /// <summary>
    /// False, the default, revokes the lock: it can no longer be renewed, and becomes free when its holder releases it
    /// or its lease ends. True frees it now, so the next holder may run at the same time as the old one.
    /// </summary>
    public bool Immediately { get; init; }

    /// <summary>Acts only on the holder with this token, which must be positive. Null selects all holders.</summary>
    public long? FencingToken { get; init; }
}

/// <summary>The options of <see cref="ILockAdmin.DiagnoseAsync"/>.</summary>
public sealed class DiagnoseOptions
{
    /// <summary>
    /// Applies stricter rules. For example, warns if TLS or a password is missing, or if a safety check cannot run.
    /// </summary>
    public bool Production { get; init; }

    /// <summary>Skips the checks that write.</summary>
    public bool ReadOnly { get; init; }
}
