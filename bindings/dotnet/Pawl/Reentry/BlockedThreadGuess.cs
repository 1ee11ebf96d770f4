namespace Pawl.Reentry;

/// <summary>
/// Decides whether a thread that is blocked until a nested acquire ends may be working for the holder. This class has
/// all the guesses of re-entry, and "Where two tasks can still overlap" in the guide lists what they can get wrong.
/// </summary>
/// <remarks>
/// .NET records neither which thread blocks on a task, nor which state machine a thread has resumed. To refuse all such
/// threads would deadlock plain nested calls. So a thread counts as the holder's unless one of these holds:
/// <list type="number">
/// <item>The holder is a thread, and that thread is running unrelated code, or is not blocked.</item>
/// <item>The acquire's caller is the blocked thread, its whole stack is known, and nobody waits for it.</item>
/// <item>The holder has been seen to wait for something else.</item>
/// <item>The holder is running on another thread, and no thread with code that the holder has started is blocked.</item>
/// </list>
/// Create it on the thread that calls the acquire.
/// </remarks>
/// <param name="frame">The frame whose holder must be waiting.</param>
/// <param name="holderAtCall">That frame's holder now.</param>
/// <param name="blocking">Whether the acquire is a blocking one.</param>
internal sealed class BlockedThreadGuess(ReentryFrame frame, object? holderAtCall, bool blocking)
{
    private readonly bool isCalledByBlockingHolder = holderAtCall is BlockingHolder holder
        && (holder.IsCalling || IsInMessageLoopOf(holder));

    // An async acquire can see its callers only now. They are needed only if the holder may be on another thread.
    private CallStack? stack =
        !blocking && AsyncFlow.ThreadsOf(frame).Any(thread => thread != Thread.CurrentThread) ? new() : null;

    private bool hasSeenHolderIdle;

    public Thread CallingThread { get; } = Thread.CurrentThread;

    /// <summary>The task whose delegate has called the acquire, if any.</summary>
    public Task? CallingTask { get; } = RuntimeInternals.RunningTask;

    /// <summary>The tasks with runtime async that have called the acquire.</summary>
    public Task[] ResumedTasks { get; } = RuntimeInternals.FindResumedTasks();

    /// <summary>
    /// If some thread blocks on an async acquire while the code that called it has not returned, that code counts as
    /// the one that blocks.
    /// </summary>
    public bool IsCallerBlocked => blocking || (CallingTask is null ? IsInFlow(CallingThread) : !CallingTask.IsCompleted);

    private CallStack? Stack => blocking ? stack ??= new() : stack;

    /// <param name="holder">See <see cref="ReentryFrame.Holder"/>.</param>
    /// <param name="hasUnknownWaiter">True if a thread other than the acquire's caller may be blocked on it.</param>
    /// <param name="waiters">The other nested acquires, whose threads are blocked, but not on this one.</param>
    public bool MayWorkFor(object? holder, bool hasUnknownWaiter, ReentryWaiters waiters)
    {
        if (holder is BlockingHolder { Thread: var thread })
        {
            if (!IsInFlow(thread))
                return false;
            return thread == CallingThread ? isCalledByBlockingHolder && (blocking || IsBlocked(thread))
                : MayHaveWaiter() && MayWaitForThis(thread);
        }
        var state = AwaitChain.FindInnermostState(holder);
        hasSeenHolderIdle |= state.IsIdle;
        var isCaller = state.Running is { } running && IsCalledBy(running);
        if (isCaller && blocking)
            return true;
        if (hasSeenHolderIdle || !MayHaveWaiter())
            return false;
        return state.Running is null || AsyncFlow.ThreadsOf(frame)
            .Any(other => (other != CallingThread || isCaller || Stack is null) && MayWaitForThis(other));

        bool MayHaveWaiter() => hasUnknownWaiter || Stack is not { HidesWaiter: false };

        bool MayWaitForThis(Thread other) => IsBlocked(other) && !waiters.Blocks(other);
    }

    private static bool IsBlocked(Thread thread) => thread.ThreadState.HasFlag(ThreadState.WaitSleepJoin);

    // Libraries call async code from synchronous code with a loop that runs its continuations on the calling thread.
    private static bool IsInMessageLoopOf(BlockingHolder holder) =>
        holder.Thread == Thread.CurrentThread && SynchronizationContext.Current is { } context && context != holder.Context;

    private bool IsInFlow(Thread thread) => AsyncFlow.ThreadsOf(frame).Contains(thread);

    // The stack shows a method's type, not its instance. And it does not show which task has inlined another.
    private bool IsCalledBy(object running) => running is Type stateMachine ? Stack?.Contains(stateMachine) == true
        : ResumedTasks.Contains(running) || Stack?.IsInInlinedTask == true;
}
