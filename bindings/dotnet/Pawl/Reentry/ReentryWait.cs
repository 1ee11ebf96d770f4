using System.Diagnostics;

namespace Pawl.Reentry;

/// <summary>How a <see cref="ReentryWait"/> has ended.</summary>
internal enum Admission
{
    /// <summary>The caller holds the frame's semaphore. The frame may have ended, or lost its lock.</summary>
    Admitted,

    /// <summary>The timeout ended while a parallel task had re-entered the frame.</summary>
    BehindParallelTask,

    /// <summary>The timeout ended while the holder may have been working.</summary>
    NotAwaited,

    /// <summary>The timeout ended after the caller of a blocking acquire had left its thread, as at an await.</summary>
    HolderLeftThread,
}

/// <summary>
/// The wait of one nested acquire until it cannot run beside the holder, which is so while the holder is calling it,
/// is waiting for it, or has lent the lock. The wait also ends when the holder releases or loses the lock.
/// </summary>
/// <remarks>
/// The holder waits for an async call only once all callers in between have reached their await. .NET does not report
/// that, so this class polls. If <c>blocking</c> is true, it waits synchronously and returns a completed task.
/// </remarks>
internal sealed class ReentryWait(ReentryFrame frame, TimeSpan timeout, bool blocking, CancellationToken cancellationToken)
{
    // The time that the callers get to reach their await, even if the timeout is shorter.
    private static readonly TimeSpan ShortestWait = TimeSpan.FromMilliseconds(250);
    private const int LongestPauseMs = 100;

    // The callers usually reach their await within microseconds, so the first polls only yield.
    private const int Yields = 10;
    private const ConfigureAwaitOptions Quietly = ConfigureAwaitOptions.ForceYielding | ConfigureAwaitOptions.SuppressThrowing;

    private readonly long start = Stopwatch.GetTimestamp();

    // The frame whose holder must be waiting. Null stands for the HTTP request that holds a scoped lock.
    private ReentryFrame? working;
    private volatile Task? ownTask;
    private volatile TaskCompletionSource? wakeUp;
    private AwaitChain.Fork[] forks = [];
    private SiblingWait? siblingWait;
    private BlockedThreadGuess? guess;

    /// <summary>What is left of the timeout.</summary>
    public TimeSpan Remaining => RemainingOf(timeout);

    /// <summary>The thread that a blocking acquire waits on.</summary>
    public Thread? BlockedThread { get; } = blocking ? Thread.CurrentThread : null;

    private TimeSpan RemainingForProof => RemainingOf(timeout > ShortestWait ? timeout : ShortestWait);

    private object? Holder => working is null ? frame.LockSet?.Holder : working.Holder;

    // After the holder's await, its thread can run a task that belongs to the same request, but was not started by the holder.
    private bool IsCalledByBlockingHolder =>
        Holder is BlockingHolder { IsCalling: true } && (working is null or { Scope: not null } || AsyncFlow.Frames.Contains(working));

    private bool IsOver => frame.HasEnded || frame.Handle is { IsLost: true };

    private bool IsLent => frame.IsLent || working is { IsLent: true };

    /// <param name="throughScope">
    /// True for a call of <see cref="IScopedLocks"/>, which may use a scoped lock while no method works under it.
    /// </param>
    public Task<Admission> RunAsync(bool throughScope)
    {
        working = frame.FindWorkingFrame();
        var needsProof = !frame.IsReadOnly && !(working is null && throughScope);
        // Work under one lock of a scope may use the scope's other locks.
        working ??= AsyncFlow.Frames.FirstOrDefault(other => !other.IsScoped && other.LockSet == frame.LockSet);
        needsProof &= !(blocking && IsCalledByBlockingHolder);
        guess = needsProof ? new(working ?? frame, Holder, blocking) : null;
        var wait = WaitAsync(needsProof);
        ownTask = wait;
        return wait;
    }

    /// <summary>
    /// For frames without a lock, returns whether one of their holders calls the acquire or waits for it, beyond doubt,
    /// or <paramref name="isLent"/> is true. libpawl admits one handle at a time, so a wait that can end early is enough.
    /// </summary>
    public static Task<bool> UntilOneIsWaitingAsync(List<ReentryFrame> frames, Func<bool> isLent, Func<bool> isInDoubt, LockWait limit)
    {
        var waits = frames.ConvertAll(frame => new ReentryWait(frame, limit.Remaining, limit.Blocking, limit.CancellationToken) { working = frame });
        if (limit.Blocking && waits.Exists(wait => wait.IsCalledByBlockingHolder))
            return Task.FromResult(true);
        waits.ForEach(wait => wait.guess = new(wait.working!, wait.Holder, limit.Blocking));
        var proof = ProveAsync();
        waits.ForEach(wait => wait.ownTask = proof);
        return proof;

        async Task<bool> ProveAsync() => await waits[0].UntilAsync(() => isLent() || (waits.Exists(IsWaiting) && !isInDoubt())).ConfigureAwait(false);

        bool IsWaiting(ReentryWait wait) => wait.Holder is { } holder and not Task { IsCompleted: true }
            && (AwaitChain.IsAwaited(limit.Blocking ? wait.guess!.CallingTask : wait.ownTask, holder) || wait.IsAwaited());
    }

    /// <summary>Makes the wait poll now, and then at short intervals again.</summary>
    public void Wake() => wakeUp?.TrySetResult();

    private async Task<Admission> WaitAsync(bool needsProof)
    {
        while (true)
        {
            var hasProof = !needsProof
                || (await UntilAsync(IsAwaited).ConfigureAwait(false) && await UntilSiblingsWaitAsync().ConfigureAwait(false));
            if (!hasProof && !IsOver && !IsLent)
                return ExplainTimeout();
            var hasEntered = blocking ? frame.ReentrySemaphore.Wait(Remaining, cancellationToken)
                : await frame.ReentrySemaphore.WaitAsync(Remaining, cancellationToken).ConfigureAwait(false);
            if (!hasEntered)
                return Admission.BehindParallelTask;
            // A loan can end while this task waits for another borrower. The holder is then working again.
            if (hasProof || IsOver || IsLent)
                return Admission.Admitted;
            frame.ReentrySemaphore.Release();
        }
    }

    private bool IsAwaited()
    {
        var holder = Holder;
        var route = blocking ? null : AwaitChain.Follow(ownTask, holder);
        forks = route?.Forks ?? [];
        if (route is { ReachesHolder: true } || ((blocking || route is not null) && IsBlockedThreadAwaited(guess!, holder)))
            return true;
        if (Stopwatch.GetElapsedTime(start) >= ShortestWait && frame.Handle is { } held
            && AwaitChain.IsAwaitedWithEarlyEnd(blocking ? guess!.CallingTask : ownTask, holder))
        {
            held.Provider.WarnOnce(Log.ReentryNeedsLoan, held.Request);
        }
        return false;
    }

    /// <summary>Returns whether the holder waits for the thread that is blocked until this acquire ends.</summary>
    private bool IsBlockedThreadAwaited(BlockedThreadGuess caller, object? holder)
    {
        // On a blocking holder's thread, the running task has usually called the holder, so its waiters prove nothing.
        if (!caller.IsCallerBlocked || (holder as BlockingHolder)?.Thread == caller.CallingThread)
            return caller.MayWorkFor(holder, hasUnknownWaiter: true, frame.Waiters);
        var route = AwaitChain.Follow(caller.CallingTask, holder);
        forks = [.. route?.Forks ?? [], .. forks];
        // A resumed method does not wait for its siblings of a WhenAll, which could block all threads of the pool.
        AwaitChain.Route?[] resumed = [.. caller.ResumedTasks.Select(task => AwaitChain.Follow(task, holder))];
        if (route is { ReachesHolder: true } || (blocking && resumed.Any(each => each is { ReachesHolder: true })))
            return true;
        var hasUnknownWaiter = route is not null || resumed.Any(each => each is not null);
        return caller.MayWorkFor(holder, hasUnknownWaiter, frame.Waiters);
    }

    private Admission ExplainTimeout()
    {
        if (frame.IsReentered)
            return Admission.BehindParallelTask;
        var hasLeftThread = working?.Holder is BlockingHolder { Thread: var thread }
            && (thread == Thread.CurrentThread || !AsyncFlow.ThreadsOf(working).Contains(thread));
        return hasLeftThread ? Admission.HolderLeftThread : Admission.NotAwaited;
    }

    /// <summary>
    /// Waits until the other tasks of each <c>Task.WhenAll</c> on the way to the holder are not running.
    /// </summary>
    private async ValueTask<bool> UntilSiblingsWaitAsync()
    {
        if (forks is [])
            return true;
        var (waiters, polls) = (frame.Waiters, false);
        var wait = siblingWait = new(blocking ? guess!.CallingTask! : ownTask!, forks);
        if (wait.Begin())
            waiters.WakeAll();
        try
        {
            // A blocking call must not queue here. The thread pool would not replace its thread, so its siblings might
            // never start.
            while (!blocking && !(polls = await waiters.SiblingQueue.WaitAsync(RemainingForProof, cancellationToken).ConfigureAwait(false)))
            {
                if (RemainingForProof == TimeSpan.Zero)
                    return false;
            }
            // Keep waiting while a sibling has re-entered this frame: it may be counted because it waits for another lock.
            if (!await UntilAsync(() => !frame.IsReentered && wait.TryProceed(), waiters).ConfigureAwait(false))
                return false;
            waiters.RunningSibling = forks[^1].Branch as Task;
            return true;
        }
        finally
        {
            wait.End();
            if (polls)
                waiters.SiblingQueue.Release();
        }
    }

    /// <summary>
    /// Polls the condition. Returns false at the timeout, and once the lock is lent, released or lost.
    /// </summary>
    /// <param name="condition">Whether the wait is over.</param>
    /// <param name="siblings">In a wait for siblings, the waiters that know which of them is running.</param>
    private async ValueTask<bool> UntilAsync(Func<bool> condition, ReentryWaiters? siblings = null)
    {
        if (!IsLent && condition())
            return true;
        var waiters = siblings ?? frame.Waiters;
        var node = waiters.Add(this);
        var (since, yieldsLeft) = (Stopwatch.GetTimestamp(), siblings is null && !blocking ? Yields : 0);
        try
        {
            while (true)
            {
                if (wakeUp is not { Task.IsCompleted: false })
                    (wakeUp, since) = (new(TaskCreationOptions.RunContinuationsAsynchronously), Stopwatch.GetTimestamp());
                var sibling = siblings?.RunningSibling is { IsCompleted: false } running ? running : null;
                if (IsOver || IsLent)
                    return false;
                if (condition())
                    return true;
                cancellationToken.ThrowIfCancellationRequested();
                if (RemainingForProof == TimeSpan.Zero)
                    return false;
                // Do not wait for the sibling's task directly. That would look like the holder's wait for that task.
                var signal = sibling is null ? wakeUp.Task : Task.WhenAny(wakeUp.Task, sibling);
                var pause = TimeSpan.FromMilliseconds(Math.Clamp(Stopwatch.GetElapsedTime(since).TotalMilliseconds / 8, 1, LongestPauseMs));
                if (blocking)
                    signal.Wait(pause, cancellationToken);
                else
                    await (yieldsLeft-- > 0 ? Task.CompletedTask : signal.WaitAsync(pause, cancellationToken)).ConfigureAwait(Quietly);
            }
        }
        finally
        {
            waiters.Remove(node);
        }
    }

    // The tasks of a WhenAll run one after another, also outside the lock. If the timeout covered all of them, the last
    // ones would fail although nobody holds the lock for long. So it starts again whenever a sibling makes progress.
    private TimeSpan RemainingOf(TimeSpan limit) => timeout == Timeout.InfiniteTimeSpan ? timeout
        : TimeSpan.FromTicks(Math.Max(0, (limit - Stopwatch.GetElapsedTime(siblingWait?.LastProgress ?? start)).Ticks));
}
