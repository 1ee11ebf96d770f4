namespace Pawl.Reentry;

/// <summary>
/// Resumes a method that has suspended only so that pawl learns its identity. That saves a trip through the thread pool.
/// </summary>
internal static class InlineContinuation
{
    // The innermost method that TryRun is resuming on this thread. Null once it has asked to be resumed again.
    [ThreadStatic]
    private static Action? running;

    // True if the method would find the same contexts here as in a work item of the thread pool.
    private static bool IsAllowed => Thread.CurrentThread.IsThreadPoolThread && SynchronizationContext.Current is null
        && TaskScheduler.Current == TaskScheduler.Default && !ExecutionContext.IsFlowSuppressed();

    /// <summary>Returns false if the continuation must go through the thread pool.</summary>
    public static bool TryRun(Action continuation)
    {
        if (!IsAllowed)
            return false;
        // A method that acquires in a loop first returns to the outer call, so that the stack does not grow.
        if (ReferenceEquals(running, continuation))
        {
            // An iterator or a pooled state machine can end one call, and its caller can at once start the next. That
            // call returns to the caller, which may block or wait for this lock while the outer call cannot go on.
            if (!RuntimeInternals.ResumesOneCall(continuation))
                return false;
            running = null;
            return true;
        }
        var outer = running;
        do
        {
            running = continuation;
            // The runtime hides the current task from a task's continuation, and queues it if the stack is nearly full.
            var resumer = new TaskCompletionSource();
            resumer.Task.ConfigureAwait(false).GetAwaiter().UnsafeOnCompleted(continuation);
            resumer.SetResult();
        } while (running is null);
        running = outer;
        return true;
    }
}
