using System.Collections.Concurrent;
using System.Diagnostics;

namespace Pawl;

/// <summary>
/// Waits until the callers of an async method have reached their awaits. The method can resume on another thread before
/// that, and <see cref="AwaitChain"/> then sees only a part of them.
/// </summary>
internal static class ChainWait
{
    /// <summary>The time that the callers get.</summary>
    public static readonly TimeSpan LinkTimeout = TimeSpan.FromMilliseconds(250);

    // The methods that nobody has awaited within LinkTimeout, such as a server's main loop.
    private static readonly ConcurrentDictionary<nint, bool> Roots = [];

    /// <summary>Returns the holder and the methods that await it, innermost first.</summary>
    /// <param name="holder">The holder's task. If it is null, the method that awaits this call counts as the holder.</param>
    /// <param name="blocking">Whether to wait synchronously. That needs a holder.</param>
    /// <param name="needsVariables">Whether to wait also until <see cref="RuntimeInternals.VariablesOf"/> can read the holder.</param>
    public static Task<Task[]> FindCallersAsync(Task? holder, bool blocking, bool needsVariables)
    {
        var search = SearchAsync();
        Interlocked.CompareExchange(ref holder, search, null);
        return search;

        async Task<Task[]> SearchAsync()
        {
            for (var start = Stopwatch.GetTimestamp(); ; await PauseAsync(start, blocking, CancellationToken.None).ConfigureAwait(false))
            {
                var chain = AwaitChain.CallersOf(Volatile.Read(ref holder));
                if (IsComplete(chain, start) && (blocking || !needsVariables || !RuntimeInternals.HidesVariables(chain[0])
                    || Stopwatch.GetElapsedTime(start) > LinkTimeout))
                    return chain;
            }
        }
    }

    /// <summary>
    /// Waits until each async method that may return the handle is awaited. If such a method ended before that, its caller
    /// would get the handle on another thread, where the handle's <see cref="Trail"/> cannot follow.
    /// </summary>
    public static async ValueTask UntilAwaitedAsync(LockHandle handle)
    {
        for (var start = Stopwatch.GetTimestamp(); !IsAwaited() && Stopwatch.GetElapsedTime(start) < LinkTimeout;)
            await PauseAsync(start, blocking: false, CancellationToken.None).ConfigureAwait(false);

        // A continuation that pawl cannot follow, such as that of ContinueWith, ends the chain for good.
        bool IsAwaited() => AwaitChain.EnumerateCallers(handle.Acquiring)
            .Any(task => !HandleTrail.MayReturnHandle(task) || RuntimeInternals.HasUnknownWaiter(task));
    }

    /// <summary>Returns whether the chain has reached a task that no other task is going to await soon.</summary>
    public static bool IsComplete(Task[] chain, long start)
    {
        if (chain is not [.., var outermost])
            return false;
        if (RuntimeInternals.HasUnknownWaiter(outermost))
            return true;
        var method = RuntimeInternals.MethodIdOf(outermost);
        if (Stopwatch.GetElapsedTime(start) > LinkTimeout)
            Roots[method] = true;
        return Roots.ContainsKey(method);
    }

    /// <summary>Waits between two polls, the longer the more time has passed since <paramref name="start"/>.</summary>
    public static async Task PauseAsync(long start, bool blocking, CancellationToken cancellationToken)
    {
        cancellationToken.ThrowIfCancellationRequested();
        // The callers usually reach their await within microseconds, so the first polls only yield.
        var elapsedMs = Stopwatch.GetElapsedTime(start).TotalMilliseconds;
        var pauseMs = elapsedMs < 0.2 ? 0 : (int)Math.Clamp(elapsedMs / 8, 1, 50);
        if (blocking)
            Thread.Sleep(pauseMs);
        else
            await Task.Delay(pauseMs, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.ForceYielding);
    }
}
