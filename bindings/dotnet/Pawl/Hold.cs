namespace Pawl;

/// <summary>A granted lock that nested calls can re-enter.</summary>
/// <remarks>
/// Each async flow has a chain of its holds, innermost first. A child task inherits the chain and looks exactly like
/// a nested call. To keep parallel children out of each other's way, a hold admits one re-entry at a time.
/// </remarks>
internal sealed class Hold
{
    private static readonly AsyncLocal<Hold?> Innermost = new();

    private readonly Hold root; // the first hold of this owner
    private readonly bool shared;
    private readonly Hold? parent; // the hold that this one re-entered
    private volatile LockHandle? handle; // null once it has ended
    private Hold? outer; // the next in the chain, of any name
    private SemaphoreSlim? gate;

    public Hold(LockHandle handle, Hold? parent)
    {
        (this.handle, this.parent) = (handle, parent);
        root = parent?.root ?? this;
        shared = handle.Request.Shared;
    }

    /// <summary>The handle to re-enter, or null if the hold has ended.</summary>
    public LockHandle? Handle => handle;

    /// <summary>True if the owner is only a reader. Its re-entries are readers too, and can run in parallel.</summary>
    public bool IsReadOnly => root.shared;

    /// <summary>Taken for the lifetime of each re-entry.</summary>
    public SemaphoreSlim Gate => Volatile.Read(ref gate)
        ?? Interlocked.CompareExchange(ref gate, new(IsReadOnly ? int.MaxValue : 1), null) ?? gate;

    /// <summary>True while a re-entry into an exclusive hold is running. The lock of the caller's request is not one.</summary>
    public bool HasReentry => Volatile.Read(ref gate) is { CurrentCount: 0 }
        && !HoldScope.CurrentHolds.Any(hold => hold.handle is not null && hold.IsInside(this));

    /// <summary>Finds the hold of the caller's flow or scope that a request would re-enter.</summary>
    public static Hold? Find(LockProvider provider, LockRequest request)
    {
        var match = SkipEnded(Innermost.Value);
        while (match is not null && !match.Overlaps(provider, request))
            match = match.outer = SkipEnded(match.outer);
        var scoped = HoldScope.CurrentHolds;
        for (var i = 0; match is null && i < scoped.Length; i++)
            match = scoped[i].Overlaps(provider, request) ? scoped[i] : null;
        return match?.FindInnermost();
    }

    /// <summary>Finds the hold of the same owner at whose gate the caller must wait for its turn.</summary>
    public Hold? FindInnermost()
    {
        // Inside a multi-key lock, the flow may have passed the gate already, for another of its names.
        var innermost = Innermost.Value;
        while (innermost is not null && (innermost.root != root || innermost.handle is null))
            innermost = innermost.outer;

        // A hold of the scope keeps the gate of the hold that it re-entered until the scope ends. A caller that went
        // to that gate would wait for its own request.
        foreach (var hold in HoldScope.CurrentHolds)
        {
            if (hold.root == root && hold.handle is not null && (innermost is null || hold.IsInside(innermost)))
                return hold;
        }
        return innermost;
    }

    /// <summary>Whether the caller's flow holds one of a request's names with an owner that excludes this one.</summary>
    public static bool IsHeldByAnotherOwner(LockProvider provider, LockRequest request, LockOwner owner)
    {
        for (var hold = Innermost.Value; hold is not null; hold = hold.outer)
        {
            if (hold.Overlaps(provider, request) && !(hold.IsReadOnly && request.Shared)
                && hold.handle?.OwnerUnlessDisposed is { } other && other != owner)
            {
                return true;
            }
        }
        return false;
    }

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

    /// <summary>Makes the caller's flow a re-entry of a hold that no other task knows yet. The caller must end it.</summary>
    public Hold TakeFirstTurn()
    {
        Gate.Wait();
        var turn = new Hold(handle!, parent: this);
        turn.JoinFlow();
        return turn;
    }

    /// <summary>Adds the hold to the caller's flow. An async method's caller does not see this.</summary>
    public void JoinFlow()
    {
        outer = SkipEnded(Innermost.Value);
        Innermost.Value = this;
    }

    /// <summary>Stops further re-entries, and lets the parent admit its next one.</summary>
    public void End()
    {
        handle = null;
        if (parent is null)
            return;
        if (Gate.Wait(0))
            OpenGates();
        else // a child task is still inside
            Gate.WaitAsync().ContinueWith(_ => OpenGates(), TaskScheduler.Default);

        void OpenGates()
        {
            Gate.Release();
            parent.Gate.Release();
        }
    }

    private static Hold? SkipEnded(Hold? hold)
    {
        while (hold is { handle: null })
            hold = hold.outer;
        return hold;
    }

    private bool IsInside(Hold other) => parent is not null && (parent == other || parent.IsInside(other));

    public bool Overlaps(LockProvider provider, LockRequest request) =>
        handle is { } held && held.Provider == provider && held.Request.NameArray.AsSpan().ContainsAny(request.NameArray);
}
