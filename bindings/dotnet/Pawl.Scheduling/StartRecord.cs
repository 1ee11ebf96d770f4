namespace Pawl.Scheduling;

/// <summary>
/// The record in the store that some instance has started the run of one due time. It is a lock, named after the job
/// and that time, which has been released or has outlived its lease, but stays taken for its minimum hold time.
/// </summary>
/// <remarks>
/// The lock is first acquired without a minimum hold, as a reservation. An instance that gives up after that leaves no
/// record behind, so another one can still run the occurrence. The name and meaning of the record are part of the
/// data format (docs/install.md), because instances with different versions of pawl must agree on them.
/// </remarks>
internal sealed class StartRecord(ILockProvider locks, LockRequest request)
{
    // The store and lock name under which to read the record. A decorator of ILockProvider can rename a lock or choose
    // its store, so with a decorator this is null until the result of an acquire reveals them.
    private volatile LockLocation? location = locks is LockProvider store ? new(store, request.ToString()) : null;

    // The grant with which this instance last wrote the record, to tell its own record from another instance's.
    private volatile Grant? written;

    // Another instance's record that only a minority of a Redlock's servers has shown.
    private volatile LockHolder? doubtfulRecord;

    public enum Author
    {
        Nobody,
        ThisInstance,

        /// <summary>The record is this instance's, but may not last. It must be deleted and written again.</summary>
        ThisInstanceUnconfirmed,
        AnotherInstance,
    }

    /// <summary>
    /// True once this instance has begun to write the record. Other instances may then have seen it and given up, so
    /// this instance is responsible for the run.
    /// </summary>
    public bool MayBeOwn => written is not null;

    /// <summary>The record's holder, once <see cref="ReadAuthorAsync"/> has returned <c>AnotherInstance</c>.</summary>
    public LockHolder? OtherAuthor { get; private set; }

    /// <summary>
    /// Reserves the run for this instance, by acquiring the record's lock without a minimum hold time.
    /// </summary>
    /// <exception cref="LockBusyException">Another instance has the reservation, or the record exists.</exception>
    public async Task<ILockHandle> ReserveAsync(TimeSpan timeout, CancellationToken cancellationToken)
    {
        // The silent servers may have had that record too, so its job may have run. If one of them comes back empty, it
        // would grant the reservation again. Leave the run to the record's author, and only wait for its proof.
        if (doubtfulRecord is { } other && !PrecedesOwnRecord(other))
        {
            await Task.Delay(timeout, cancellationToken);
            throw new LockBusyException("only a minority of the Redlock servers has shown another instance's start record");
        }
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

    /// <summary>
    /// Writes the record: re-enters the reserved lock with the minimum hold time, and then releases both handles, so
    /// that only the minimum hold keeps the lock.
    /// </summary>
    /// <returns>
    /// Whether the store has confirmed both releases, and that the owner has no hold left. If not, the other
    /// instances may not see a record, so the job must not start yet.
    /// </returns>
    public async Task<bool> WriteAsync(ILockHandle reservation, CancellationToken cancellationToken)
    {
        // The re-entry can leave a record even if it throws, because the store saves the minimum hold time before it
        // replies. This instance must not take that record for another instance's.
        NoteGrant(LockHandle.Of(reservation));
        var reentry = await locks.TryAcquireAsync(request with { Owner = reservation.Owner }, TimeSpan.Zero, cancellationToken)
            ?? throw new LockBusyException($"lock '{request}' was lost, or a decorator of ILockProvider does not pass on LockRequest.Owner");
        // An element is null if the provider is a mock. Its release then counts as confirmed.
        LockHandle?[] handles = [LockHandle.Of(reentry), LockHandle.Of(reservation)];
        NoteGrant(handles[0]);
        await Task.WhenAll(reentry.DisposeAsync().AsTask(), reservation.DisposeAsync().AsTask());
        return handles.All(handle => handle?.IsReleaseConfirmed != false)
            && handles.Any(handle => handle?.HasReleasedLastHold != false);
    }

    /// <summary>
    /// Deletes the record that this instance has written. On a minority of a Redlock's servers, it would keep every
    /// instance from reserving the run while another server is down.
    /// </summary>
    public Task DeleteAsync(CancellationToken cancellationToken)
    {
        // Even a request that fails may arrive later, so this record must never start the job.
        written = written! with { IsRevoked = true };
        return location!.Store.ForceReleaseAsync(location.Name, new() { FencingToken = written.Token }, cancellationToken);
    }

    /// <summary>
    /// Returns which instance has written the record. Returns <c>Nobody</c> if there is no record, or it cannot be
    /// read.
    /// </summary>
    /// <remarks>
    /// Only a lock in the state <c>MinHold</c> counts as a record. An ordinary holder does not prove that the run has
    /// started: it can be a reservation, a grant whose reply was lost, or a Redlock attempt without a majority. On
    /// Redlock, a majority must also show the record. Otherwise the other servers can grant the reservation again.
    /// </remarks>
    public async Task<Author> ReadAuthorAsync(CancellationToken cancellationToken)
    {
        try
        {
            var info = location is { } known ? await known.Store.InspectAsync(known.Name, cancellationToken) : null;
            if (info is not { Holders: [{ State: LockHolderState.MinHold } holder] })
                return Author.Nobody;
            var own = written;
            if (holder.Owner == own?.Owner)
                return info.IsUnconfirmed || own.IsRevoked ? Author.ThisInstanceUnconfirmed : Author.ThisInstance;
            if (info.IsUnconfirmed)
                doubtfulRecord = holder;
            if (info.IsUnconfirmed || PrecedesOwnRecord(holder))
                return Author.Nobody;
            OtherAuthor = holder;
            return Author.AnotherInstance;
        }
        catch (PawlException)
        {
            // The error need not be reported here: the acquire of the same lock gets it too, and logs it.
            return Author.Nobody;
        }
    }

    private void NoteGrant(LockHandle? granted)
    {
        if (granted is not null)
            (location, written) = (new(granted.Provider, granted.Name), new(granted.Owner.ToString(), granted.FencingToken));
    }

    // A late reply can show a record that was deleted before this instance wrote its own. If this instance then gave
    // up, nobody would run the job.
    private bool PrecedesOwnRecord(LockHolder other) => other.FencingToken < written?.Token;

    private sealed record Grant(string Owner, long Token, bool IsRevoked = false);
}
