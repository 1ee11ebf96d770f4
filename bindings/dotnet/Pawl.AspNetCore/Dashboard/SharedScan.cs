namespace Pawl.AspNetCore;

/// <summary>
/// Caches an expensive read of the store, so that all viewers of the dashboard share it. A failure is cached too, so
/// that the viewers do not add load to a failing store.
/// </summary>
/// <param name="read">Reads the store.</param>
/// <param name="lifetime">The shortest time for which a result is kept.</param>
/// <param name="pausesAfterSlowRead">
/// Whether a slow read is kept longer. The store checks are slow when a server hangs, not because they load the store,
/// so a pause would only hide the store's recovery.
/// </param>
/// <param name="clock">Measures the durations.</param>
internal sealed class SharedScan<T>(Func<Task<T>> read, TimeSpan lifetime, bool pausesAfterSlowRead, TimeProvider clock)
{
    // After a scan, wait this many times its duration before the next one, so that the dashboard uses less than 5 % of
    // the store's time.
    private const int PauseFactor = 20;
    private static readonly TimeSpan MinFailureLifetime = TimeSpan.FromSeconds(1), MaxFailureLifetime = TimeSpan.FromMinutes(1);

    private readonly Lock stateLock = new();
    private Task<T>? latest;
    private long endTimestamp;
    private TimeSpan pause;

    // The duration of the previous scan. The initial value limits the pause after the first scan to 15 s.
    private TimeSpan previousDuration = TimeSpan.FromMilliseconds(750);

    public TimeSpan Age => clock.GetElapsedTime(Volatile.Read(ref endTimestamp));

    public Task<T> GetAsync()
    {
        lock (stateLock)
        {
            var isFresh = latest switch
            {
                null => false,
                { IsCompleted: false } => true,
                { IsCompletedSuccessfully: false } => Age < MinFailureLifetime || (Age < pause && Age < MaxFailureLifetime),
                _ => Age < lifetime || Age < pause,
            };
            return isFresh ? latest! : latest = ReadAsync();
        }
    }

    private async Task<T> ReadAsync()
    {
        var started = clock.GetTimestamp();
        try
        {
            var result = await read();
            // Base the pause before the next scan on the shorter of the last two scans. Otherwise a single scan that
            // was slow because the store stalled would freeze the page for minutes.
            var duration = clock.GetElapsedTime(started);
            if (pausesAfterSlowRead)
                pause = PauseFactor * (duration < previousDuration ? duration : previousDuration);
            previousDuration = duration;
            return result;
        }
        finally
        {
            Volatile.Write(ref endTimestamp, clock.GetTimestamp());
        }
    }
}
