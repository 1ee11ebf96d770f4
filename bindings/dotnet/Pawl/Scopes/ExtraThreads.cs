namespace Pawl;

/// <summary>Replaces the pool threads that are blocked in <c>RunAndHold</c>, by raising the pool's minimum.</summary>
/// <remarks>
/// The holder of a scoped lock needs a pool thread after its work, to commit and release. If waiters block all threads,
/// the pool adds only a few per second, and gives those to further waiters.
/// </remarks>
internal static class ExtraThreads
{
    /// <summary>A process aborts if it cannot create a pool thread, and a container may allow only a few hundred.</summary>
    public const int Limit = 100;

    private static readonly object StateLock = new();
    private static int count, applicationMinimum, currentMinimum;

    /// <summary>Returns false at the limit. Otherwise, call <see cref="Remove"/> after the wait.</summary>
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
            if (minimum != currentMinimum) // the application has set it
                applicationMinimum = currentMinimum = minimum;
            if (ThreadPool.SetMinThreads(applicationMinimum + count, completionPorts)) // refused if the runtime's configuration fixes it
                currentMinimum = applicationMinimum + count;
            return true;
        }
    }
}
