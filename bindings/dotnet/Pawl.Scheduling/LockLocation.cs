namespace Pawl.Scheduling;

/// <summary>The store and the name under which a lock can be inspected.</summary>
internal sealed record LockLocation(LockProvider Store, string Name)
{
    /// <summary>
    /// Finds a lock. A decorator of <see cref="ILockProvider"/> can rename a lock or choose its store, which only the
    /// result of an acquire reveals. Returns null if the provider is a mock.
    /// </summary>
    public static async Task<LockLocation?> FindAsync(ILockProvider locks, LockRequest request, CancellationToken cancellationToken)
    {
        if (locks is LockProvider store)
            return new(store, request.ToString());
        try
        {
            await using var handle = await locks.AcquireAsync(request with { MinHold = null }, TimeSpan.Zero, cancellationToken);
            return LockHandle.Of(handle) is { } granted ? new(granted.Provider, granted.Name) : null;
        }
        catch (LockBusyException busy)
        {
            return busy.Provider is null ? null : new(busy.Provider, busy.LockName!);
        }
    }

    /// <summary>Returns the holder of the lock, or null if it is free.</summary>
    public async Task<LockHolder?> ReadHolderAsync(CancellationToken cancellationToken) =>
        await Store.InspectAsync(Name, cancellationToken) is { Holders: [var holder, ..] } ? holder : null;
}
