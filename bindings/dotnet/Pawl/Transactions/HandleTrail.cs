namespace Pawl;

/// <summary>
/// Finds the EF Core transactions that have run a statement under a handle that an async method has returned to its
/// caller. <see cref="CallerLocks"/> cannot see such a lock.
/// </summary>
/// <remarks>
/// A statement is recorded with the step of the <see cref="Trail"/> under which it runs. The disposal of the handle shows
/// which step is the holder's. Only that step and those that led to it count, so that no other flow's transaction does.
/// </remarks>
/// <param name="first">The handle of the acquire's first attempt.</param>
internal sealed class HandleTrail(LockHandle first) : ITrailOrigin
{
    // Guarded by lock (this).
    private HashSet<(Trail Step, EfTransaction Transaction)>? statements;

    private Task? receiver;

    // The steps of the first crowded flow that this trail has not entered.
    private volatile Trail[]? skipped;

    public bool HasEnded => first.Acquiring!.IsCompleted && Handle is null;

    public bool SeparatesTasks => false;

    /// <summary>The task of the method that has received the handle, unless it is unknown or has ended.</summary>
    private Task? Receiver => receiver is { IsCompleted: false } ? receiver : null;

    /// <summary>Null unless the lock is held.</summary>
    private LockHandle? Handle =>
        first.Acquiring is { IsCompletedSuccessfully: true, Result: LockHandle { IsDisposed: false } handle } ? handle : null;

    /// <summary>True if the caller has a step of a held lock.</summary>
    public static bool ReachesCaller => Array.Exists(Trail.OfCaller, step => step.Origin is HandleTrail { Handle: not null });

    /// <summary>Returns whether the result of the task can be a handle or a wrapper of one.</summary>
    public static bool MayReturnHandle(Task task) => task.GetType().GenericTypeArguments is [var result, ..]
        && (result.IsAssignableTo(typeof(IDisposable)) || result.IsAssignableTo(typeof(IAsyncDisposable)));

    /// <summary>Returns the lost handles that async methods have returned to the calling code or to one of its callers.</summary>
    public static LockHandle[] FindReceivedAndLost()
    {
        LockHandle[] found = [];
        foreach (var step in Trail.OfCaller)
        {
            if (step is { Length: > 0, Origin: HandleTrail { Handle: { } handle, Receiver: { } receiver } } && handle.FindFailure() is not null
                && (RuntimeInternals.ContextsOf(receiver).Any(step.Covers) || RuntimeInternals.FindResumedTasks().FirstOrDefault() == receiver))
                found = [.. found, handle];
        }
        return found;
    }

    /// <summary>Records that the caller runs a statement in the transaction.</summary>
    /// <param name="transaction">The statement's transaction.</param>
    /// <param name="known">The locks to leave out, because <see cref="CallerLocks"/> knows more about them.</param>
    public static void Record(EfTransaction transaction, CallerLocks.Held[] known)
    {
        foreach (var step in Trail.OfCaller)
        {
            if (step.Origin is not HandleTrail { Handle: { } handle } trail || known.Any(held => held.Handle == handle))
                continue;
            lock (trail)
            {
                if ((trail.statements ??= []).Add((step, transaction)))
                    trail.statements.RemoveWhere(statement => statement.Transaction.HasEnded);
            }
        }
    }

    /// <summary>Returns the transactions that have run a statement in the caller's flow while the handle held its lock.</summary>
    public EfTransaction[] FindUsed()
    {
        if (statements is null)
            return [];
        List<Trail> way = [];
        for (var step = Trail.Find(this); step is not null; step = step.Previous)
            way.Add(step);
        lock (this)
            return [.. statements.Where(statement => way.Contains(statement.Step)).Select(statement => statement.Transaction)];
    }

    /// <summary>If the caller has no step of this trail, returns the steps that it shares with the flow that was skipped.</summary>
    public Trail[] FindStepsIfSkipped() => skipped is { } steps && Trail.Find(this) is null
        ? Array.FindAll(steps, step => Trail.Find(step.Origin)?.Inherited == step.Inherited) : [];

    /// <summary>Records who gets the handle. Call it before the handle is returned, because a task that has ended forgets its callers.</summary>
    /// <param name="innermost">The acquire, or the continuation that awaits it.</param>
    public void RecordReceiver(object? innermost) =>
        receiver ??= AwaitChain.EnumerateCallers(innermost).FirstOrDefault(caller => !MayReturnHandle(caller));

    // A job that holds its own lock returns no handle to the loop that has started it.
    public bool EntersCrowdedFlow(Trail[] steps)
    {
        var innermost = first.Acquiring is { IsCompleted: false } pending ? pending : Handle?.FindHolderTask();
        if (AwaitChain.EnumerateCallers(innermost).All(MayReturnHandle))
            return true;
        skipped ??= steps;
        return false;
    }
}
