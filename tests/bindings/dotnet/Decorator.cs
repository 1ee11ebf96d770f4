/// <summary>Wraps a provider with async methods, as an application does to add logs or metrics.</summary>
sealed class Decorator(ILockProvider inner) : ILockProvider
{
    public Func<LockRequest, LockRequest> Rewrite { get; init; } = request => request;
    public Func<LockRequest, Task> AfterGrant { get; init; } = async _ => await Task.Yield();

    public PendingLock<ILockHandle> AcquireAsync(LockRequest request, TimeSpan? timeout, CancellationToken ct) =>
        ObserveAsync(request, inner.AcquireAsync(Rewrite(request), timeout, ct));

    public PendingLock<ILockHandle?> TryAcquireAsync(LockRequest request, TimeSpan timeout, CancellationToken ct) =>
        ObserveAsync(request, inner.TryAcquireAsync(Rewrite(request), timeout, ct));

    public ILockHandle Acquire(LockRequest request, TimeSpan? timeout, CancellationToken ct) => inner.Acquire(Rewrite(request), timeout, ct);

    public ILockHandle? TryAcquire(LockRequest request, TimeSpan timeout, CancellationToken ct) => inner.TryAcquire(Rewrite(request), timeout, ct);

    private async Task<T> ObserveAsync<T>(LockRequest request, PendingLock<T> pending) where T : class?, ILockHandle?
    {
        var handle = await pending;
        if (handle is not null)
            await AfterGrant(request);
        return handle;
    }
}
