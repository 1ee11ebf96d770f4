using System.Collections.ObjectModel;

namespace Pawl;

/// <summary>Shows and force-releases locks, whichever process holds them, and checks the store. Thread-safe.</summary>
/// <remarks>
/// Lock names are given and returned without <see cref="PawlOptions.Prefix"/>. Every method can throw
/// <see cref="LockStoreException"/> and <see cref="LockUsageException"/>. A cancellation token only ends the wait for
/// the result: the store may still execute the request.
/// </remarks>
public interface ILockAdmin
{
    /// <summary>The address of the store, without its secrets.</summary>
    string Address { get; }

    /// <summary>Gets the holders and waiters of a lock, or null if nobody holds it.</summary>
    Task<LockInfo?> InspectAsync(string name, CancellationToken cancellationToken = default);

    /// <summary>Lists the held locks, sorted by name. It scans the store, so keep it out of hot paths.</summary>
    /// <param name="pattern">A glob with <c>*</c>, <c>?</c> and <c>[...]</c>.</param>
    /// <param name="options">Null scans the whole store.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    Task<LockList> ListAsync(string pattern = "*", LockListOptions? options = null, CancellationToken cancellationToken = default);

    /// <summary>
    /// Takes a lock away from its holder. The holder is notified at its next renewal, or at once if it uses this
    /// provider.
    /// </summary>
    /// <param name="name">The lock name.</param>
    /// <param name="options">Null revokes the lock of all holders, without freeing it at once.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    /// <returns>False if nobody held the lock, or no holder had the given fencing token.</returns>
    /// <exception cref="LockStoreException">
    /// The request failed, or the lock cannot be freed yet, as during a recovery period of Redis. The message says until when.
    /// </exception>
    Task<bool> ForceReleaseAsync(
        string name, ForceReleaseOptions? options = null, CancellationToken cancellationToken = default);

    /// <summary>Checks whether the store is configured safely for locks, as <c>pawl doctor</c> does.</summary>
    /// <remarks>It sends about 50 requests to each server, and writes a temporary key.</remarks>
    /// <param name="options">Null runs all checks, without the stricter rules for production.</param>
    /// <param name="cancellationToken">Ends the wait for the result.</param>
    /// <returns>The report, even if some checks failed. The method throws if no server can be checked at all.</returns>
    Task<StoreReport> DiagnoseAsync(DiagnoseOptions? options = null, CancellationToken cancellationToken = default);
}

/// <summary>How a lock is held.</summary>
public enum LockMode
{
    /// <summary>Only one owner holds the lock at a time.</summary>
    Exclusive,

    /// <summary>Any number of readers, but no exclusive owner.</summary>
    Shared,

    /// <summary>Several owners hold the lock at once, up to a limit.</summary>
    Semaphore,
}

/// <summary>The result of <see cref="ILockAdmin.ListAsync"/>.</summary>
public sealed class LockList(IList<LockInfo> locks) : ReadOnlyCollection<LockInfo>(locks)
{
    /// <summary>
    /// True if locks may be missing: the scan stopped at its limit of keys, or <see cref="MayMissShards"/> is true.
    /// </summary>
    public bool IsTruncated { get; init; }

    /// <summary>
    /// True if locks may be missing, because the store is behind a sharding proxy and not all of its shards could be
    /// scanned.
    /// </summary>
    public bool MayMissShards { get; init; }

    /// <summary>
    /// The number of locks that are missing from the list, because a newer version of pawl wrote them in a format that
    /// this version cannot read.
    /// </summary>
    public int UnreadableCount { get; init; }

    /// <summary>Whether pawl has left any data in the store under the provider's prefix.</summary>
    internal StoreTraces Traces { get; init; }
}

/// <summary>The values of libpawl's <c>enum pawl_traces</c>.</summary>
internal enum StoreTraces { Unknown, Found, None, NoFolder }

/// <summary>A snapshot of a held lock.</summary>
public sealed class LockInfo
{
    /// <summary>The lock name.</summary>
    public required string Name { get; init; }

    /// <summary>The bytes of the name if they are not UTF-8, so that <see cref="Name"/> is inexact. Otherwise null.</summary>
    internal byte[]? RawName { get; init; }

    /// <summary>The name as the store has it.</summary>
    internal byte[] NameBytes => RawName ?? System.Text.Encoding.UTF8.GetBytes(Name);

    /// <summary>How the lock is held.</summary>
    public LockMode Mode { get; init; }

    /// <summary>The number of holders allowed at once, or null for a shared lock.</summary>
    public int? Limit { get; init; }

    /// <summary>True if the key was not written by pawl, but by another lock library, for example.</summary>
    public bool IsForeign { get; init; }

    /// <summary>True if Redis has evicted the lock's key. The lock is still held.</summary>
    public bool IsEvicted { get; init; }

    /// <summary>True if only a minority of a Redlock's servers has shown the holder, so that the lock may be free.</summary>
    internal bool IsUnconfirmed { get; init; }

    /// <summary>The first 100 holders.</summary>
    public IReadOnlyList<LockHolder> Holders { get; init; } = [];

    /// <summary>The total number of holders, including those beyond the 100 in <see cref="Holders"/>.</summary>
    public int HolderCount { get; init; }

    /// <summary>
    /// The number of callers in the store's wait queue. More callers may be waiting, because each provider queues only
    /// some of its waiters for a name in the store, and keeps the rest in its own process.
    /// </summary>
    public int WaiterCount { get; init; }

    /// <summary>The first 100 callers in the store's wait queue, in queue order.</summary>
    public IReadOnlyList<LockWaiter> Waiters { get; init; } = [];
}

/// <summary>The condition of a lock holder at the time of a snapshot. <c>pawl ls</c> shows the same states.</summary>
/// <remarks>The order of the values has no meaning, and later versions may add states.</remarks>
public enum LockHolderState
{
    /// <summary>The holder renews its lease on time. This does not prove that its work is making progress.</summary>
    Healthy,

    /// <summary>The holder has disabled automatic renewal, so the lock ends when its lease expires.</summary>
    FixedLease,

    /// <summary>
    /// The holder has released the lock or crashed, but the lock stays taken until its minimum hold time has passed.
    /// </summary>
    MinHold,

    /// <summary>The key was not written by pawl. It is the lock of another library, or application data.</summary>
    Foreign,

    /// <summary>The holder is near or past its maximum hold time.</summary>
    Ending,

    /// <summary>The lock was force-released. It stays taken until the holder releases it or its lease ends.</summary>
    Revoked,

    /// <summary>
    /// The hold has ended, but a PostgreSQL transaction that checked it with <c>AssertHeld</c> is still open. Nobody
    /// else gets the lock until that transaction ends.
    /// </summary>
    InTransaction,

    /// <summary>A renewal is overdue: the holder's process is dead, paused or disconnected.</summary>
    Late,

    /// <summary>The lock has more holders than its limit.</summary>
    Corrupt,

    /// <summary>The lock has no expiry, so it stays taken until somebody deletes it.</summary>
    NoExpiry,

    /// <summary>
    /// Redis has evicted the lock, and pawl has no copy of it, so its holders are unknown. The lock stays busy for at
    /// most <see cref="LockHolder.Remaining"/>.
    /// </summary>
    Evicted,
}

/// <summary>A caller in a lock's wait queue.</summary>
public sealed class LockWaiter
{
    /// <summary>
    /// The waiter's <see cref="LockOwner"/> as text. It ends with the label or trace id, if there is one.
    /// </summary>
    public required string Owner { get; init; }

    /// <summary>The name of the waiter's machine.</summary>
    public string Host { get; init; } = "";

    /// <summary>The id of the waiter's process.</summary>
    public long ProcessId { get; init; }

    /// <summary>The mode in which the waiter wants to hold the lock.</summary>
    public LockMode Mode { get; init; }

    /// <summary>How long the waiter has been waiting for the lock.</summary>
    public TimeSpan WaitingFor { get; init; }
}

/// <summary>
/// One holder of a lock. If another library wrote the lock, the values that pawl cannot determine are empty, zero or
/// null.
/// </summary>
public sealed class LockHolder
{
    /// <summary>
    /// The holder's <see cref="LockOwner"/> as text. It ends with the label or trace id, if there is one.
    /// </summary>
    public required string Owner { get; init; }

    /// <summary>The name of the holder's machine.</summary>
    public string Host { get; init; } = "";

    /// <summary>The id of the holder's process.</summary>
    public long ProcessId { get; init; }

    /// <summary>Whether the holder is healthy, and otherwise what is wrong.</summary>
    public LockHolderState State { get; init; }

    /// <summary>How many acquires of this owner are not yet released.</summary>
    public long HoldCount { get; init; }

    /// <summary>
    /// False if the holder has no maximum hold time. If its work hangs, it then keeps the lock forever.
    /// </summary>
    public bool HasMaxHold { get; init; }

    /// <summary>
    /// True if the holder has set no <c>MaxHold</c>, has held the lock for over 180 s, and somebody else wants the lock.
    /// Its work may hang.
    /// </summary>
    public bool IsLongHold { get; init; }

    /// <summary>The holder's fencing token.</summary>
    public long FencingToken { get; init; }

    /// <summary>The time since the holder acquired the lock.</summary>
    public TimeSpan? HeldFor { get; init; }

    /// <summary>The full length of the holder's lease.</summary>
    public TimeSpan? Lease { get; init; }

    /// <summary>
    /// The time until the holder's lease expires unless it is renewed. Null if the lock has no expiry.
    /// </summary>
    public TimeSpan? Remaining { get; init; }

    /// <summary>
    /// True if the lock was force-released, but stays taken until this holder releases it or its lease ends.
    /// </summary>
    public bool IsRevoked { get; init; }
}
