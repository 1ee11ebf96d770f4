namespace Pawl.Handles;

// Tells libpawl which default maximum hold time applies: 180 s in a running HTTP request and for a handle that the
// application has dropped, and otherwise 24 hours.
internal sealed partial class LockHandle
{
    // The HTTP request in which the acquire has begun, until that request or this handle ends.
    private LockSet? runningRequest;

    // The object that the application has got, until pawl begins to watch it.
    private ReturnedHandle? returned;

    private bool isLongHold;

    /// <summary>Returns the number of long holds that others want, in the providers that report to the telemetry.</summary>
    public static long CountLongHolds(Telemetry telemetry) => All.Where(handle => handle.isLongHold && handle.Provider.Telemetry == telemetry)
        .Select(handle => handle.Provider).Distinct().Sum(provider => provider.LongHoldCount);

    /// <summary>Gives the long limit to the handles that outlive a request. Call it once the request has ended.</summary>
    public static void Outlive(LockSet request)
    {
        if (!request.HasOpenHandles)
            return;
        foreach (var handle in All)
        {
            if (handle.runningRequest == request)
                handle.OutliveEndedRequest();
        }
    }

    private void JoinRequest()
    {
        if (runningRequest is null && LockSet.CurrentRequest is { HasEnded: false } current)
            (runningRequest = current).CountHandles(1);
    }

    private bool LeaveRequest()
    {
        var left = Interlocked.Exchange(ref runningRequest, null);
        left?.CountHandles(-1);
        return left is not null;
    }

    private void OutliveEndedRequest()
    {
        lock (pointer)
        {
            if (granted && !released && runningRequest is { HasEnded: true } && LeaveRequest())
                Native.pawl_lock_set_short_hold(pointer, 0);
        }
    }

    /// <summary>Drops pawl's own references to the application's object, so that the garbage collector can find it unused.</summary>
    private void OnLongHold()
    {
        isLongHold = true;
        if (Interlocked.Exchange(ref returned, null) is not { } watched)
            return;
        watched.Watch = new DropWatch(this);
        // After 'return await locks.AcquireAsync(name)', the task of that method has the object as its result.
        (Acquiring, Awaiter, Receiver) = (null, HasEnded(Awaiter) ? null : Awaiter, HasEnded(Receiver) ? Task.CompletedTask : Receiver);
        if (Frame is { } frame && HasEnded(frame.Holder))
            frame.Holder = Task.CompletedTask;
        GarbageCollection.Request();

        static bool HasEnded(object? method) => AwaitChain.EnumerateCallers(method).FirstOrDefault() is { IsCompleted: true };
    }

    private void OnDropped()
    {
        lock (pointer)
        {
            if (!disposed)
                Native.pawl_lock_set_short_hold(pointer, 1);
        }
    }

    private sealed class DropWatch(LockHandle handle)
    {
        ~DropWatch() => handle.OnDropped();
    }
}
