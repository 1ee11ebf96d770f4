using System.Collections.Immutable;

namespace Pawl.Reentry;

/// <summary>Records which frames the calling code has inherited, and which threads are running code that has inherited a frame.</summary>
/// <remarks>
/// The frames are in an <c>AsyncLocal</c>. After <c>await locks.AcquireAsync("a"); _ = SellAsync();</c> both the method and
/// <c>SellAsync</c> have the frame of "a", but the method's own caller does not.
/// </remarks>
internal static class AsyncFlow
{
    private static readonly AsyncLocal<Link?> Innermost = new(OnChanged);

    // Each thread that has run code with a frame or a lock set.
    private static ImmutableArray<Worker> workers = [];

    [ThreadStatic]
    private static Worker? currentWorker;

    /// <summary>The caller's frames that have not ended, innermost first.</summary>
    public static IEnumerable<ReentryFrame> Frames => SkipEnded(Innermost.Value) is { } link ? FramesFrom(link) : [];

    /// <summary>Gives the frame to the caller and to the code that it calls or starts, until the enclosing async method returns.</summary>
    public static void Add(ReentryFrame frame)
    {
        var outer = SkipEnded(Innermost.Value);
        if (outer is not null && frame.Replaces(outer.Frame))
            outer = SkipEnded(outer.Outer);
        Innermost.Value = new(frame, outer);
    }

    /// <summary>
    /// Returns the threads, including blocked ones, that are now running code that has the frame. For the frame of a
    /// scoped lock or of a scope, those are all threads of that request or scope.
    /// </summary>
    public static IEnumerable<Thread> ThreadsOf(ReentryFrame frame) => workers
        .Where(worker => frame.Scope is { } scope ? (worker.Scope ?? worker.LockSet?.Work)?.IsWithin(scope) == true
            : frame.IsScoped ? worker.LockSet?.Request == frame.LockSet : Contains(worker.Flow, frame))
        .Select(worker => worker.Thread);

    /// <summary>Called on a thread each time its <see cref="LockSet.Current"/> changes.</summary>
    public static void OnLockSetChanged(LockSet? current) => (currentWorker ??= AddWorker()).LockSet = current;

    /// <summary>Called on a thread each time its <see cref="WorkScope.Current"/> changes.</summary>
    public static void OnScopeChanged(WorkScope? current) => (currentWorker ??= AddWorker()).Scope = current;

    // Runs each time a thread starts or stops running code with a frame, so the usual case must take constant time.
    private static void OnChanged(AsyncLocalValueChangedArgs<Link?> change)
    {
        (currentWorker ??= AddWorker()).Flow = change.CurrentValue;
        if (!change.ThreadContextChanged)
            return;
        CallStack? stack = null;
        for (var link = change.CurrentValue; link is { HasBlockingHolder: true }; link = link.Outer)
        {
            if (link.Frame.Holder is not BlockingHolder holder || holder.Thread != Thread.CurrentThread)
                continue;
            if (Contains(change.PreviousValue, link.Frame))
                return; // the thread has not left this frame, nor any outer one
            holder.OnThreadCameBack(stack ??= new());
        }
    }

    private static Worker AddWorker()
    {
        var worker = new Worker();
        ImmutableInterlocked.Update(ref workers, all => all.RemoveAll(each => !each.Thread.IsAlive).Add(worker));
        return worker;
    }

    private static bool Contains(Link? link, ReentryFrame frame)
    {
        while (link is not null && link.Frame != frame)
            link = link.Outer;
        return link is not null;
    }

    private static IEnumerable<ReentryFrame> FramesFrom(Link first)
    {
        for (var link = first; link is not null; link = link.Outer = SkipEnded(link.Outer))
            yield return link.Frame;
    }

    private static Link? SkipEnded(Link? link)
    {
        while (link is { Frame.HasEnded: true })
            link = link.Outer;
        return link;
    }

    /// <summary>
    /// A node in a linked list of frames. It is separate from the frame because one frame can be in several lists,
    /// such as those of an async decorator of the provider and of its caller.
    /// </summary>
    private sealed class Link(ReentryFrame frame, Link? outer)
    {
        public ReentryFrame Frame => frame;
        public Link? Outer { get; set; } = outer;

        /// <summary>
        /// False if no thread holds this frame or an outer one, so that a long list need not be searched.
        /// </summary>
        public bool HasBlockingHolder { get; } = frame.Holder is BlockingHolder || outer is { HasBlockingHolder: true };
    }

    private sealed class Worker
    {
        public readonly Thread Thread = Thread.CurrentThread;
        public volatile Link? Flow;
        public volatile LockSet? LockSet;
        public volatile WorkScope? Scope;
    }
}
