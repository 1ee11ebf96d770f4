using System.Diagnostics;

namespace Pawl.AspNetCore;

/// <summary>
/// Caches an expensive read of the store, so that all viewers of the dashboard share it. A failure is cached too, so
/// that the viewers do not add load to a failing store.
/// </summary>
internal sealed class SharedScan<T>(Func<Task<T>> read, TimeSpan lifetime)
{
    // After a scan, wait this many times its duration before the next one, so that the dashboard uses less than 5 % of
    // the store's time.
    private const int PauseFactor = 20;
    private static readonly TimeSpan FailureLifetime = TimeSpan.FromSeconds(1);

    private readonly object stateLock = new();
    private Task<T>? latest;
    private long endTimestamp;
    private TimeSpan pause;

    // The duration of the previous scan. The initial value limits the pause after the first scan to 15 s.
    private TimeSpan previousDuration = TimeSpan.FromMilliseconds(750);

    public TimeSpan Age => Stopwatch.GetElapsedTime(Volatile.Read(ref endTimestamp));

    public Task<T> GetAsync()
    {
        lock (stateLock)
        {
            var isFresh = latest switch
            {
                null => false,
                { IsCompleted: false } => true,
                { IsCompletedSuccessfully: false } => Age < FailureLifetime || Age < pause,
                _ => Age < lifetime || Age < pause,
            };
            return isFresh ? latest! : latest = ReadAsync();
        }
    }

    private async Task<T> ReadAsync()
    {
        var started = Stopwatch.GetTimestamp();
        try
        {
            var result = await read();
            // Base the pause before the next scan on the shorter of the last two scans. Otherwise a single scan that
            // was slow because the store stalled would freeze the page for minutes.
            var duration = Stopwatch.GetElapsedTime(started);
            pause = PauseFactor * (duration < previousDuration ? duration : previousDuration);
            previousDuration = duration;
            return result;
        }
        finally
        {
            Volatile.Write(ref endTimestamp, Stopwatch.GetTimestamp());
        }
    }
}
