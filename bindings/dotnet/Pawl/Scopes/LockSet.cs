namespace Pawl;

/// <summary>The locks that last until a request or a dependency-injection scope ends. Thread-safe.</summary>
/// <remarks>
/// All code of a unit re-enters its locks, one task at a time. Any other unit waits until this one has ended, because it
/// would otherwise read the data from before this unit's commit.
/// </remarks>
/// <param name="requestLocks">The request in which this scope was created, if any.</param>
internal class LockSet(LockSet? requestLocks)
{
    private static readonly AsyncLocal<LockSet?> Ambient = new();

    // Changed only under a lock on StateLock.
    private volatile KeptLock[] locks = []; // newest first
    private volatile bool ended;
    private List<(string[] Names, Task Done)>? acquiring;
    private CancellationTokenSource? lostSource;

    /// <summary>The unit whose work the caller's flow is running.</summary>
    public static LockSet? Current => Ambient.Value;

    /// <summary>The reentrant turns of the caller's scope, newest first. Some may have ended.</summary>
    public static ReentryFrame[] CurrentFrames => Current?.Frames ?? [];

    /// <summary>The scope of the request that started the caller's flow. It may have ended.</summary>
    public static LockSet? CurrentRequest => Current?.Request;

    public bool HasEnded => ended;

    public CancellationToken LostToken
    {
        get
        {
            lock (StateLock)
            {
                if (lostSource is null)
                {
                    lostSource = new();
                    foreach (var held in locks)
                        CancelAtLoss(held, lostSource);
                }
                return lostSource.Token;
            }
        }
    }

    protected object StateLock { get; } = new();

    protected virtual LockSet? Request => requestLocks;

    /// <summary>The locks of this unit, and of the request in which it was created.</summary>
    public KeptLock[] LocksWithRequest => requestLocks is null ? locks : [.. locks, .. requestLocks.locks];

    private ReentryFrame[] Frames => [.. LocksWithRequest.Where(held => held.IsReentrant).Select(held => held.Frame!)];

    public static ObjectDisposedException CreateEndedException() => new(nameof(IScopedLocks),
        "The request or scope of these locks has ended. Work that continues in the background needs its own scope, and BindToScope().");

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
    /// <returns>
    /// The locks that cover the names, with one reference for the caller. All callers get them oldest first, which
    /// is also the order in which nested calls acquired them, so that their turns do not deadlock.
    /// </returns>
    public async Task<KeptLock[]> AcquireAsync(LockWait wait)
    {
        var names = wait.Request.NameArray;
        while (true)
        {
            var done = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
            string[] missing;
            Task? earlier;
            lock (StateLock)
            {
                if (ended)
                    throw CreateEndedException();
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
                acquiring ??= [];
                earlier = acquiring.Find(other => other.Names.Intersect(missing).Any()).Done;
                if (earlier is null)
                    acquiring.Add((missing, done.Task));
            }
            try
            {
                if (earlier is null)
                    await AcquireMissingAsync(wait, missing).ConfigureAwait(false);
                else if (!await wait.UntilAsync(earlier).ConfigureAwait(false))
                    throw LockBusyException.For(wait.Request);
            }
            finally
            {
                lock (StateLock)
                    acquiring.Remove((missing, done.Task));
                done.SetResult();
            }
        }
    }

    /// <summary>Releases the locks. A lock whose work is still running is released after that work.</summary>
    public Task EndAsync(bool blocking)
    {
        KeptLock[] held;
        lock (StateLock)
            (held, locks, ended) = (locks, [], true);
        return KeptLock.ReleaseAllAsync(held, blocking);
    }

    /// <summary>Takes over the caller's reference. If the scope has ended, that releases the lock.</summary>
    protected Task AddAsync(KeptLock held, bool blocking = false)
    {
        CancellationTokenSource? source;
        lock (StateLock)
        {
            if (ended)
                return KeptLock.ReleaseAllAsync([held], blocking);
            (locks, source) = ([held, .. locks], lostSource);
        }
        if (source is not null)
            CancelAtLoss(held, source);
        return Task.CompletedTask;
    }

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

    private async Task AcquireMissingAsync(LockWait wait, string[] names)
    {
        var held = await AcquireFromStoreAsync(wait, wait.Request with { NameArray = names }).ConfigureAwait(false);
        held.Frame?.LockSet = this;
        await AddAsync(held, wait.Blocking).ConfigureAwait(false);
    }
}
