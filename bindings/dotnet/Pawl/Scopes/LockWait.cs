using System.Diagnostics;

namespace Pawl;

/// <summary>One call's wait, whose timeout covers both the store and the other tasks of its scope.</summary>
/// <remarks>If it is blocking, its methods return completed tasks, so that their callers never yield.</remarks>
internal sealed record LockWait(
    ILockProvider Provider, LockRequest Request, TimeSpan? Timeout, bool Blocking, CancellationToken CancellationToken)
{
    private readonly long start = Stopwatch.GetTimestamp();

    /// <summary>It is zero only for a timeout of zero, which has its own rule of re-entry.</summary>
    public TimeSpan Remaining
    {
        get
        {
            var total = Timeout ?? (Provider as LockProvider)?.WaitTimeout ?? LockProvider.DefaultWaitTimeout;
            return total <= TimeSpan.Zero ? total
                : TimeSpan.FromMilliseconds(Math.Max(1, (total - Stopwatch.GetElapsedTime(start)).TotalMilliseconds));
        }
    }

    public Task<ILockHandle> AcquireAsync(LockRequest request) => Blocking
        ? Task.FromResult(Provider.Acquire(request, Remaining, CancellationToken))
        : Provider.AcquireAsync(request, Remaining, CancellationToken).AsTask();

    /// <summary>Returns false at the timeout.</summary>
    public Task<bool> EnterAsync(SemaphoreSlim gate) => Blocking
        ? Task.FromResult(gate.Wait(Remaining, CancellationToken))
        : gate.WaitAsync(Remaining, CancellationToken);

    /// <summary>Returns false at the timeout.</summary>
    public async Task<bool> UntilAsync(Task signal)
    {
        if (Blocking)
            return BlockingWait.Wait(signal, Remaining, CancellationToken);
        await signal.WaitAsync(Remaining, CancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        CancellationToken.ThrowIfCancellationRequested();
        return signal.IsCompleted;
    }

    public LockBusyException CreateBusyException() =>
        new($"Lock '{Request}' is busy: another task or inner scope of the same request or job is using it.")
        {
            LockName = Request.ToString(),
        };
}
