using System.Collections.Immutable;
using System.Diagnostics;
using static Pawl.ChainWait;

namespace Pawl;

/// <summary>
/// The code that goes on with an EF Core transaction after it has disposed a lock. Only this code may acquire the kept
/// lock again: it would wait for its own commit, while any other code would read old data.
/// </summary>
/// <remarks>
/// An async method leaves nothing in its caller's <c>AsyncLocal</c>. So the disposal records the methods that await the
/// holder. The innermost one that has not ended is continuing the transaction, and an acquire belongs to the transaction
/// if that method awaits it. Synchronous code has no such chain, and gets a <see cref="Mark"/> instead.
/// <para>
/// The chain can end below the transaction's method, as at <c>.Result</c> or in <c>Parallel.ForAsync</c>, and a mark ends
/// with its async method. Once no recorded method is left, the flow is the code that has the same step of the begin's
/// <see cref="Trail"/> as the disposal, except for the tasks that this code is seen not to await, and its work items.
/// </para>
/// </remarks>
/// <param name="beginning">Null if EF Core has not begun the transaction itself.</param>
internal sealed class TransactionFlow(ITrailOrigin? beginning)
{
    private static readonly AsyncLocal<Mark?> Marks = new(OnMarkChanged);

    private volatile Task[][] chains = []; // the newest chain first, and in it the innermost task
    private volatile Mark? lastMark;
    private ImmutableHashSet<Trail> steps = [];
    private volatile bool hasEnded;

    // An iterator that has yielded leaves the transaction to its consumer. While the delegate of a task is running, only
    // its mark identifies the flow.
    private Task? Continuing => chains.SelectMany(StillAwaited).FirstOrDefault(task => !RuntimeInternals.HasYielded(task))
        is { Status: not TaskStatus.Running } method ? method : null;

    /// <summary>The types of <c>DbContext</c> that have run the transaction's statements under a lock, with their database.</summary>
    public ImmutableHashSet<EfTarget> Targets { get; set; } = [];

    /// <summary>True if the calling code runs under the same method as a disposal. It can still be a background task.</summary>
    public bool MayIncludeCaller => Array.Exists(Trail.OfCaller, steps.Contains);

    /// <summary>Makes the synchronous caller of <c>Dispose</c> part of the flow. Do not call it from an async method.</summary>
    public void MarkCaller()
    {
        lastMark = Mark.OfCaller().FirstOrDefault(mark => mark.Flow == this && mark.Thread == Thread.CurrentThread)
            ?? (Marks.Value = new(this, Mark.OfCaller().FirstOrDefault(mark => !mark.Flow.hasEnded)));
    }

    /// <summary>Records under which method the caller disposes a lock.</summary>
    public void RecordStep()
    {
        if (Trail.Find(beginning) is { } step)
            ImmutableInterlocked.Update(ref steps, all => all.Add(step));
    }

    /// <summary>Called when the transaction has ended.</summary>
    public void End() => (hasEnded, chains, steps) = (true, [], []);

    /// <summary>Makes a holder and the methods that await it part of the flow.</summary>
    public void RecordChain(Task[] chain) => chains = [chain, .. chains.Where(old => StillAwaited(old).Except(chain).Any())];

    /// <summary>Returns whether the caller of an acquire is part of the flow. That can take a few polls.</summary>
    public async Task<bool> IncludesCallerAsync(LockHandle handle, LockWait wait)
    {
        if (handle.Caller is not { } caller)
            return false;
        var start = Stopwatch.GetTimestamp();
        // After an await, the marked code can resume on this thread before its previous thread has left it.
        for (var marks = Mark.OfCaller().Where(mark => mark.Flow == this && !mark.IsOfOtherTask).ToArray();
            marks is not [] && !hasEnded && !caller.IsWorkItem;)
        {
            if (marks.Any(mark => mark.Thread == caller.Thread || mark.IsThreadAway))
                return true;
            if (Stopwatch.GetElapsedTime(start) > LinkTimeout)
                break;
            await PauseAsync(start, wait.Blocking, wait.CancellationToken).ConfigureAwait(false);
        }
        for (start = Stopwatch.GetTimestamp(); Continuing is { } method;)
        {
            var state = AwaitChain.FindInnermostState(method);
            var acquire = caller.Task;
            var isFinal = wait.Blocking ? state.IsIdle : IsComplete(AwaitChain.CallersOf(acquire), start);
            if (Includes(caller) || (wait.Blocking && IsOnStack(state.Running, method, caller)))
                return true;
            // A method that is running may be about to await this acquire.
            var elapsed = Stopwatch.GetElapsedTime(start);
            if (state.Running is null ? isFinal || elapsed > LinkTimeout : elapsed > LinkTimeout && elapsed > wait.Timeout)
                break;
            await PauseAsync(start, wait.Blocking, wait.CancellationToken).ConfigureAwait(false);
        }
        for (start = Stopwatch.GetTimestamp(); Continuing is null && FindStep(caller) is not null;)
        {
            if (Includes(caller))
                return true;
            if (Stopwatch.GetElapsedTime(start) > LinkTimeout)
                break;
            await PauseAsync(start, wait.Blocking, wait.CancellationToken).ConfigureAwait(false);
        }
        return false;
    }

    /// <summary>Returns whether the caller of an acquire is known to be part of the flow now. Any thread can call this.</summary>
    public bool Includes(AcquireCaller caller)
    {
        var (method, step) = (Continuing, FindStep(caller));
        if (method is not null && AwaitChain.IsAwaited(caller.Task, method))
            return true;
        if (step is null)
            return false;
        var chain = AwaitChain.CallersOf(caller.Task);
        while (chain is [.., var worker] && RuntimeInternals.LoopOf(worker) is { } loop)
            chain = [.. chain, .. AwaitChain.CallersOf(loop)];
        var blocksThread = !caller.IsWorkItem && chain is [.., var outermost]
            && RuntimeInternals.WaitersOf(outermost).Any(RuntimeInternals.WakesThread);
        if (method is not null)
            return chain.Contains(method) || (blocksThread && AwaitChain.FindInnermostState(method).Running is not null);
        if (lastMark is { IsThreadAway: false } mark && mark.Thread != caller.Thread)
            return false;
        // The chain of a method that nobody awaits ends inside the flow that has started it. The chain of the transaction's
        // own code goes on to a method outside.
        return caller is { IsBlocking: true, IsWorkItem: false } || blocksThread
            || (chain.LastOrDefault(RuntimeInternals.IsAsyncMethod) is { } root && root != caller.Task
                && !RuntimeInternals.ContextsOf(root).All(step.Covers));
    }

    private Trail? FindStep(AcquireCaller caller) => Array.Find(caller.Steps, steps.Contains);

    // WaitAsync and WhenAny can end before the tasks inside them. Those tasks no longer continue the transaction.
    private static IEnumerable<Task> StillAwaited(Task[] chain) => chain.Skip(Array.FindLastIndex(chain, task => task.IsCompleted) + 1);

    private bool IsOnStack(object? running, Task method, AcquireCaller caller)
    {
        if (running is not Type stateMachine)
            return RuntimeInternals.FindResumedTasks().Contains(running);
        // A stack shows only the type of a state machine, and another request can be running the same code.
        var sharesStep = FindStep(caller) is not null
            || (Trail.Find(beginning) is { } step && RuntimeInternals.ContextsOf(method).Any(step.Covers));
        return sharesStep && new CallStack().Contains(stateMachine);
    }

    private static void OnMarkChanged(AsyncLocalValueChangedArgs<Mark?> change)
    {
        foreach (var (innermost, isAway) in (ReadOnlySpan<(Mark?, bool)>)[(change.PreviousValue, true), (change.CurrentValue, false)])
        {
            for (var mark = innermost; mark is not null; mark = mark.Outer)
            {
                if (mark.Thread == Thread.CurrentThread)
                    mark.IsThreadAway = isAway;
            }
        }
        // A task that has inherited a mark can be recognized only until its first await, so drop the mark at its start.
        if (change is { ThreadContextChanged: true, PreviousValue: null, CurrentValue.IsOfOtherTask: true })
            Marks.Value = null;
    }

    /// <summary>Identifies the synchronous code that has disposed a lock, although its background tasks inherit the mark.</summary>
    private sealed class Mark(TransactionFlow flow, Mark? outer)
    {
        private readonly int? taskId = Task.CurrentId;

        public volatile bool IsThreadAway;

        public TransactionFlow Flow => flow;
        public Mark? Outer => outer;
        public Thread Thread { get; } = Thread.CurrentThread;

        /// <summary>After an await, the code can continue on any thread, but never as the delegate of another task.</summary>
        public bool IsOfOtherTask => (Task.CurrentId ?? taskId) != taskId;

        public static IEnumerable<Mark> OfCaller()
        {
            for (var mark = Marks.Value; mark is not null; mark = mark.Outer)
                yield return mark;
        }
    }
}
