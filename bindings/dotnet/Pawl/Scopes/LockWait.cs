using System.Diagnostics;

namespace Pawl;

/// <summary>One call's wait, whose timeout covers both the store and the other tasks of its scope.</summary>
/// <remarks>If it is blocking, its methods return completed tasks, so that their callers never yield.</remarks>
internal sealed record LockWait(
    ILockProvider Provider, LockRequest Request, TimeSpan Timeout, bool Blocking, CancellationToken CancellationToken)
{
    private readonly long start = Stopwatch.GetTimestamp();

    /// <summary>It is zero only for a timeout of zero, which has its own rule of re-entry.</summary>
    public TimeSpan Remaining => Timeout <= TimeSpan.Zero ? Timeout
        : TimeSpan.FromMilliseconds(Math.Max(1, (Timeout - Stopwatch.GetElapsedTime(start)).TotalMilliseconds));

    public Task<ILockHandle> AcquireAsync(LockRequest request) =>
        Blocking ? Task.FromResult(Acquire(request)) : Provider.AcquireAsync(request, Remaining, CancellationToken).AsTask();

    /// <summary>Returns false at the timeout.</summary>
    public Task<bool> EnterAsync(SemaphoreSlim semaphore) => Blocking
        ? Task.FromResult(semaphore.Wait(Remaining, CancellationToken))
        : semaphore.WaitAsync(Remaining, CancellationToken);

    /// <summary>Returns false at the timeout.</summary>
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
            // A crowd on one name must not fail the callers of a free name, so they still get one attempt.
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
