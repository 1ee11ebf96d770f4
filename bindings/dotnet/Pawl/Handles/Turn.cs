namespace Pawl;

/// <summary>The right to work under a granted lock. Each re-entry is a turn inside the turn of its holder.</summary>
/// <remarks>
/// Each async flow has a chain of its turns, innermost first. A child task inherits the chain and looks exactly like
/// a nested call. To keep parallel children out of each other's way, a turn admits one re-entry at a time.
/// </remarks>
internal sealed class Turn
{
    /// <summary>For a try that must re-enter. A timeout of zero never does.</summary>
    public static readonly TimeSpan ShortestReentrantTimeout = TimeSpan.FromMilliseconds(1);

    private static readonly AsyncLocal<Link?> Innermost = new();

    private readonly Turn root; // the first turn of this owner
    private readonly bool shared;
    private readonly Turn? parent; // the turn that this one re-entered
    private volatile LockHandle? handle; // null once it has ended
    private SemaphoreSlim? gate;
    private volatile UnitOfWork? unit;

    public Turn(LockHandle handle, Turn? parent)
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
    public UnitOfWork? Unit
    {
        get => unit ?? parent?.Unit;
        set => unit = value;
    }

    /// <summary>False in another unit of work, which would read the data from before this one's commit.</summary>
    public bool IsOpenToCaller => IsReadOnly || Unit is not { } own || own == UnitOfWork.Current;

    /// <summary>Taken for the lifetime of each re-entry.</summary>
    public SemaphoreSlim Gate => Volatile.Read(ref gate)
        ?? Interlocked.CompareExchange(ref gate, new(IsReadOnly ? int.MaxValue : 1), null) ?? gate;

    /// <summary>True while a re-entry into an exclusive turn is running. The lock of the caller's request is not one.</summary>
    public bool HasReentry => Volatile.Read(ref gate) is { CurrentCount: 0 }
        && !UnitOfWork.CurrentTurns.Any(turn => turn.handle is not null && turn.IsInside(this));

    /// <summary>The turns of the caller's flow that have not ended, innermost first.</summary>
    public static IEnumerable<Turn> OfFlow()
    {
        for (var link = SkipEnded(Innermost.Value); link is not null; link = link.Outer = SkipEnded(link.Outer))
            yield return link.Turn;
    }

    /// <summary>The turns of the caller's flow, scope and request, whether or not the caller may re-enter them.</summary>
    public static IEnumerable<Turn> OfCaller() =>
        OfFlow().Concat(UnitOfWork.Current?.LocksWithRequest.Select(held => held.Turn).OfType<Turn>() ?? []);

    /// <summary>Finds the turn of the caller's flow or scope that a request would re-enter.</summary>
    public static Turn? Find(LockProvider provider, LockRequest request) =>
        OfFlow().Concat(UnitOfWork.CurrentTurns).FirstOrDefault(turn => turn.Admits(provider, request))?.FindInnermost();

    /// <summary>Finds the turn of the same owner at whose gate the caller must wait for its turn.</summary>
    public Turn? FindInnermost()
    {
        // Inside a multi-key lock, the flow may have passed the gate already, for another of its names.
        var innermost = OfFlow().FirstOrDefault(IsUsable);

        // A turn of the scope keeps the gate of the turn that it re-entered until the scope ends. A caller that went
        // to that gate would wait for its own request.
        foreach (var turn in UnitOfWork.CurrentTurns)
        {
            if (IsUsable(turn) && (innermost is null || turn.IsInside(innermost)))
                return turn;
        }
        return innermost;

        bool IsUsable(Turn turn) => turn.root == root && turn.handle is not null && turn.IsOpenToCaller;
    }

    /// <summary>Whether this turn alone keeps the store from granting a request. A null owner is a new one.</summary>
    public bool Excludes(LockProvider provider, LockRequest request, LockOwner? owner) =>
        handle?.Provider == provider && HasNameOf(request) && request.Limit is null or 1 && !(IsReadOnly && request.Shared)
        && handle?.OwnerUnlessDisposed is { } holder && holder != owner;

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
    public Turn TakeFirstTurn()
    {
        Gate.Wait();
        var turn = new Turn(handle!, parent: this);
        turn.JoinFlow();
        return turn;
    }

    /// <summary>Adds the turn to the caller's flow. An async method's caller does not see this.</summary>
    public void JoinFlow() => Innermost.Value = new(this) { Outer = SkipEnded(Innermost.Value) };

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

    private static Link? SkipEnded(Link? link)
    {
        while (link is { Turn.handle: null })
            link = link.Outer;
        return link;
    }

    private bool IsInside(Turn other) => parent is not null && (parent == other || parent.IsInside(other));

    private bool Admits(LockProvider provider, LockRequest request) =>
        handle is { Request.Reentrant: true } held && held.Provider == provider && HasNameOf(request) && IsOpenToCaller;

    /// <summary>A turn's place in one chain. An async decorator of the provider and its caller have separate chains.</summary>
    private sealed class Link(Turn turn)
    {
        public Turn Turn => turn;
        public Link? Outer { get; set; }
    }
}
