namespace Pawl.Scheduling;

/// <summary>The lock that is named after one occurrence. In its minimum hold, it proves that an instance has started the run.</summary>
/// <remarks>
/// The lock is first acquired without a minimum hold, as a reservation. An instance that gives up after that leaves no
/// record behind, so another one can still run the occurrence.
/// </remarks>
internal sealed class StartRecord(ILockProvider locks, LockRequest request)
{
    // A decorator can rename a lock or choose its store. Then only the result of an acquire shows where the record is.
    private volatile Location? location = locks is LockProvider store ? new(store, request.ToString()) : null;
    private volatile string? writtenOwner;

    public enum Author { Nobody, ThisInstance, AnotherInstance }

    /// <summary>True once this instance has begun to write the record. The other instances may have given up since.</summary>
    public bool MayBeOwn => writtenOwner is not null;

    /// <exception cref="LockBusyException">Another instance has the reservation, or the record exists.</exception>
    public async Task<ILockHandle> ReserveAsync(TimeSpan timeout, CancellationToken cancellationToken)
    {
        try
        {
            return await locks.AcquireAsync(request with { MinHold = null }, location is null ? TimeSpan.Zero : timeout, cancellationToken);
        }
        catch (LockBusyException busy) when (location is null && busy.Provider is not null)
        {
            location = new(busy.Provider, busy.LockName!);
            return await ReserveAsync(timeout, cancellationToken);
        }
    }

    /// <summary>Converts the reservation into the record: it re-enters with the minimum hold, and releases both handles.</summary>
    /// <returns>Whether the store has confirmed that. If not, the lock may end with its lease, and leave no record.</returns>
    public async Task<bool> WriteAsync(ILockHandle reservation, CancellationToken cancellationToken)
    {
        var reentry = await locks.TryAcquireAsync(request with { Owner = reservation.Owner }, TimeSpan.Zero, cancellationToken)
            ?? throw new LockBusyException($"lock '{request}' was lost, or a decorator of ILockProvider does not pass on LockRequest.Owner");
        LockHandle?[] handles = [LockHandle.Of(reentry), LockHandle.Of(reservation)]; // null for a mock
        if (handles[0] is { } granted)
            (location, writtenOwner) = (new(granted.Provider, granted.Name), granted.Owner.ToString());
        await Task.WhenAll(reentry.DisposeAsync().AsTask(), reservation.DisposeAsync().AsTask());
        return handles.All(handle => handle?.IsReleaseConfirmed != false);
    }

    /// <summary>An ordinary holder proves nothing: it can be a reservation, a grant whose reply was lost, or a split vote.</summary>
    public async Task<Author> ReadAuthorAsync(CancellationToken cancellationToken)
    {
        try
        {
            var info = location is { } known ? await known.Store.InspectAsync(known.Name, cancellationToken) : null;
            if (info is not { Holders: [{ State: LockHolderState.MinHold } holder] })
                return Author.Nobody;
            return holder.Owner == writtenOwner ? Author.ThisInstance : Author.AnotherInstance;
        }
        catch (PawlException) // acquiring the same lock meets this error too, and reports it
        {
            return Author.Nobody;
        }
    }

    private sealed record Location(LockProvider Store, string Name);
}
