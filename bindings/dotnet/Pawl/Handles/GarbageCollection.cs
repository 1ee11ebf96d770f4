namespace Pawl.Handles;

/// <summary>Finds dropped handles with a background collection. An idle process might otherwise run none for hours.</summary>
internal static class GarbageCollection
{
    private const long IntervalMs = 60_000;

    // Locks that reach 180 s at about the same time share one collection.
    private const long DelayMs = 1000;

    private static readonly Lock Gate = new();
    private static readonly Timer Timer = new(_ => GC.Collect(GC.MaxGeneration, GCCollectionMode.Forced, blocking: false));
    private static long dueAtMs = long.MinValue;

    /// <summary>Schedules a collection unless one is pending, at least a minute after the previous one.</summary>
    public static void Request()
    {
        lock (Gate)
        {
            var nowMs = Environment.TickCount64;
            if (dueAtMs > nowMs)
                return;
            dueAtMs = Math.Max(nowMs + DelayMs, dueAtMs + IntervalMs);
            Timer.Change(dueAtMs - nowMs, Timeout.Infinite);
        }
    }
}
