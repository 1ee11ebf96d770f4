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
/// access, and the failure of any other store, throw <see cref="LockStoreException"/>.
/// </remarks>
/// <param name="locks">The provider to use. It is not disposed.</param>
public sealed class PawlDistributedSynchronizationProvider(ILockProvider locks)
    : IDistributedLockProvider, IDistributedReaderWriterLockProvider, IDistributedSemaphoreProvider
{
    private const int MaxNameBytes = 256; // what the longest prefix leaves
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
        var key = name + ".rw"; // as in DistributedLock.Redis, it is independent of the plain lock of that name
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

    /// <summary>Keeps an ordinary name, so that the lock also excludes DistributedLock.Redis. Hashes any other.</summary>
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
