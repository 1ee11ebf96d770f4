namespace Pawl.Reentry;

/// <summary>
/// One level of nesting in a held lock. The first acquire creates the root frame, and each re-entry creates a child of
/// the frame that it re-enters. The frames decide which code may re-enter the lock.
/// </summary>
/// <remarks>A frame admits one re-entry at a time. See <see cref="ReentryRule"/> for the rule.</remarks>
internal class ReentryFrame
{
    /// <summary>
    /// The timeout for an acquire that should not wait, but must still re-enter the caller's own lock. Zero cannot be
    /// used, because an acquire with a timeout of zero never re-enters.
    /// </summary>
    public static readonly TimeSpan ShortestReentrantTimeout = TimeSpan.FromMilliseconds(1);

    // The frame of the outermost acquire. All frames with the same root have the same lock owner.
    private readonly ReentryFrame root;

    private readonly bool shared;

    // The frame that this frame re-entered. Null in the root frame.
    private readonly ReentryFrame? parent;

    private readonly LockSet? inheritedLockSet;

    // Null once the frame has ended.
    private volatile LockHandle? handle;

    // The re-entry that holds this frame's semaphore. Always null in a reader's frame.
    private volatile ReentryFrame? child;

    private SemaphoreSlim? semaphore;
    private ReentryWaiters? waiters;
    private volatile LockSet? lockSet;
    private volatile object? holder;
    private int loans;

    public ReentryFrame(LockHandle handle, ReentryFrame? parent)
    {
        (this.handle, this.parent) = (handle, parent);
        (root, inheritedLockSet) = (parent?.root ?? this, parent?.LockSet);
        shared = handle.Request.Shared;
        if (!IsReadOnly)
            parent?.child = this;
    }

    /// <summary>Creates a frame without a lock, which only lets an acquire find out whether the holder is waiting for it.</summary>
    protected ReentryFrame(ReentryWaiters waiters) => (root, this.waiters) = (this, waiters);

    /// <summary>The scope whose work is the holder of this frame without a lock. No method inherits such a frame.</summary>
    public WorkScope? Scope { get; init; }

    public virtual bool HasEnded => handle is null;

    /// <summary>The handle whose lock a nested acquire re-enters. Null if the frame has ended, or has no lock.</summary>
    public LockHandle? Handle => handle;

    /// <summary>The frame that this frame has re-entered. Null in the root frame.</summary>
    public ReentryFrame? Parent => parent;

    /// <summary>
    /// Who works under this frame: a task, the continuation with which a method awaited the acquire, or a
    /// <see cref="BlockingHolder"/>.
    /// </summary>
    public virtual object? Holder { get => holder; set => holder = value; }

    /// <summary>True for a scoped lock: a request or scope holds it, and no method works directly under this frame.</summary>
    public bool IsScoped { get; set; }

    /// <summary>
    /// True while tasks may re-enter this frame although pawl cannot see that the holder waits for them.
    /// </summary>
    public bool IsLent => Volatile.Read(ref loans) > 0;

    /// <summary>True while a re-entry holds the semaphore of this exclusive frame.</summary>
    public bool IsReentered => Volatile.Read(ref semaphore) is { CurrentCount: 0 };

    public ReentryWaiters Waiters => LazyInitializer.EnsureInitialized(ref waiters, () => new());

    /// <summary>
    /// True if the outermost acquire took the lock as a reader. All its re-entries are then readers too, so they may
    /// run in parallel.
    /// </summary>
    public bool IsReadOnly => root.shared;

    /// <summary>
    /// The lock set of the request or scope that holds this lock, and that may have uncommitted work under it. A child
    /// frame inherits it, so set it before any work runs. Null if the application releases the lock itself.
    /// </summary>
    public LockSet? LockSet
    {
        get => lockSet ?? inheritedLockSet;
        set => lockSet = value;
    }

    /// <summary>
    /// True if a request or scope releases this frame's own handle. False for a re-entry that the application must
    /// dispose, although that frame inherits <see cref="LockSet"/>.
    /// </summary>
    public bool IsReleasedByLockSet => lockSet is not null;

    /// <summary>
    /// False if the lock belongs to another request or scope than the caller's. That scope may not have committed yet,
    /// so a caller that re-entered would read old data. A reader's lock protects no writes, so any scope may re-enter
    /// it.
    /// </summary>
    public bool CallerMayReenter => IsReadOnly || LockSet is not { } holdingSet || holdingSet == LockSet.Current;

    /// <summary>
    /// Each re-entry of this frame holds this semaphore until it ends, so that parallel child tasks re-enter one at a
    /// time. For a reader's lock, the semaphore has no limit.
    /// </summary>
    public SemaphoreSlim ReentrySemaphore => Volatile.Read(ref semaphore)
        ?? Interlocked.CompareExchange(ref semaphore, new(IsReadOnly ? int.MaxValue : 1), null) ?? semaphore;

    /// <summary>
    /// True while a re-entry into this exclusive frame is still running. It is used to warn about a task that outlives
    /// the holder.
    /// </summary>
    /// <remarks>A re-entry that has become a scoped lock is not running, but one inside it can be.</remarks>
    public bool HasReentry => child is { handle: not null, IsScoped: false } or { HasReentry: true };

    /// <summary>
    /// Returns the frames of the locks that the calling code, its scope or its request holds, whether or not the caller
    /// may re-enter them.
    /// </summary>
    public static IEnumerable<ReentryFrame> OfCaller() =>
        AsyncFlow.Frames.Concat(LockSet.Current?.LocksWithRequest.Select(held => held.Frame).OfType<ReentryFrame>() ?? []);

    /// <summary>
    /// Returns the frame that an acquire should re-enter, or null if the calling code and its scope have no lock
    /// with one of the requested names that it may re-enter.
    /// </summary>
    public static ReentryFrame? Find(LockProvider provider, LockRequest request)
    {
        foreach (var frame in AsyncFlow.Frames)
        {
            if (frame.CanBeReenteredBy(provider, request))
                return frame.FindInnermost();
        }
        foreach (var frame in LockSet.CurrentFrames)
        {
            if (frame.CanBeReenteredBy(provider, request))
                return frame.FindInnermost();
        }
        return null;
    }

    /// <summary>
    /// Returns the caller's most deeply nested frame that has the same root as this one, or null if there is none.
    /// </summary>
    /// <remarks>
    /// A re-entry must wait on the semaphore of that frame. The caller already holds the semaphores of the frames
    /// around it, and would wait there for itself.
    /// </remarks>
    public ReentryFrame? FindInnermost()
    {
        // Match frames by their root, not by lock name. The caller may have re-entered a multi-key lock for another of
        // its names, and then already holds the semaphore of the outer frame.
        var innermost = AsyncFlow.Frames.FirstOrDefault(IsUsable);

        // Prefer a deeper frame that the caller's request or scope holds. Such a frame holds its parent's semaphore
        // until the scope ends, so a caller that waited on the parent would wait for its own request.
        foreach (var frame in LockSet.CurrentFrames)
        {
            if (IsUsable(frame) && (innermost is null || frame.IsInside(innermost)))
                return frame;
        }
        return innermost;

        bool IsUsable(ReentryFrame frame) => frame.root == root && frame.handle is not null && frame.CallerMayReenter;
    }

    /// <summary>
    /// Returns whether this frame's lock, by itself, prevents the store from granting the request to the given owner. A
    /// null owner stands for a newly created one.
    /// </summary>
    public bool Excludes(LockProvider provider, LockRequest request, LockOwner? owner)
    {
        var isSameLock = handle?.Provider == provider && HasNameOf(request);
        var modesConflict = request.Limit is null or 1 && !(IsReadOnly && request.Shared);
        return isSameLock && modesConflict && handle?.OwnerUnlessDisposed is { } holder && holder != owner;
    }

    /// <summary>Returns whether a method that gets this frame no longer needs the other one.</summary>
    public virtual bool Replaces(ReentryFrame other) => false;

    public bool HasSameRootAs(ReentryFrame other) => root == other.root;

    /// <summary>Returns this frame's handle, and the outer handles that hold further names of the request.</summary>
    public LockHandle[] FindHandlesOf(LockRequest request)
    {
        List<LockHandle> found = [];
        var missing = request.NameArray;
        for (var frame = this; frame is not null && missing is not []; frame = frame.parent)
        {
            if (frame.handle is not { } held || (frame != this && !held.Request.NameArray.AsSpan().ContainsAny(missing)))
                continue;
            found.Add(held);
            missing = [.. missing.Except(held.Request.NameArray)];
        }
        return [.. found];
    }

    public bool HasNameOf(LockRequest request) => handle is { } held && held.Request.NameArray.AsSpan().ContainsAny(request.NameArray);

    /// <summary>Throws if a reader tries to re-enter its lock as a writer.</summary>
    /// <exception cref="LockUsageException">The lock is held as a reader, and the request is not shared.</exception>
    public void RefuseUpgrade(LockRequest request)
    {
        if (IsReadOnly && !request.Shared)
            throw LockUsageException.For(request, $"Lock '{request}': a reader cannot upgrade. Release the lock first.");
    }

    /// <summary>
    /// Re-enters this frame for the calling method, and returns the child frame, which the caller must end. Call
    /// it before any other task can see this frame, so that the semaphore is free and the call does not block.
    /// </summary>
    public ReentryFrame BeginFirstReentry()
    {
        ReentrySemaphore.Wait();
        var frame = new ReentryFrame(handle!, parent: this);
        frame.JoinFlow(Holder);
        return frame;
    }

    /// <summary>
    /// Returns the frame whose holder works under this one: this frame, or the nearest outer one if this is the frame
    /// of a scoped lock. Null if there is none.
    /// </summary>
    public ReentryFrame? FindWorkingFrame()
    {
        var working = this;
        while (working is { IsScoped: true } || (working is { handle: null } && working != this))
            working = working.parent;
        return working;
    }

    /// <summary>Lets any task that has inherited this frame re-enter it, until <see cref="EndLoan"/>.</summary>
    public void BeginLoan()
    {
        handle?.Transactions.OnLent(this);
        Interlocked.Increment(ref loans);
        waiters?.WakeAll();
    }

    public void EndLoan()
    {
        if (Interlocked.Decrement(ref loans) == 0 && HasReentry && handle is { } held)
            held.Provider.WarnOnce(Log.ReentryOutlivesHolder, held.Request);
    }

    /// <summary>
    /// Gives this frame to the calling method, so that nested calls can re-enter the lock. As with any
    /// <c>AsyncLocal</c>, the change is lost when the enclosing async method returns.
    /// </summary>
    /// <param name="holder">See <see cref="Holder"/>. Null stands for the calling thread.</param>
    public void JoinFlow(object? holder = null)
    {
        Holder = holder ?? new BlockingHolder();
        AsyncFlow.Add(this);
    }

    /// <summary>
    /// Ends the frame, so that nothing re-enters it any more. The parent frame admits its next re-entry as soon as no
    /// child task is running inside this frame.
    /// </summary>
    public void End()
    {
        (handle, holder) = (null, null);
        Interlocked.Exchange(ref waiters, null)?.WakeAll();
        if (parent is null)
            return;
        if (ReentrySemaphore.Wait(0))
            ReleaseSemaphores();
        else // a child task has re-entered this frame, and is still running
            ReentrySemaphore.WaitAsync().ContinueWith(_ => ReleaseSemaphores(), TaskScheduler.Default);

        void ReleaseSemaphores()
        {
            ReentrySemaphore.Release();
            parent.child = null;
            parent.ReentrySemaphore.Release();
            // A holder that awaits its tasks one by one usually does so in the order in which it started them.
            parent.waiters?.WakeOldest();
        }
    }

    private bool IsInside(ReentryFrame other) => parent is not null && (parent == other || parent.IsInside(other));

    private bool CanBeReenteredBy(LockProvider provider, LockRequest request) =>
        handle is { Request.Reentrant: true } held && held.Provider == provider
        && HasNameOf(request) && CallerMayReenter;
}
