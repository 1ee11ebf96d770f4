namespace Pawl.Reentry;

/// <summary>The acquires that are polling to re-enter one frame, oldest first. Thread-safe.</summary>
internal sealed class ReentryWaiters
{
    private readonly LinkedList<ReentryWait> polling = [];

    /// <summary>
    /// Held by the async task of a <c>Task.WhenAll</c> that re-enters next. Only that task polls, because it can have
    /// thousands of siblings.
    /// </summary>
    public SemaphoreSlim SiblingQueue { get; } = new(1);

    /// <summary>The task of a <c>Task.WhenAll</c> that re-entered last. Its end wakes the next one.</summary>
    public Task? RunningSibling { get; set; }

    public LinkedListNode<ReentryWait> Add(ReentryWait wait)
    {
        lock (polling)
            return polling.AddLast(wait);
    }

    public void Remove(LinkedListNode<ReentryWait> node)
    {
        lock (polling)
            polling.Remove(node);
    }

    /// <summary>Returns whether the thread is polling in a blocking acquire.</summary>
    public bool Blocks(Thread thread)
    {
        lock (polling)
            return polling.Any(wait => wait.BlockedThread == thread);
    }

    public void WakeOldest()
    {
        lock (polling)
            polling.First?.Value.Wake();
    }

    public void WakeAll()
    {
        lock (polling)
        {
            foreach (var wait in polling)
                wait.Wake();
        }
    }
}
