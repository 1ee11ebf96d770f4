using System.Diagnostics;

namespace Pawl.AspNetCore;

/// <summary>One read of the store that all viewers share. A failure is shared too, to spare a failing store.</summary>
internal sealed class SharedScan<T>(Func<Task<T>> read, TimeSpan lifetime)
{
    // A scan is followed by a pause this many times as long, so it takes under 5 % of a server's time.
    private const int PauseFactor = 20;
    private static readonly TimeSpan FailureLifetime = TimeSpan.FromSeconds(1);

    private readonly object stateLock = new();
    private Task<T>? latest;
    private long endTimestamp;
    private TimeSpan pause;
    private TimeSpan previousDuration = TimeSpan.FromMilliseconds(750); // limits the first pause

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
            // Use the shorter of the last two scans. One that met a stall of the store would freeze the page for minutes.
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
