using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>Counts the nested acquires that are waiting in the tasks of one <c>WhenAll</c> or <c>WaitAll</c>. Thread-safe.</summary>
/// <remarks>
/// A holder that awaits <c>WhenAll</c> is waiting for each of its tasks, but one of them may be doing the holder's own
/// work without an acquire. So a task re-enters only while each of the others has ended, or waits to re-enter too.
/// </remarks>
internal sealed class SiblingWaits
{
    // Also guards the fields of all instances.
    private static readonly ConditionalWeakTable<object, SiblingWaits> ByWhenAll = [];

    private readonly Dictionary<object, int> waitsByBranch = [];
    private readonly HashSet<object> innerWhenAlls = [];

    /// <summary>Counts a waiting acquire in each <c>WhenAll</c> on its way to the holder.</summary>
    /// <returns>Whether one of the waiting acquires may now proceed.</returns>
    public static bool Add(AwaitChain.Fork[] forks)
    {
        lock (ByWhenAll)
        {
            Count(forks, +1);
            return AreAllWaiting(forks[0].WhenAll);
        }
    }

    public static void Remove(AwaitChain.Fork[] forks) => Count(forks, -1);

    /// <summary>
    /// If no task of the outermost <c>WhenAll</c> is running, removes the acquire and returns true. Its task then counts
    /// as running, so its siblings go on waiting until it ends or waits again.
    /// </summary>
    public static bool TryProceed(AwaitChain.Fork[] forks)
    {
        lock (ByWhenAll)
        {
            if (!AreAllWaiting(forks[0].WhenAll))
                return false;
            Remove(forks);
            return true;
        }
    }

    private static bool AreAllWaiting(object whenAll) => ByWhenAll.TryGetValue(whenAll, out var waits)
        && waits.waitsByBranch.Count == AwaitChain.CountUnfinished(whenAll) && waits.innerWhenAlls.All(AreAllWaiting);

    private static void Count(AwaitChain.Fork[] forks, int change)
    {
        lock (ByWhenAll)
        {
            SiblingWaits? outer = null;
            foreach (var (whenAll, branch) in forks)
            {
                var waits = ByWhenAll.GetValue(whenAll, _ => new());
                if ((waits.waitsByBranch[branch] = waits.waitsByBranch.GetValueOrDefault(branch) + change) == 0)
                    waits.waitsByBranch.Remove(branch);
                if (waits.waitsByBranch.Count == 0)
                    outer?.innerWhenAlls.Remove(whenAll);
                else
                    outer?.innerWhenAlls.Add(whenAll);
                outer = waits;
            }
        }
    }
}
