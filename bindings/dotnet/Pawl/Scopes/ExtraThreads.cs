namespace Pawl.Scopes;

/// <summary>
/// Raises the thread pool's minimum size by one for each pool thread that is blocked in <c>RunAndHold</c>.
/// </summary>
/// <remarks>
/// The holder of a scoped lock needs a pool thread after its work, to commit and release. If waiters block all threads,
/// the pool adds only a few per second, and further waiters take those. The holder could then not release the lock that
/// they all wait for.
/// </remarks>
internal static class ExtraThreads
{
    /// <summary>
    /// The most threads to add. A container may allow only a few hundred threads, and .NET aborts the process if it
    /// cannot create a pool thread.
    /// </summary>
    public const int Limit = 100;

    private static readonly Lock StateLock = new();

    // The number of blocked threads, the pool's minimum without them, and the minimum that this class last set or saw.
    private static int count, applicationMinimum, currentMinimum;

    /// <summary>
    /// Raises the pool's minimum by one thread, or returns false if <see cref="Limit"/> is reached. After a success,
    /// call <see cref="Remove"/> when the wait has ended.
    /// </summary>
    public static bool TryAdd() => TryChange(+1);

    public static void Remove() => TryChange(-1);

    private static bool TryChange(int change)
    {
        lock (StateLock)
        {
            if (count + change > Limit)
                return false;
            count += change;
            ThreadPool.GetMinThreads(out var minimum, out var completionPorts);
            // A minimum that this class did not set comes from the application. Add the extra threads on top of it.
            if (minimum != currentMinimum)
                applicationMinimum = currentMinimum = minimum;
            // SetMinThreads fails if the runtime configuration has fixed the minimum.
            if (ThreadPool.SetMinThreads(applicationMinimum + count, completionPorts))
                currentMinimum = applicationMinimum + count;
            return true;
        }
    }
}
