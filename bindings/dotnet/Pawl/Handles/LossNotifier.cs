using System.Collections.Concurrent;

namespace Pawl;

/// <summary>Runs the cancellations of lost locks, which call application code, on threads of its own.</summary>
/// <remarks>
/// The thread pool may be starved, one shared thread may be blocked by a callback, and a thread per lock is too slow
/// when an outage ends thousands. So threads are added, twice as many each time, for as long as there is a backlog.
/// </remarks>
internal static class LossNotifier
{
    private const int CheckIntervalMs = 4, MaxThreadsPerCheck = 64;

    private static readonly ConcurrentQueue<Action> Pending = new();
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
