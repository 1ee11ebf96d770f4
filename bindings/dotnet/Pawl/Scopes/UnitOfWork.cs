namespace Pawl;

/// <summary>The locks that last until a request or a dependency-injection scope ends. Thread-safe.</summary>
/// <remarks>
/// A hold joins only the flow of the method that awaited it, so that method's callers would wait for their own lock.
/// A scope begins further out, and lets all code inside it re-enter, one task at a time.
/// </remarks>
/// <param name="outer">
/// The request in which this scope was created. Either of them may commit, so a lock lasts until both have ended.
/// </param>
internal class UnitOfWork(UnitOfWork? outer)
{
    private static readonly AsyncLocal<UnitOfWork?> Current = new();

    // Changed only under a lock on Sync.
    private volatile KeptLock[] locks = []; // newest first
    private volatile bool ended;
    private List<(string[] Names, Task Done)>? acquiring;
    private CancellationTokenSource? lost;

    /// <summary>The reentrant turns of the caller's scope, newest first. Some may have ended.</summary>
    public static Turn[] CurrentTurns => Current.Value?.Turns ?? [];

    /// <summary>The scope of the request that started the caller's flow. It may have ended.</summary>
    public static UnitOfWork? CurrentRequest => Current.Value?.Request;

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

    /// <summary>Whether the locks of an inner scope must also last until this one ends.</summary>
    protected virtual bool CoversInnerScopes => false;

    private Turn[] Turns => locks.Length == 0 && outer is null ? []
        : [.. locks.Where(held => held.IsReentrant).Select(held => held.Turn!), .. outer?.Turns ?? []];

    public static ObjectDisposedException CreateEndedException() => new(nameof(IScopedLocks),
        "Its request or scope has ended. Work that continues in the background needs a scope of its own.");

    /// <summary>Makes this the scope of the caller's flow.</summary>
    public void Enter() => Current.Value = this;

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
                // The same goes for a turn in a lock of the request, which covers all names of that lock.
                claimed = [.. missing.SelectMany(name => outer?.Find(wait.Provider, name)?.Request.NameArray ?? [name])];
                acquiring ??= [];
                earlier = acquiring.Find(other => other.Names.Intersect(claimed).Any()).Done;
                if (earlier is null)
                    acquiring.Add((claimed, done.Task));
            }
            try
            {
                var step = earlier?.WaitAsync(wait.Remaining, wait.CancellationToken) ?? AcquireMissingAsync(wait, missing, granted);
                await step.ConfigureAwait(false);
            }
            catch (TimeoutException) when (earlier is not null)
            {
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
        return KeptLock.ReleaseAllAsync(held, blocking);
    }

    /// <summary>Takes over the caller's reference. If the scope has ended, that releases the lock.</summary>
    protected Task AddAsync(KeptLock held)
    {
        CancellationTokenSource? source;
        lock (Sync)
        {
            if (ended)
                return KeptLock.ReleaseAllAsync([held]);
            (locks, source) = ([held, .. locks], lost);
        }
        if (source is not null)
            CancelAtLoss(held, source);
        return Task.CompletedTask;
    }

    protected virtual async Task<ILockHandle> AcquireFromStoreAsync(LockWait wait, LockRequest request) =>
        await wait.Provider.AcquireAsync(request, wait.Remaining, wait.CancellationToken).ConfigureAwait(false);

    private static void CancelAtLoss(KeptLock held, CancellationTokenSource source) =>
        held.Handle.LostToken.UnsafeRegister(static source => ((CancellationTokenSource)source!).Cancel(), source);

    private KeptLock? FindInSameMode(LockWait wait, string name)
    {
        var held = Find(wait.Provider, name);
        return held is null || held.Request.Limit == wait.Request.Limit ? held
            : throw new LockUsageException($"The scope already holds lock '{name}' with another Limit.") { LockName = name };
    }

    private async Task AcquireMissingAsync(LockWait wait, string[] names, List<KeptLock>? granted)
    {
        if (outer is { CoversInnerScopes: true })
        {
            await AcquireThroughAsync(outer, wait, names).ConfigureAwait(false);
            return;
        }
        var request = wait.Request.WithNames(names);
        var held = new KeptLock(wait.Provider, request, await AcquireFromStoreAsync(wait, request).ConfigureAwait(false));
        if (granted is not null)
        {
            held.AddReference();
            granted.Add(held);
        }
        await AddAsync(held).ConfigureAwait(false);
    }

    /// <summary>If the request ends meanwhile, this scope keeps the grant. A minimum hold would refuse a second one.</summary>
    private async Task AcquireThroughAsync(UnitOfWork request, LockWait wait, string[] names)
    {
        List<KeptLock> granted = [];
        KeptLock[]? shared = null;
        try
        {
            shared = await request.AcquireAsync(wait, names, granted).ConfigureAwait(false);
            foreach (var held in shared ?? [.. granted])
                await AddAsync(await held.ShareAsync(wait).ConfigureAwait(false)).ConfigureAwait(false);
        }
        finally
        {
            await KeptLock.ReleaseAllAsync([.. shared ?? [], .. granted]).ConfigureAwait(false);
        }
    }
}
