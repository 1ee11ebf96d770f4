/// <summary>Wraps a provider with async methods and its own handles, as an application does to add logs or metrics.</summary>
sealed class Decorator(ILockProvider inner) : ILockProvider
{
    public Func<LockRequest, LockRequest> Rewrite { get; init; } = request => request;
    public Func<LockRequest, Task> AfterGrant { get; init; } = async _ => await Task.Yield();
    public TimeSpan? LastTimeout { get; private set; }

    public PendingLock<ILockHandle> AcquireAsync(LockRequest request, TimeSpan? timeout, CancellationToken ct) =>
        ObserveAsync(request, inner.AcquireAsync(Rewrite(request), LastTimeout = timeout, ct));

    public PendingLock<ILockHandle?> TryAcquireAsync(LockRequest request, TimeSpan timeout, CancellationToken ct) =>
        ObserveAsync(request, inner.TryAcquireAsync(Rewrite(request), timeout, ct));

    public ILockHandle Acquire(LockRequest request, TimeSpan? timeout, CancellationToken ct) => inner.Acquire(Rewrite(request), timeout, ct);

    public ILockHandle? TryAcquire(LockRequest request, TimeSpan timeout, CancellationToken ct) => inner.TryAcquire(Rewrite(request), timeout, ct);

    private async Task<T> ObserveAsync<T>(LockRequest request, PendingLock<T> pending) where T : class?, ILockHandle?
    {
        var handle = await pending;
        if (handle is null)
            return handle;
        await AfterGrant(request);
        return (T)(ILockHandle)new Wrapper(handle);
    }

    private sealed class Wrapper(ILockHandle inner) : ILockHandle
    {
        public string Name => inner.Name;
        public long FencingToken => inner.FencingToken;
        public CancellationToken LostToken => inner.LostToken;
        public bool IsHeld => inner.IsHeld;
        public TimeSpan Remaining => inner.Remaining;
        public LockOwner Owner => inner.Owner;
        public int HoldCount => inner.HoldCount;
        public TimeSpan Lease => inner.Lease;

        public long GetFencingToken(string name) => inner.GetFencingToken(name);
        public void ThrowIfLost() => inner.ThrowIfLost();
        public Task ExtendAsync(TimeSpan lease) => inner.ExtendAsync(lease);
        public void Dispose() => inner.Dispose();
        public ValueTask DisposeAsync() => inner.DisposeAsync();
    }
}
