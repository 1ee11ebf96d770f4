namespace Pawl;

/// <summary>The locks that last until a request or a dependency-injection scope ends. Thread-safe.</summary>
/// <remarks>
/// <list type="number">
/// <item>All code of a unit re-enters its locks, one task at a time.</item>
/// <item>Once a unit has worked under a lock, no other unit gets that lock until the first has ended.</item>
/// <item>
/// The request may commit the work of a scope that was created inside it. So the request acquires that scope's locks,
/// and lends them for the scope's lifetime. After that, its work counts as the request's.
/// With <c>Reentrant = false</c>, the scope acquires them itself.
/// </item>
/// </list>
/// </remarks>
/// <param name="outer">The request in which this scope was created, if any.</param>
internal class UnitOfWork(UnitOfWork? outer)
{
    private static readonly AsyncLocal<UnitOfWork?> Ambient = new();

    // Changed only under a lock on Sync.
    private volatile KeptLock[] locks = []; // newest first
    private volatile bool ended;
    private List<(string[] Names, Task Done)>? acquiring;
    private CancellationTokenSource? lost;
    private TaskCompletionSource? end;

    /// <summary>The unit whose work the caller's flow is running.</summary>
    public static UnitOfWork? Current => Ambient.Value;

    /// <summary>The reentrant turns of the caller's scope, newest first. Some may have ended.</summary>
    public static Turn[] CurrentTurns => Current?.Turns ?? [];

    /// <summary>The scope of the request that started the caller's flow. It may have ended.</summary>
    public static UnitOfWork? CurrentRequest => Current?.Request;

    public bool HasEnded => ended;

    public CancellationToken LostToken
    {
        get
        {
            lock (Sync)
            {
                if (lost is null)
                {
                    lost = new();
                    foreach (var held in locks)
                        CancelAtLoss(held, lost);
                }
                return lost.Token;
            }
        }
    }

    protected object Sync { get; } = new();

    protected virtual UnitOfWork? Request => outer;

    private Turn[] Turns => locks.Length == 0 && outer is null ? []
        : [.. locks.Where(held => held.IsReentrant).Select(held => held.Turn!), .. outer?.Turns ?? []];

    public static ObjectDisposedException CreateEndedException() => new(nameof(IScopedLocks),
        "Its request or scope has ended. Work that continues in the background needs a scope of its own.");

    public static LockBusyException CreateNotLentException(LockRequest request) =>
        new($"Lock '{request}' is busy: its own request or job holds it, and may not have committed yet. Another scope gets"
            + " the lock only after that request or job has ended. Do this work in the holder's scope, or do not await it."
            + " If each scope commits by itself, set Reentrant = false in all of them.")
        {
            LockName = request.ToString(),
            IsHeldByCaller = true,
        };

    /// <summary>Makes this the scope of the caller's flow.</summary>
    public void Enter() => Ambient.Value = this;

    /// <summary>Whether these are the services of this request.</summary>
    public virtual bool Owns(ScopeLifetime services) => false;

    /// <summary>Called before the application gets an exception for a loss.</summary>
    public virtual void OnThrowingLoss() { }

    public KeptLock? Find(ILockProvider provider, string name) =>
        Array.Find(locks, held => held.Provider == provider && held.Request.NameArray.Contains(name));

    public void ThrowIfLost()
    {
        foreach (var held in locks)
        {
            if (held.Handle.LostToken.IsCancellationRequested)
                OnThrowingLoss();
            held.Handle.ThrowIfLost();
        }
    }

    /// <summary>Acquires those of the names that the scope does not hold yet.</summary>
    /// <remarks><paramref name="granted"/> receives its own reference to a new lock, even if the scope has ended.</remarks>
    /// <returns>
    /// The locks that cover the names, with one reference for the caller. All callers get them oldest first, which
    /// is also the order in which nested calls acquired them, so that their turns do not deadlock. Null if the scope has ended.
    /// </returns>
    public async Task<KeptLock[]?> AcquireAsync(LockWait wait, string[] names, List<KeptLock>? granted = null)
    {
        while (true)
        {
            var done = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
            string[] missing, claimed;
            Task? earlier;
            lock (Sync)
            {
                if (ended)
                    return null;
                var found = Array.ConvertAll(names, name => FindInSameMode(wait, name));
                missing = [.. names.Where((_, i) => found[i] is null)];
                if (missing.Length == 0)
                {
                    var covering = Array.FindAll(locks, held => found.Contains(held));
                    Array.Reverse(covering);
                    Array.ForEach(covering, held => held.AddReference());
                    return covering;
                }
                // In the store, the second of two parallel tasks would wait for the end of its own scope.
                // A turn in a request's lock covers all of its names, so the task claims all of them.
                claimed = [.. missing.SelectMany(name => outer?.Find(wait.Provider, name)?.Request.NameArray ?? [name])];
                acquiring ??= [];
                earlier = acquiring.Find(other => other.Names.Intersect(claimed).Any()).Done;
                if (earlier is null)
                    acquiring.Add((claimed, done.Task));
            }
            try
            {
                if (earlier is null)
                    await AcquireMissingAsync(wait, missing, granted).ConfigureAwait(false);
                else if (!await wait.UntilAsync(earlier).ConfigureAwait(false))
                    throw wait.CreateBusyException();
            }
            finally
            {
                lock (Sync)
                    acquiring.Remove((claimed, done.Task));
                done.SetResult();
            }
        }
    }

    /// <summary>Releases the locks. A lock whose work is still running is released after that work.</summary>
    public Task EndAsync(bool blocking)
    {
        KeptLock[] held;
        lock (Sync)
            (held, locks, ended) = (locks, [], true);
        var released = KeptLock.ReleaseAllAsync(held, blocking);
        end?.TrySetResult();
        return released;
    }

    /// <summary>Takes over the caller's reference. If the scope has ended, that releases the lock.</summary>
    protected Task AddAsync(KeptLock held, bool blocking = false)
    {
        CancellationTokenSource? source;
        lock (Sync)
        {
            if (ended)
                return KeptLock.ReleaseAllAsync([held], blocking);
            (locks, source) = ([held, .. locks], lost);
        }
        if (source is not null)
            CancelAtLoss(held, source);
        return Task.CompletedTask;
    }

    /// <summary>Whether this lock of an inner scope must also last until this unit ends.</summary>
    protected virtual bool Covers(LockRequest request) => false;

    protected virtual async Task<KeptLock> AcquireFromStoreAsync(LockWait wait, LockRequest request) =>
        new(wait.Provider, request, await wait.AcquireAsync(request).ConfigureAwait(false));

    private static void CancelAtLoss(KeptLock held, CancellationTokenSource source) =>
        held.Handle.LostToken.UnsafeRegister(static source => ((CancellationTokenSource)source!).Cancel(), source);

    private KeptLock? FindInSameMode(LockWait wait, string name)
    {
        var held = Find(wait.Provider, name);
        return held is null || held.Request.Limit == wait.Request.Limit ? held
            : throw new LockUsageException($"The scope already holds lock '{name}' with another Limit.") { LockName = name };
    }

    private Task WhenEnded()
    {
        lock (Sync)
            return ended ? Task.CompletedTask : (end ??= new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
    }

    /// <summary>Makes one attempt. The caller repeats it while names are missing.</summary>
    private async Task AcquireMissingAsync(LockWait wait, string[] names, List<KeptLock>? granted)
    {
        var request = wait.Request.WithNames(names);
        var isWithheld = names.Any(name => outer?.Find(wait.Provider, name)?.CanLendTo(request) == false);
        // Waiting in the store could keep the other names from the request, which may still need them.
        // A semaphore may have another permit, and an explicit owner may re-enter.
        if (isWithheld && request is { Limit: null, Owner: null })
        {
            if (!await wait.UntilAsync(outer!.WhenEnded()).ConfigureAwait(false))
                throw CreateNotLentException(request);
            return;
        }
        if (!isWithheld && request.Reentrant && outer?.Covers(request) == true)
        {
            await BorrowAsync(outer, wait, names).ConfigureAwait(false);
            return;
        }
        var held = await AcquireFromStoreAsync(wait, request).ConfigureAwait(false);
        if (granted is not null)
        {
            held.AddReference();
            granted.Add(held);
        }
        await AddAsync(held, wait.Blocking).ConfigureAwait(false);
    }

    /// <summary>If the request ends meanwhile, this scope keeps the grant. A minimum hold would refuse a second one.</summary>
    private async Task BorrowAsync(UnitOfWork request, LockWait wait, string[] names)
    {
        List<KeptLock> granted = [], borrowed = [];
        KeptLock[]? shared = null;
        try
        {
            shared = await request.AcquireAsync(wait, names, granted).ConfigureAwait(false);
            foreach (var held in shared ?? [.. granted])
            {
                if (!held.CanLendTo(wait.Request))
                    return;
                borrowed.Add(await held.LendAsync(wait, request).ConfigureAwait(false));
                if (!held.CanLendTo(wait.Request)) // the request has had its turn first
                    return;
            }
            foreach (var held in borrowed)
            {
                held.AddReference();
                await AddAsync(held, wait.Blocking).ConfigureAwait(false);
            }
        }
        finally
        {
            await KeptLock.ReleaseAllAsync([.. borrowed, .. shared ?? [], .. granted], wait.Blocking).ConfigureAwait(false);
        }
    }
}
