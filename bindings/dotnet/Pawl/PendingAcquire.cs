using System.Threading.Tasks.Sources;

namespace Pawl;

/// <summary>Adds a lock to the flow that awaits it, at the moment when that flow receives the handle.</summary>
/// <remarks>
/// An async method cannot change its caller's flow, but <see cref="GetResult"/> runs in it. Adding the lock when the
/// acquire starts would let the acquires of one <c>Task.WhenAll</c> re-enter each other.
/// </remarks>
internal sealed class PendingAcquire(Task<LockHandle?> task) : IValueTaskSource<ILockHandle?>
{
    private bool polled;
    private int received;

    public ValueTask<ILockHandle?> AsValueTask() => new(this, 0);

    public ValueTaskSourceStatus GetStatus(short token)
    {
        // If the grant were already there, AsTask() would call GetResult in a flow that has not awaited it.
        var status = task.IsCanceled ? ValueTaskSourceStatus.Canceled
            : task.IsFaulted ? ValueTaskSourceStatus.Faulted
            : task.IsCompletedSuccessfully && polled ? ValueTaskSourceStatus.Succeeded
            : ValueTaskSourceStatus.Pending;
        polled = true;
        return status;
    }

    public void OnCompleted(Action<object?> continuation, object? state, short token, ValueTaskSourceOnCompletedFlags flags)
    {
        var awaiter = task.ConfigureAwait(flags.HasFlag(ValueTaskSourceOnCompletedFlags.UseSchedulingContext)).GetAwaiter();
        if (flags.HasFlag(ValueTaskSourceOnCompletedFlags.FlowExecutionContext))
            awaiter.OnCompleted(() => continuation(state));
        else
            awaiter.UnsafeOnCompleted(() => continuation(state));
    }

    public ILockHandle? GetResult(short token)
    {
        var handle = task.GetAwaiter().GetResult();
        if (Interlocked.Exchange(ref received, 1) == 0)
            handle?.Turn?.JoinFlow();
        return handle;
    }
}
