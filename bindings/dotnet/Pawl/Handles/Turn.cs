namespace Pawl;

/// <summary>The right to work under a granted lock. Each re-entry is a turn inside the turn of its holder.</summary>
/// <remarks>
/// Each async flow has a chain of its turns, innermost first. A child task inherits the chain and looks exactly like
/// a nested call. To keep parallel children out of each other's way, a turn admits one re-entry at a time.
/// </remarks>
internal sealed class Turn
{
    private static readonly AsyncLocal<Turn?> Innermost = new();

    private readonly Turn root; // the first turn of this owner
    private readonly bool shared;
    private readonly Turn? parent; // the turn that this one re-entered
    private volatile LockHandle? handle; // null once it has ended
    private Turn? outer; // the next in the chain, of any name
    private SemaphoreSlim? gate;
    private volatile UnitOfWork? unit;
    private int joined;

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

    /// <summary>Finds the turn of the caller's flow or scope that a request would re-enter.</summary>
    public static Turn? Find(LockProvider provider, LockRequest request)
    {
        var match = SkipEnded(Innermost.Value);
        while (match is not null && !match.Admits(provider, request))
            match = match.outer = SkipEnded(match.outer);
        var scoped = UnitOfWork.CurrentTurns;
        for (var i = 0; match is null && i < scoped.Length; i++)
            match = scoped[i].Admits(provider, request) ? scoped[i] : null;
        return match?.FindInnermost();
    }

    /// <summary>Finds the turn of the same owner at whose gate the caller must wait for its turn.</summary>
    public Turn? FindInnermost()
    {
        // Inside a multi-key lock, the flow may have passed the gate already, for another of its names.
        var innermost = Innermost.Value;
        while (innermost is not null && !IsUsable(innermost))
            innermost = innermost.outer;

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

    /// <summary>Whether a request or job around the caller holds one of a request's names, but does not lend it.</summary>
    public static bool IsHeldByAnotherUnit(LockProvider provider, LockRequest request)
    {
        List<Turn> turns = [.. UnitOfWork.CurrentTurns];
        for (var turn = Innermost.Value; turn is not null; turn = turn.outer)
            turns.Add(turn);
        return turns.Exists(turn => turn.Overlaps(provider, request) && !turn.IsOpenToCaller);
    }

    /// <summary>Whether the caller's flow holds one of a request's names with an owner that excludes this one.</summary>
    public static bool IsHeldByAnotherOwner(LockProvider provider, LockRequest request, LockOwner owner)
    {
        for (var turn = Innermost.Value; turn is not null; turn = turn.outer)
        {
            if (turn.Overlaps(provider, request) && !(turn.IsReadOnly && request.Shared)
                && turn.handle?.OwnerUnlessDisposed is { } other && other != owner)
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

    /// <summary>Makes the caller's flow a re-entry of a turn that no other task knows yet. The caller must end it.</summary>
    public Turn TakeFirstTurn()
    {
        Gate.Wait();
        var turn = new Turn(handle!, parent: this);
        turn.JoinFlow();
        return turn;
    }

    /// <summary>Adds the turn to the caller's flow. An async method's caller does not see this.</summary>
    public void JoinFlow()
    {
        if (Interlocked.Exchange(ref joined, 1) != 0) // an acquire can be awaited twice
            return;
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

    private static Turn? SkipEnded(Turn? turn)
    {
        while (turn is { handle: null })
            turn = turn.outer;
        return turn;
    }

    private bool IsInside(Turn other) => parent is not null && (parent == other || parent.IsInside(other));

    private bool Admits(LockProvider provider, LockRequest request) =>
        Overlaps(provider, request) && handle is { Request.Reentrant: true } && IsOpenToCaller;

    public bool Overlaps(LockProvider provider, LockRequest request) =>
        handle is { } held && held.Provider == provider && held.Request.NameArray.AsSpan().ContainsAny(request.NameArray);
}
