using System.Runtime.InteropServices;
using System.Security.Cryptography;
using System.Text;
using Medallion.Threading;

namespace Pawl.DistributedLock;

/// <summary>DistributedLock's locks, reader-writer locks and semaphores, on a pawl store. Thread-safe.</summary>
/// <remarks>
/// It follows DistributedLock's rules: locks are not reentrant and have no maximum hold time, an acquire without a
/// timeout waits forever, a timeout throws <see cref="TimeoutException"/>, and any string is a valid name. If Redis is
/// unavailable or recovering for the whole timeout, the lock counts as not acquired, and a warning is logged. Denied
/// access, and the failure of any other store, throw <see cref="LockStoreException"/>. Unlike in DistributedLock, an
/// exclusive lock that is disposed inside a <c>TransactionScope</c> or an EF Core transaction is held until that
/// transaction has ended.
/// </remarks>
/// <param name="locks">The provider to use. It is not disposed.</param>
public sealed class PawlDistributedSynchronizationProvider(ILockProvider locks)
    : IDistributedLockProvider, IDistributedReaderWriterLockProvider, IDistributedSemaphoreProvider
{
    // The longest name that still fits into pawl's limit of 512 bytes together with the longest possible prefix.
    private const int MaxNameBytes = 256;
    private const string HashPrefix = "sha256:";

    private readonly ILockProvider locks = locks ?? throw new ArgumentNullException(nameof(locks));

    /// <inheritdoc/>
    public IDistributedLock CreateLock(string name) => new AdaptedLock(locks, name, CreateRequest(name));

    /// <inheritdoc/>
    public IDistributedSemaphore CreateSemaphore(string name, int maxCount)
    {
        ArgumentOutOfRangeException.ThrowIfNegativeOrZero(maxCount);
        return new AdaptedLock(locks, name, CreateRequest(name, limit: maxCount));
    }

    /// <inheritdoc/>
    public IDistributedReaderWriterLock CreateReaderWriterLock(string name)
    {
        ArgumentNullException.ThrowIfNull(name);
        // The suffix keeps a reader-writer lock independent of the plain lock with the same name, as in
        // DistributedLock.Redis.
        var key = name + ".rw";
        return new AdaptedReaderWriterLock(
            new(locks, name, CreateRequest(key, shared: true)), new(locks, name, CreateRequest(key)));
    }

    private static LockRequest CreateRequest(string name, bool shared = false, int? limit = null) => new(ToStoreName(name))
    {
        Shared = shared,
        Limit = limit,
        Reentrant = false,
        MaxHold = Timeout.InfiniteTimeSpan,
    };

    /// <summary>
    /// Maps any string to a valid pawl lock name. An ordinary name is unchanged, so that pawl and DistributedLock.Redis
    /// use the same key and exclude each other. A name that is empty, too long, reserved or not valid text is replaced
    /// by its hash.
    /// </summary>
    private static string ToStoreName(string name)
    {
        ArgumentNullException.ThrowIfNull(name);
        var utf8 = Encoding.UTF8.GetBytes(name);
        var isOrdinary = utf8.Length is > 0 and <= MaxNameBytes && !name.Contains('\0')
            && Encoding.UTF8.GetString(utf8) == name
            && !name.StartsWith("pawl:", StringComparison.Ordinal)
            && !name.StartsWith(HashPrefix, StringComparison.Ordinal);
        return isOrdinary ? name : HashPrefix + Convert.ToHexString(SHA256.HashData(MemoryMarshal.AsBytes(name.AsSpan())));
    }
}
