namespace Pawl;

/// <summary>Finds the locks under which the calling code runs, and on which its transactions therefore depend.</summary>
internal static class CallerLocks
{
    // A lock that is not reentrant has no frame in the caller's flow, so its acquire is recorded here.
    private static readonly AsyncLocal<Link?> Unframed = new();

    /// <summary>Adds the acquire of a lock without a frame to the caller's flow.</summary>
    public static void Add(Task<ILockHandle?> acquire)
    {
        var added = Unframed.Value = new(acquire) { Outer = Unframed.Value };
        // Drop the locks that have ended, so that a loop does not grow the list.
        for (var link = added; link.Outer is { } outer;)
        {
            if (outer.Acquire.IsCompleted && outer.Handle is null)
                link.Outer = outer.Outer;
            else
                link = outer;
        }
    }

    /// <summary>Returns the caller's locks that protect transactions. A lock can be listed more than once.</summary>
    public static Held[] Find()
    {
        var (frames, unframed, scope) = (AsyncFlow.Frames, Unframed.Value, LockSet.Current);
        // EF Core calls this for each of the application's statements, and most of them run under no lock.
        if (unframed is null && scope?.LocksWithRequest is null or [] && !frames.Any())
            return [];
        var ofRequest = HandlesOf(scope?.Request);
        List<Held> found = [.. HandlesOf(scope).Select(handle => new Held(handle, Frame: null, MayOutlast: false))];
        foreach (var frame in frames)
        {
            if (frame.Handle is { } handle)
                found.Add(new(handle, frame, MayOutlast: !ofRequest.Contains(handle)));
        }
        for (; unframed is not null; unframed = unframed.Outer)
        {
            if (unframed.Handle is { } handle)
                found.Add(new(handle, Frame: null, MayOutlast: true));
        }
        return [.. found.Where(held => held.Handle.Request.ProtectsTransaction)];
    }

    private static LockHandle[] HandlesOf(LockSet? scope) =>
        [.. scope?.LocksWithRequest.Select(held => held.Frame?.Handle).OfType<LockHandle>() ?? []];

    /// <summary>One lock of the caller.</summary>
    /// <param name="Handle">The lock's handle.</param>
    /// <param name="Frame">The frame through which the caller has the lock, if any.</param>
    /// <param name="MayOutlast">
    /// False for a lock that only the caller's scope keeps, and for a request's lock. If a transaction of such a caller
    /// is still open at the release, it belongs to a background task.
    /// </param>
    public readonly record struct Held(LockHandle Handle, ReentryFrame? Frame, bool MayOutlast)
    {
        /// <summary>True if the holder is known to be doing something else than calling or awaiting the calling code.</summary>
        public bool IsHeldElsewhere => Frame switch
        {
            { IsLent: true } => false,
            { Holder: BlockingHolder { Thread: var thread } } => thread != Thread.CurrentThread && AsyncFlow.ThreadsOf(Frame).Contains(thread),
            _ => (Frame?.Holder ?? Handle.FindHolderTask()) is { } holder && AwaitChain.FindInnermostState(holder).IsIdle,
        };
    }

    private sealed class Link(Task<ILockHandle?> acquire)
    {
        public Task Acquire => acquire;
        public Link? Outer { get; set; }

        /// <summary>Null unless the lock is held.</summary>
        public LockHandle? Handle =>
            acquire is { IsCompletedSuccessfully: true, Result: LockHandle { IsDisposed: false } handle } ? handle : null;
    }
}
