namespace Pawl.AspNetCore.Dashboard;

/// <summary>
/// Lets all viewers of the dashboard share one read of the store per second. A failure is shared too, so that the
/// viewers do not add load to a failing store.
/// </summary>
/// <param name="refresh">Gets the previous result, or null after a failure, and returns that or a newer one.</param>
/// <param name="clock">Measures the second.</param>
internal sealed class SharedScan<T>(Func<T?, Task<T>> refresh, TimeProvider clock) where T : class
{
    private readonly Lock stateLock = new();
    private Task<T>? latest;
    private long endTimestamp;

    /// <summary>The time until a viewer can cause the next refresh.</summary>
    public TimeSpan Remaining => TimeSpan.FromSeconds(1) - clock.GetElapsedTime(Volatile.Read(ref endTimestamp));

    public Task<T> GetAsync()
    {
        lock (stateLock)
        {
            if (latest is null || (latest.IsCompleted && Remaining <= TimeSpan.Zero))
                latest = RefreshAsync(latest is { IsCompletedSuccessfully: true } ? latest.Result : null);
            return latest;
        }
    }

    private async Task<T> RefreshAsync(T? previous)
    {
        try
        {
            return await refresh(previous);
        }
        finally
        {
            Volatile.Write(ref endTimestamp, clock.GetTimestamp());
        }
    }
}
