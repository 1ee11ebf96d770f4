namespace Pawl;

/// <summary>The right to work under a granted lock. Each re-entry is a turn inside the turn of its holder.</summary>
/// <remarks>
/// Each async flow has a chain of its turns, innermost first. A child task inherits the chain and looks exactly like
/// a nested call. To keep parallel children out of each other's way, a turn admits one re-entry at a time.
/// </remarks>
internal sealed class ReentryFrame
{
    /// <summary>For a try that must re-enter. A timeout of zero never does.</summary>
    public static readonly TimeSpan ShortestReentrantTimeout = TimeSpan.FromMilliseconds(1);

    private static readonly AsyncLocal<Link?> Innermost = new();

    private readonly ReentryFrame root; // the first turn of this owner
    private readonly bool shared;
    private readonly ReentryFrame? parent; // the turn that this one re-entered
    private volatile LockHandle? handle; // null once it has ended
    private SemaphoreSlim? semaphore;
    private volatile LockSet? lockSet;

    public ReentryFrame(LockHandle handle, ReentryFrame? parent)
    {
        (this.handle, this.parent) = (handle, parent);
        root = parent?.root ?? this;
        shared = handle.Request.Shared;
    }

    /// <summary>The handle to re-enter, or null if the turn has ended.</summary>
    public LockHandle? Handle => handle;

    /// <summary>True if the owner is only a reader. Its re-entries are readers too, and can run in parallel.</summary>
    public bool IsReadOnly => root.shared;

    /// <summary>The unit that may have uncommitted work under this turn. Null if the application releases the lock itself.</summary>
    public LockSet? LockSet
    {
        get => lockSet ?? parent?.LockSet;
        set => lockSet = value;
    }

    /// <summary>False in another unit of work, which would read the data from before this one's commit.</summary>
    public bool CallerMayReenter => IsReadOnly || LockSet is not { } holdingSet || holdingSet == LockSet.Current;

    /// <summary>Taken for the lifetime of each re-entry.</summary>
    public SemaphoreSlim ReentrySemaphore => Volatile.Read(ref semaphore)
        ?? Interlocked.CompareExchange(ref semaphore, new(IsReadOnly ? int.MaxValue : 1), null) ?? semaphore;

    /// <summary>True while a re-entry into an exclusive turn is running. The lock of the caller's request is not one.</summary>
    public bool HasReentry => Volatile.Read(ref semaphore) is { CurrentCount: 0 }
        && !LockSet.CurrentFrames.Any(frame => frame.handle is not null && frame.IsInside(this));

    /// <summary>The turns of the caller's flow that have not ended, innermost first.</summary>
    public static IEnumerable<ReentryFrame> OfFlow()
    {
        for (var link = SkipEnded(Innermost.Value); link is not null; link = link.Outer = SkipEnded(link.Outer))
            yield return link.Frame;
    }

    /// <summary>The turns of the caller's flow, scope and request, whether or not the caller may re-enter them.</summary>
    public static IEnumerable<ReentryFrame> OfCaller() =>
        OfFlow().Concat(LockSet.Current?.LocksWithRequest.Select(held => held.Frame).OfType<ReentryFrame>() ?? []);

    /// <summary>Finds the turn of the caller's flow or scope that a request would re-enter.</summary>
    public static ReentryFrame? Find(LockProvider provider, LockRequest request) =>
        OfFlow().Concat(LockSet.CurrentFrames)
            .FirstOrDefault(frame => frame.CanBeReenteredBy(provider, request))?.FindInnermost();

    /// <summary>Finds the turn of the same owner at whose gate the caller must wait for its turn.</summary>
    public ReentryFrame? FindInnermost()
    {
        // Inside a multi-key lock, the flow may have passed the gate already, for another of its names.
        var innermost = OfFlow().FirstOrDefault(IsUsable);

        // A turn of the scope keeps the gate of the turn that it re-entered until the scope ends. A caller that went
        // to that gate would wait for its own request.
        foreach (var frame in LockSet.CurrentFrames)
        {
            if (IsUsable(frame) && (innermost is null || frame.IsInside(innermost)))
                return frame;
        }
        return innermost;

        bool IsUsable(ReentryFrame frame) => frame.root == root && frame.handle is not null && frame.CallerMayReenter;
    }

    /// <summary>Whether this turn alone keeps the store from granting a request. A null owner is a new one.</summary>
    public bool Excludes(LockProvider provider, LockRequest request, LockOwner? owner)
    {
        var isSameLock = handle?.Provider == provider && HasNameOf(request);
        var modesConflict = request.Limit is null or 1 && !(IsReadOnly && request.Shared);
        return isSameLock && modesConflict && handle?.OwnerUnlessDisposed is { } holder && holder != owner;
    }

    public bool HasNameOf(LockRequest request) => handle is { } held && held.Request.NameArray.AsSpan().ContainsAny(request.NameArray);

    /// <exception cref="LockUsageException">The owner is a reader, and the request is a writer's.</exception>
    public void RefuseUpgrade(LockRequest request)
    {
        if (IsReadOnly && !request.Shared)
        {
            throw new LockUsageException($"Lock '{request}': a reader cannot upgrade. Release the lock first.")
            {
                LockName = request.ToString(),
            };
        }
    }

    /// <summary>Makes the caller's flow a re-entry of a turn that no other task knows yet. The caller must end it.</summary>
    public ReentryFrame BeginFirstReentry()
    {
        ReentrySemaphore.Wait();
        var frame = new ReentryFrame(handle!, parent: this);
        frame.JoinFlow();
        return frame;
    }

    /// <summary>Adds the turn to the caller's flow. An async method's caller does not see this.</summary>
    public void JoinFlow() => Innermost.Value = new(this) { Outer = SkipEnded(Innermost.Value) };

    /// <summary>Stops further re-entries, and lets the parent admit its next one.</summary>
    public void End()
    {
        handle = null;
        if (parent is null)
            return;
        if (ReentrySemaphore.Wait(0))
            ReleaseSemaphores();
        else // a child task is still inside
            ReentrySemaphore.WaitAsync().ContinueWith(_ => ReleaseSemaphores(), TaskScheduler.Default);

        void ReleaseSemaphores()
        {
            ReentrySemaphore.Release();
            parent.ReentrySemaphore.Release();
        }
    }

    private static Link? SkipEnded(Link? link)
    {
        while (link is { Frame.handle: null })
            link = link.Outer;
        return link;
    }

    private bool IsInside(ReentryFrame other) => parent is not null && (parent == other || parent.IsInside(other));

    private bool CanBeReenteredBy(LockProvider provider, LockRequest request) =>
        handle is { Request.Reentrant: true } held && held.Provider == provider
        && HasNameOf(request) && CallerMayReenter;

    /// <summary>A turn's place in one chain. An async decorator of the provider and its caller have separate chains.</summary>
    private sealed class Link(ReentryFrame frame)
    {
        public ReentryFrame Frame => frame;
        public Link? Outer { get; set; }
    }
}
