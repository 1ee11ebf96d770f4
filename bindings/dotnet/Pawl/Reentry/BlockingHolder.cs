namespace Pawl;

/// <summary>A holder that pawl knows only by its thread, such as the caller of a blocking acquire.</summary>
/// <remarks>
/// The thread leaves the holder's flow for good at an await, and the pool can then run one of the holder's tasks on it.
/// It also leaves for a moment to run another flow's callback, as in <c>CancellationTokenSource.Cancel</c>. .NET
/// reports both ways back into the flow alike. But only the holder goes on in the application's code that lies below
/// that report on the stack: a task runs above the runtime's method that made the report.
/// </remarks>
internal sealed class BlockingHolder
{
    // The stack at the thread's last way back into the holder's flow. Null if it has never left.
    private CallStack? cameBackAt;

    public Thread Thread { get; } = Thread.CurrentThread;

    /// <summary>The synchronization context in which the lock was acquired.</summary>
    public SynchronizationContext? Context { get; } = SynchronizationContext.Current;

    /// <summary>True if the calling code runs on the holder's thread, and the holder has called it.</summary>
    public bool IsCalling =>
        Thread == Thread.CurrentThread && (cameBackAt is null || new CallStack().HasReturnedFrom(cameBackAt));

    /// <summary>Called on the holder's thread when that thread enters the holder's flow again.</summary>
    public void OnThreadCameBack(CallStack stack)
    {
        // A task that has landed on the thread can run a callback too. That must not make it look like the holder.
        if (cameBackAt is null || stack.HasReturnedFrom(cameBackAt))
            cameBackAt = stack;
    }
}
