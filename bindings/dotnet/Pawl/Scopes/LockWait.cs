using System.Diagnostics;

namespace Pawl.Scopes;

/// <summary>
/// The waiting of one <c>RunAndHold</c> or <c>RunAndHoldAsync</c> call. One timeout covers both the wait for the store
/// and the waits for parallel tasks of the same scope.
/// </summary>
/// <remarks>
/// If <c>Blocking</c> is true, the methods wait synchronously and return completed tasks, so the async code that calls
/// them stays on its thread.
/// </remarks>
internal sealed record LockWait(
    ILockProvider Provider, LockRequest Request, TimeSpan Timeout, bool Blocking, CancellationToken CancellationToken)
{
    private readonly long start = Stopwatch.GetTimestamp();

    /// <summary>
    /// What is left of the timeout. A positive timeout never drops below 1 ms, because an acquire with a timeout of
    /// zero would not re-enter the caller's own lock.
    /// </summary>
    public TimeSpan Remaining => Timeout <= TimeSpan.Zero ? Timeout
        : TimeSpan.FromMilliseconds(Math.Max(1, (Timeout - Stopwatch.GetElapsedTime(start)).TotalMilliseconds));

    public Task<ILockHandle> AcquireAsync(LockRequest request) =>
        Blocking ? Task.FromResult(Acquire(request)) : Provider.AcquireAsync(request, Remaining, CancellationToken).AsTask();

    /// <summary>Waits until the caller may re-enter the frame.</summary>
    public Task<Admission> EnterAsync(ReentryFrame frame) =>
        new ReentryWait(frame, Remaining, Blocking, CancellationToken).RunAsync(throughScope: true);

    /// <summary>Waits for the task to complete. Returns false if the timeout ends first.</summary>
    public async Task<bool> UntilAsync(Task signal)
    {
        if (Blocking)
            return signal.Wait(Remaining, CancellationToken);
        await signal.WaitAsync(Remaining, CancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        CancellationToken.ThrowIfCancellationRequested();
        return signal.IsCompleted;
    }

    private ILockHandle Acquire(LockRequest request)
    {
        if (!Thread.CurrentThread.IsThreadPoolThread || Timeout == TimeSpan.Zero)
            return Provider.Acquire(request, Remaining, CancellationToken);
        if (!ExtraThreads.TryAdd())
        {
            // Too many pool threads are already waiting, so this one must not wait. Still try once: many waiters for
            // one busy lock must not fail the callers of another lock that is free.
            return Provider.TryAcquire(request, ReentryFrame.ShortestReentrantTimeout, CancellationToken) ?? throw new LockBusyException(
                $"Lock '{request}' is busy, and RunAndHold has reached its limit of {ExtraThreads.Limit} waiting threads."
                + " Call RunAndHoldAsync, whose waiters need no thread.")
            {
                LockName = request.ToString(),
                IsOverThreadLimit = true,
            };
        }
        try
        {
            return Provider.Acquire(request, Remaining, CancellationToken);
        }
        finally
        {
            ExtraThreads.Remove();
        }
    }
}
