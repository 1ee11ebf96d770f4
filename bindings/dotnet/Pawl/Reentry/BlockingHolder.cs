namespace Pawl.Reentry;

/// <summary>A holder that pawl knows only by its thread, such as the caller of a blocking acquire.</summary>
/// <remarks>
/// In <c>using (locks.Acquire("a")) { _ = Task.Run(Sell); await task; }</c> the pool can run <c>Sell</c> on the holder's thread.
/// In <c>using (locks.Acquire("a")) { source.Cancel(); Sell(); }</c> the holder itself calls <c>Sell</c>, after foreign callbacks.
/// Both times, .NET only reports that the thread has the holder's <c>AsyncLocal</c> values again. The stack tells them apart:
/// only in the second case has the application's code below the runtime's frames moved on since that report.
/// </remarks>
internal sealed class BlockingHolder
{
    // The stack when the thread last got the holder's AsyncLocal values back. Null if it has always had them.
    private CallStack? cameBackAt;

    public Thread Thread { get; } = Thread.CurrentThread;

    /// <summary>The synchronization context in which the lock was acquired.</summary>
    public SynchronizationContext? Context { get; } = SynchronizationContext.Current;

    /// <summary>True if the calling code runs on the holder's thread, and the holder has called it.</summary>
    public bool IsCalling =>
        Thread == Thread.CurrentThread && (cameBackAt is null || new CallStack().HasReturnedFrom(cameBackAt));

    /// <summary>Called on the holder's thread when that thread gets the holder's <c>AsyncLocal</c> values back.</summary>
    public void OnThreadCameBack(CallStack stack)
    {
        // A task that has landed on the thread can run a callback too. That must not make it look like the holder.
        if (cameBackAt is null || stack.HasReturnedFrom(cameBackAt))
            cameBackAt = stack;
    }
}
