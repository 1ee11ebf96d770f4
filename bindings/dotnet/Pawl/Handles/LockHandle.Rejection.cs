namespace Pawl;

// Records a loss that the application's database has found, through Fence or AssertHeld. libpawl does not know of such
// a loss, and goes on renewing whatever the store still has until the handles are disposed.
internal sealed partial class LockHandle
{
    /// <summary>Identifies one grant of a lock name. A holder and all its re-entries have the same grant.</summary>
    public readonly record struct Grant(string Name, long Token, LockOwner Owner);

    // Cached, because a multi-key lock has a Fence for each name, and each Fence needs all grants. Guarded by lock (pointer).
    private Grant[]? ownGrants;

    public bool IsRejected => loss == LockLossReason.Fenced;

    /// <summary>Returns the grant of each name, or none if the lock is released.</summary>
    public Grant[] GetGrants()
    {
        lock (pointer)
            return released ? [] : ownGrants ??= Array.ConvertAll(request.NameArray, name => new Grant(name, GetFencingToken(name), OwnerUnlessReleased!));
    }

    /// <summary>
    /// Marks this handle and all that share a grant with it as lost. Otherwise code that catches the rejection would
    /// pass <c>ThrowIfLost</c> until the next renewal, and commit.
    /// </summary>
    /// <param name="grants">This handle's grants. A fence keeps them, because it can outlive a re-entry.</param>
    public void Reject(Grant[] grants)
    {
        provider.HasSeenRejection = true;
        // HeldThrough omits the handles whose loss libpawl has reported. They must give the new reason too.
        var unmarked = HeldThrough(provider).Concat(ReentryFrame.OfCaller().Select(frame => frame.Handle)).Append(this)
            .OfType<LockHandle>().Where(handle => handle.Provider == provider).ToHashSet();
        Mark(grants);
        LockSet.CurrentRequest?.CancelRequestIfLost();

        void Mark(Grant[] rejected)
        {
            var holders = unmarked.Where(handle => handle.HasOneOf(rejected)).ToArray();
            unmarked.ExceptWith(holders);
            foreach (var holder in holders)
            {
                holder.NotifyLoss(LockLossReason.Fenced);
                Mark(holder.GetGrants()); // a multi-key lock can re-enter the holders of its other names
            }
        }
    }

    /// <summary>Returns a rejected handle that this new handle has re-entered with an explicit owner.</summary>
    private LockHandle? FindRejectedHolder() => provider.HasSeenRejection && request.Owner is not null
        ? HeldThrough(provider).FirstOrDefault(other => other.IsRejected && HasOneOf(other.GetGrants()))
        : null;

    private bool HasOneOf(Grant[] grants) =>
        grants.Any(grant => FindFencingToken(grant.Name) == grant.Token && OwnerUnlessReleased == grant.Owner);
}
