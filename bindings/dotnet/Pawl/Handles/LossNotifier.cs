using System.Collections.Concurrent;

namespace Pawl.Handles;

/// <summary>
/// Cancels the <c>LostToken</c> of lost locks on dedicated threads. A cancellation runs the application's callbacks,
/// which can block.
/// </summary>
/// <remarks>
/// A holder must learn of a loss at once. The thread pool may be starved, a single shared thread may be blocked by one
/// callback, and a thread per lock is too slow when an outage ends thousands of locks. So while cancellations are
/// pending, a supervisor starts more threads every 4 ms: 1, 2, 4, and up to 64 at a time.
/// </remarks>
internal static class LossNotifier
{
    private const int CheckIntervalMs = 4, MaxThreadsPerCheck = 64;

    private static readonly ConcurrentQueue<Action> Pending = new();

    // 1 while a supervisor is running, so that Enqueue does not start a second one.
    private static int supervised;

    public static void Enqueue(Action cancel)
    {
        Pending.Enqueue(cancel);
        if (Interlocked.Exchange(ref supervised, 1) == 0)
            StartThread(Supervise);
    }

    private static void Supervise()
    {
        do
        {
            for (var threads = 1; !Pending.IsEmpty; threads = Math.Min(2 * threads, MaxThreadsPerCheck))
            {
                for (var i = 0; i < threads && !Pending.IsEmpty; i++)
                    StartThread(Drain);
                Thread.Sleep(CheckIntervalMs);
            }
            Interlocked.Exchange(ref supervised, 0);
        }
        while (!Pending.IsEmpty && Interlocked.Exchange(ref supervised, 1) == 0);
    }

    private static void Drain()
    {
        while (Pending.TryDequeue(out var cancel))
            cancel();
    }

    private static void StartThread(Action run)
    {
        try
        {
            new Thread(run.Invoke) { Name = "pawl-lost", IsBackground = true }.UnsafeStart();
        }
        catch (OutOfMemoryException) // the process has reached its thread limit
        {
            Task.Run(run);
        }
    }
}
