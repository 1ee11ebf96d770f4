namespace Pawl.Runtime;

/// <summary>What an async method or a task is doing. With the default values, that is unknown.</summary>
/// <param name="IsIdle">It runs no code, and waits only for an event such as a timer or I/O, or for a thread.</param>
/// <param name="Running">A thread is running it: the task, or the type of the method's state machine.</param>
/// <param name="Awaited">It is suspended until this task or async method ends.</param>
/// <param name="IsFork">It is a <c>Task.WhenAll</c>, whose tasks are unknown.</param>
internal readonly record struct TaskState(bool IsIdle = false, object? Running = null, object? Awaited = null, bool IsFork = false)
{
    public static TaskState Idle => new(IsIdle: true);
    public static TaskState Unknown => default;
}

/// <summary>Finds out which task awaits which.</summary>
/// <remarks>
/// After <c>await SellAsync();</c> the task of <c>SellAsync</c> has a continuation that leads to its caller. After <c>_ = SellAsync();</c>
/// it has none. A continuation that <see cref="RuntimeInternals"/> does not know counts as none, so the nested acquire waits.
/// </remarks>
internal static class AwaitChain
{
    // Ends the search in a cycle of tasks that await each other.
    private const int MaxSteps = 100_000;

    /// <summary>
    /// Follows the continuations from a task to the holder, or else to a thread that blocks on a task. Returns null if
    /// neither is sure to wait until the task has ended.
    /// </summary>
    /// <param name="start">The task that somebody may be waiting for.</param>
    /// <param name="holder">A task, or a continuation of an async method. Anything else is never reached.</param>
    public static Route? Follow(Task? start, object? holder) => Search(start, holder, throughEarlyEnds: false);

    /// <summary>Returns whether the holder waits for the task now, even if through <c>WaitAsync</c> or <c>WhenAny</c>.</summary>
    public static bool IsAwaited(Task? start, object? holder) => Search(start, holder, throughEarlyEnds: true) is { ReachesHolder: true };

    /// <summary>Returns whether the holder waits for the task only through <c>WaitAsync</c> or <c>WhenAny</c>.</summary>
    public static bool IsAwaitedWithEarlyEnd(Task? start, object? holder) =>
        IsAwaited(start, holder) && Follow(start, holder) is not { ReachesHolder: true };

    /// <summary>Returns the holder's task and the tasks that wait for it, innermost first.</summary>
    public static Task[] CallersOf(object? holder) => [.. EnumerateCallers(holder)];

    /// <summary>Like <see cref="CallersOf"/>, but finds each caller only when the result is read.</summary>
    public static IEnumerable<Task> EnumerateCallers(object? holder)
    {
        var steps = 0;
        for (var node = NodeOf(holder); node is not null && steps++ < MaxSteps; node = RuntimeInternals.WaitersOf(node).FirstOrDefault())
        {
            if (node is Task task)
                yield return task;
        }
    }

    /// <summary>
    /// Returns whether each unfinished task of a <c>Task.WhenAll</c> is waiting for one of the given tasks.
    /// </summary>
    public static bool WaitsOnlyFor(object whenAll, IEnumerable<Task> tasks)
    {
        HashSet<object> waiting = [.. tasks.Where(task => !task.IsCompleted)];
        var (pending, branches) = (new Stack<object>(waiting), new Dictionary<object, int>());
        while (pending.TryPop(out var node))
        {
            foreach (var waiter in RuntimeInternals.WaitersOf(node))
            {
                var isWaiting = RuntimeInternals.IsFork(waiter)
                    ? (branches[waiter] = branches.GetValueOrDefault(waiter) + 1) == RuntimeInternals.CountUnfinished(waiter)
                    : !RuntimeInternals.CanEndEarly(waiter);
                if (isWaiting && waiting.Add(waiter))
                    pending.Push(waiter);
            }
        }
        return waiting.Contains(whenAll);
    }

    /// <summary>
    /// Follows the holder's awaits in the other direction, and returns the state of the innermost one.
    /// </summary>
    public static TaskState FindInnermostState(object? holder)
    {
        var state = new TaskState(Awaited: NodeOf(holder));
        for (var steps = 0; steps < MaxSteps && state.Awaited is { } node; steps++)
            state = RuntimeInternals.StateOf(node);
        return state;
    }

    /// <summary>
    /// Creates tasks that await each other, and returns whether this class sees exactly those waits.
    /// </summary>
    /// <remarks>Do not keep the result. A profiler changes the types of new tasks while it is attached.</remarks>
    public static bool FollowsKnownChain()
    {
        TaskCompletionSource start = new(), sibling = new();
        var whenAll = Task.WhenAll(AwaitAsync(Task.FromResult(start.Task).Unwrap()), sibling.Task);
        var (holder, bystander) = (AwaitAsync(whenAll), AwaitAsync(Task.WhenAny(start.Task, sibling.Task, whenAll)));
        var isCorrect = Follow(start.Task, holder) is { ReachesHolder: true, Forks: [var fork] }
            && RuntimeInternals.CountUnfinished(fork.WhenAll) == 2 && Follow(start.Task, bystander) is null;
        start.SetResult();
        sibling.SetResult();
        return isCorrect;

        static async Task AwaitAsync(Task task) => await task.ConfigureAwait(false);
    }

    private static object? NodeOf(object? holder) => holder as Task ?? RuntimeInternals.Resolve(holder);

    private static Route? Search(Task? start, object? holder, bool throughEarlyEnds)
    {
        if (start is null)
            return null;
        var goal = NodeOf(holder);
        var pending = new Stack<(object Node, Fork[] Forks)>([(start, [])]);
        Route? toThread = null;
        for (var steps = 0; steps < MaxSteps && pending.TryPop(out var next); steps++)
        {
            if (next.Node == goal)
                return new(ReachesHolder: true, next.Forks);
            if (RuntimeInternals.WakesThread(next.Node))
                toThread = new(ReachesHolder: false, next.Forks);
            foreach (var waiter in RuntimeInternals.WaitersOf(next.Node))
            {
                if (RuntimeInternals.IsFork(waiter))
                    pending.Push((waiter, [new(waiter, next.Node), .. next.Forks]));
                else if (throughEarlyEnds || !RuntimeInternals.CanEndEarly(waiter))
                    pending.Push((waiter, next.Forks));
            }
        }
        return toThread;
    }

    /// <summary>The way from a task to the code that waits for it.</summary>
    /// <param name="ReachesHolder">
    /// False if the way ends at a blocked thread. The runtime does not record which one.
    /// </param>
    /// <param name="Forks">Each <c>Task.WhenAll</c> on the way, outermost first.</param>
    public sealed record Route(bool ReachesHolder, Fork[] Forks);

    /// <summary>
    /// A <c>Task.WhenAll</c> or <c>Task.WaitAll</c>, and the one of its tasks through which a route leads.
    /// </summary>
    public sealed record Fork(object WhenAll, object Branch);
}
