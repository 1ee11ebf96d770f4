using System.Diagnostics;

namespace Pawl.AspNetCore;

/// <summary>One read of the store that all viewers share. A failure is shared too, to spare a failing store.</summary>
internal sealed class SharedScan<T>(Func<Task<T>> read, TimeSpan lifetime)
{
    private const int PauseFactor = 4; // a scan is followed by a pause this many times as long
    private static readonly TimeSpan FailureLifetime = TimeSpan.FromSeconds(1);

    private readonly object sync = new();
    private Task<T>? latest;
    private long started, ended;

    public TimeSpan Age => Stopwatch.GetElapsedTime(Volatile.Read(ref ended));

    public Task<T> GetAsync()
    {
        lock (sync)
        {
            var isFresh = latest switch
            {
                null => false,
                { IsCompleted: false } => true,
                { IsCompletedSuccessfully: false } => Age < FailureLifetime,
                _ => Age < lifetime || Age < PauseFactor * Stopwatch.GetElapsedTime(started, ended),
            };
            return isFresh ? latest! : latest = ReadAsync();
        }
    }

    private async Task<T> ReadAsync()
    {
        started = Stopwatch.GetTimestamp();
        try
        {
            return await read();
        }
        finally
        {
            Volatile.Write(ref ended, Stopwatch.GetTimestamp());
        }
    }
}
