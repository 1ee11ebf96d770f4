using System.Collections.ObjectModel;

namespace Pawl;

/// <summary>Shows and force-releases locks, whichever process holds them, and checks the store. Thread-safe.</summary>
/// <remarks>
/// Names do not include <see cref="PawlOptions.Prefix"/>. Every method can throw <see cref="LockStoreException"/> and
/// <see cref="LockUsageException"/>. A cancellation token ends the wait for a result, but not the request.
/// </remarks>
public interface ILockAdmin
{
    /// <summary>The address of the store, without its secrets.</summary>
    string Address { get; }

    /// <summary>Gets the holders and waiters of a lock, or null if nobody holds it.</summary>
    Task<LockInfo?> InspectAsync(string name, CancellationToken cancellationToken = default);

    /// <summary>Lists the held locks, sorted by name. It scans the store, so keep it out of hot paths.</summary>
    /// <param name="pattern">A glob with <c>*</c>, <c>?</c> and <c>[...]</c>.</param>
    /// <param name="maxKeys">Stops after about this many keys of the store, locks or not. 0 means no limit.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    Task<LockList> ListAsync(string pattern = "*", int maxKeys = 0, CancellationToken cancellationToken = default);

    /// <summary>Ends a lock. Its holder is notified at its next renewal, or at once if it uses this provider.</summary>
    /// <param name="name">The lock name.</param>
    /// <param name="immediately">
    /// False revokes the lock: it becomes free when its holder releases it or its lease ends. True frees it now, so
    /// that the next holder may run beside the old one.
    /// </param>
    /// <param name="fencingToken">Acts only on the holder with this token. Null selects all holders.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    /// <returns>False if there was no such holder.</returns>
    Task<bool> ForceReleaseAsync(
        string name, bool immediately = false, long? fencingToken = null, CancellationToken cancellationToken = default);

    /// <summary>Checks whether the store is configured safely for locks, as <c>pawl doctor</c> does.</summary>
    /// <remarks>It sends about 50 requests to each server, and writes a temporary key.</remarks>
    /// <param name="production">Also requires TLS and a password, and warns if a safety check cannot run.</param>
    /// <param name="readOnly">Skips the checks that write.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    /// <returns>The report, whatever it finds. If no server can be checked, the method throws.</returns>
    Task<StoreReport> DiagnoseAsync(bool production = false, bool readOnly = false, CancellationToken cancellationToken = default);
}

/// <summary>How a lock is held.</summary>
public enum LockMode
{
    /// <summary>One owner.</summary>
    Exclusive,

    /// <summary>Any number of readers, but no exclusive owner.</summary>
    Shared,

    /// <summary>Up to a limit of owners.</summary>
    Semaphore,
}

/// <summary>The result of <see cref="ILockAdmin.ListAsync"/>.</summary>
public sealed class LockList(IList<LockInfo> locks) : ReadOnlyCollection<LockInfo>(locks)
{
    /// <summary>True if locks may be missing: the scan stopped at its limit of keys, or <see cref="MayMissShards"/> is true.</summary>
    public bool IsTruncated { get; init; }

    /// <summary>True if the shards behind a proxy could not all be scanned.</summary>
    public bool MayMissShards { get; init; }

    /// <summary>The number of locks that are left out, because a newer version of pawl wrote them.</summary>
    public int UnreadableCount { get; init; }
}

/// <summary>A snapshot of a held lock.</summary>
public sealed class LockInfo
{
    /// <summary>The lock name.</summary>
    public required string Name { get; init; }

    /// <summary>How the lock is held.</summary>
    public LockMode Mode { get; init; }

    /// <summary>The number of holders allowed at once, or null for a shared lock.</summary>
    public int? Limit { get; init; }

    /// <summary>True if the key was not written by pawl, but by another lock library, for example.</summary>
    public bool IsForeign { get; init; }

    /// <summary>The first 100 holders.</summary>
    public IReadOnlyList<LockHolder> Holders { get; init; } = [];

    /// <summary>The number of all holders.</summary>
    public int HolderCount { get; init; }

    /// <summary>The number of callers in the store's wait queue. More can be waiting inside their providers.</summary>
    public int WaiterCount { get; init; }

    /// <summary>The first 100 of those callers, in queue order.</summary>
    public IReadOnlyList<LockWaiter> Waiters { get; init; } = [];
}

/// <summary>What a snapshot shows about a holder. These are the states of <c>pawl ls</c>.</summary>
public enum LockHolderState
{
    /// <summary>Its renewals are on time. Its work may still be hung.</summary>
    Healthy,

    /// <summary>It has no watchdog, and ends with its lease.</summary>
    FixedLease,

    /// <summary>Released, but kept for its minimum hold time.</summary>
    MinHold,

    /// <summary>Not a pawl lock: another client's lock, or application data.</summary>
    Foreign,

    /// <summary>Near or past its maximum hold time.</summary>
    Ending,

    /// <summary>Force-released, but it has not yet ended.</summary>
    Revoked,

    /// <summary>Ended, but a PostgreSQL transaction that checked it is still open.</summary>
    InTransaction,

    /// <summary>A renewal is overdue: its process is dead, paused or disconnected.</summary>
    Late,

    /// <summary>The lock has more holders than its limit.</summary>
    Corrupt,

    /// <summary>The lock stays taken until somebody deletes it.</summary>
    NoExpiry,
}

/// <summary>A caller in a lock's wait queue.</summary>
public sealed class LockWaiter
{
    /// <summary>The text of its <see cref="LockOwner"/>, which ends with the label or trace id.</summary>
    public required string Owner { get; init; }

    /// <summary>The name of its machine.</summary>
    public string Host { get; init; } = "";

    /// <summary>Its process id on that machine.</summary>
    public long ProcessId { get; init; }

    /// <summary>How it wants to hold the lock.</summary>
    public LockMode Mode { get; init; }

    /// <summary>The time since it asked for the lock.</summary>
    public TimeSpan WaitingFor { get; init; }
}

/// <summary>One holder of a lock. For a foreign lock, an unknown value is empty, zero or null.</summary>
public sealed class LockHolder
{
    /// <summary>The text of its <see cref="LockOwner"/>, which ends with the label or trace id.</summary>
    public required string Owner { get; init; }

    /// <summary>The name of its machine.</summary>
    public string Host { get; init; } = "";

    /// <summary>Its process id on that machine.</summary>
    public long ProcessId { get; init; }

    /// <summary>Whether it is healthy, and otherwise what is wrong.</summary>
    public LockHolderState State { get; init; }

    /// <summary>How many acquires of this owner are not yet released.</summary>
    public long HoldCount { get; init; }

    /// <summary>False if it has no maximum hold time, so that hung work keeps the lock forever.</summary>
    public bool HasMaxHold { get; init; }

    /// <summary>Its fencing token.</summary>
    public long FencingToken { get; init; }

    /// <summary>The time since the grant.</summary>
    public TimeSpan? HeldFor { get; init; }

    /// <summary>The full length of its lease.</summary>
    public TimeSpan? Lease { get; init; }

    /// <summary>The time until its lease ends, or null if it never does.</summary>
    public TimeSpan? Remaining { get; init; }

    /// <summary>True if it was force-released, and has not yet ended.</summary>
    public bool IsRevoked { get; init; }
}
