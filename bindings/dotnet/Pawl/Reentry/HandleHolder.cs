namespace Pawl.Reentry;

/// <summary>Finds out whether the calling code works for the method that has a handle.</summary>
internal static class HandleHolder
{
    /// <summary>
    /// Records which method gets the handle, through any async wrappers. Call it before the handle is returned, because a
    /// task that has ended forgets its callers.
    /// </summary>
    /// <param name="handle">A granted lock.</param>
    /// <param name="innermost">The acquire's task, or the continuation that awaits it.</param>
    public static void RecordReceiver(LockHandle handle, object? innermost)
    {
        if (handle is { MayBeReturned: true, Transactions.NeedsHolder: true })
            handle.Receiver ??= AwaitChain.EnumerateCallers(innermost).FirstOrDefault(caller => !MayReturnHandle(caller));
    }

    /// <summary>Returns whether an async wrapper has returned the handle to the calling code, or to one of its callers.</summary>
    /// <param name="handle">The handle.</param>
    /// <param name="isInCallersFlow">Tells, in another context, whether that context belongs to the caller or to code that has started it.</param>
    public static bool HasReceived(LockHandle handle, Func<bool> isInCallersFlow)
    {
        if (handle.Receiver is not { IsCompleted: false } receiver)
            return handle.Scope is { Holder: not null } scope && scope == WorkScope.Current;
        var isSame = RuntimeInternals.FindResumedTasks().FirstOrDefault() == receiver;
        foreach (var context in RuntimeInternals.ContextsOf(receiver))
            ExecutionContext.Run(context, _ => isSame |= isInCallersFlow(), null);
        return isSame;
    }

    /// <summary>Returns true if the holder is known to be doing something else than calling or awaiting the calling code.</summary>
    public static bool IsBusyElsewhere(LockHandle handle) => handle.Frame switch
    {
        { IsLent: true } => false,
        { Holder: BlockingHolder { Thread: var thread } } frame => thread != Thread.CurrentThread && AsyncFlow.ThreadsOf(frame).Contains(thread),
        _ => AwaitChain.EnumerateCallers(handle.Frame?.Holder ?? handle.Awaiter).FirstOrDefault(task => !task.IsCompleted) is { } holder
            && AwaitChain.FindInnermostState(holder).IsIdle,
    };

    private static bool MayReturnHandle(Task task) => task.GetType().GenericTypeArguments is [var result, ..]
        && (result.IsAssignableTo(typeof(IDisposable)) || result.IsAssignableTo(typeof(IAsyncDisposable)));
}
