using System.Diagnostics;
using System.Runtime.CompilerServices;

namespace Pawl.Reentry;

/// <summary>A nested acquire that waits for the other tasks of a <c>Task.WhenAll</c> or <c>Task.WaitAll</c>.</summary>
/// <remarks>
/// A holder that awaits <c>WhenAll</c> is waiting for each of its tasks, but one of them may be doing the holder's own
/// work without an acquire. So a task re-enters only while each of the others has ended, or cannot run either.
/// </remarks>
/// <param name="task">The task that cannot end before the acquire.</param>
/// <param name="forks">Each <c>WhenAll</c> between that task and the holder, outermost first.</param>
internal sealed class SiblingWait(Task task, AwaitChain.Fork[] forks)
{
    // Also guards the fields of all groups.
    private static readonly ConditionalWeakTable<object, Group> Groups = [];

    private readonly Group outermost = Groups.GetOrAdd(forks[0].WhenAll, _ => new());
    private readonly ReentryFrame[] heldFrames = [.. AsyncFlow.Frames];
    private int failures;

    /// <summary>When one of the siblings last began to wait, or re-entered.</summary>
    public long LastProgress => Volatile.Read(ref outermost.LastProgress);

    /// <summary>
    /// The tasks that cannot end before this acquire: its own, and the acquires that wait for a lock which its caller
    /// holds.
    /// </summary>
    private IEnumerable<Task> BlockedTasks(LockHandle[] queued) => queued
        .Where(other => heldFrames.Any(frame => frame.Excludes(other.Provider, other.Request, owner: null)))
        .Select(other => other.AcquireAsNewOwner!).Append(task).Append(forks[^1].Branch as Task ?? task);

    /// <summary>Counts the acquire as waiting. Returns whether one of the waiting acquires may now proceed.</summary>
    public bool Begin()
    {
        lock (Groups)
        {
            outermost.Waits.Add(this);
            outermost.LastProgress = Stopwatch.GetTimestamp();
            Count(+1);
            return AreAllWaiting(forks[0].WhenAll);
        }
    }

    public void End()
    {
        lock (Groups)
        {
            if (outermost.Waits.Remove(this))
                Count(-1);
        }
    }

    /// <summary>
    /// If no task of the outermost <c>WhenAll</c> can run, ends this wait and returns true. Its task then counts as
    /// running, so its siblings go on waiting until it ends or waits again.
    /// </summary>
    public bool TryProceed()
    {
        lock (Groups)
        {
            // The search visits every sibling, so a large group delays it. Usually the counts are enough.
            if (!AreAllWaiting(forks[0].WhenAll) && (++failures <= 1 + (outermost.Waits.Count / 50) || !AreAllBlocked()))
                return false;
            outermost.LastProgress = Stopwatch.GetTimestamp();
            End();
            return true;
        }
    }

    /// <summary>Returns whether each unfinished task is in an acquire that waits here.</summary>
    private static bool AreAllWaiting(object whenAll) => Groups.TryGetValue(whenAll, out var group)
        && group.WaitsByBranch.Count == RuntimeInternals.CountUnfinished(whenAll) && group.InnerWhenAlls.All(AreAllWaiting);

    /// <summary>
    /// Also accepts a task that awaits such an acquire of a sibling, or waits for that sibling's other lock.
    /// </summary>
    private bool AreAllBlocked()
    {
        LockHandle[] queued = [.. LockHandle.WaitingAsNewOwner()];
        return AwaitChain.WaitsOnlyFor(forks[0].WhenAll, outermost.Waits.SelectMany(wait => wait.BlockedTasks(queued)));
    }

    private void Count(int change)
    {
        Group? outer = null;
        foreach (var (whenAll, branch) in forks)
        {
            var group = Groups.GetOrAdd(whenAll, _ => new());
            if ((group.WaitsByBranch[branch] = group.WaitsByBranch.GetValueOrDefault(branch) + change) == 0)
                group.WaitsByBranch.Remove(branch);
            if (group.WaitsByBranch.Count == 0)
                outer?.InnerWhenAlls.Remove(whenAll);
            else
                outer?.InnerWhenAlls.Add(whenAll);
            outer = group;
        }
    }

    /// <summary>The waits in the tasks of one <c>WhenAll</c>.</summary>
    private sealed class Group
    {
        public long LastProgress;

        public HashSet<SiblingWait> Waits { get; } = [];
        public Dictionary<object, int> WaitsByBranch { get; } = [];
        public HashSet<object> InnerWhenAlls { get; } = [];
    }
}
