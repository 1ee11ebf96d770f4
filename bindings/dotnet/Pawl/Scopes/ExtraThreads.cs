namespace Pawl;

/// <summary>Blocks a waiter without taking a thread away from the thread pool.</summary>
/// <remarks>
/// After its work, a holder often needs a pool thread to commit and release. If waiters block all threads, the pool
/// adds only a few per second, and gives those to further waiters. So each waiter raises the pool's minimum by one.
/// </remarks>
internal static class BlockingWait
{
    private const int MaxExtraThreads = 1000, UncontendedMs = 1;

    private static readonly object Sync = new();
    private static int waiters, applicationMinimum, currentMinimum;

    /// <summary>Returns false at the timeout.</summary>
    public static bool Wait(Task task, TimeSpan timeout, CancellationToken cancellationToken = default)
    {
        if (!Thread.CurrentThread.IsThreadPoolThread || task.Wait(UncontendedMs, cancellationToken))
            return task.Wait(timeout, cancellationToken);
        CountWaiters(+1);
        try
        {
            return task.Wait(timeout, cancellationToken);
        }
        finally
        {
            CountWaiters(-1);
        }
    }

    private static void CountWaiters(int change)
    {
        lock (Sync)
        {
            ThreadPool.GetMinThreads(out var minimum, out var completionPorts);
            if (minimum != currentMinimum) // the application has set it
                applicationMinimum = currentMinimum = minimum;
            waiters += change;
            var wanted = applicationMinimum + Math.Min(waiters, MaxExtraThreads);
            if (ThreadPool.SetMinThreads(wanted, completionPorts)) // refused if the runtime's configuration fixes it
                currentMinimum = wanted;
        }
    }
}
