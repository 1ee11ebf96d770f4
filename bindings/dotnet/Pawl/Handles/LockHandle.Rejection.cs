namespace Pawl.Handles;

// Reports a loss that the application's database has found, through Fence or AssertHeld.
internal sealed partial class LockHandle
{
    /// <summary>Identifies one grant of a lock name. A holder and all its re-entries have the same grant.</summary>
    public readonly record struct Grant(string Name, long Token);

    // Cached, because a multi-key lock has a Fence for each name, and each Fence needs all grants.
    private Grant[]? ownGrants;

    public bool IsRejected => CheckLock().Loss == LockLossReason.Fenced;

    /// <summary>Returns the grant of each name.</summary>
    public Grant[] GetGrants() => ownGrants ??= Array.ConvertAll(request.NameArray, name => new Grant(name, FindFencingToken(name)));

    /// <summary>
    /// Marks this handle and all that share a grant with it as lost. Otherwise code that catches the rejection would
    /// pass <c>ThrowIfLost</c> until the next renewal, and commit.
    /// </summary>
    /// <param name="grants">This handle's grants. A fence keeps them, because it can outlive a re-entry.</param>
    public void Reject(Grant[] grants)
    {
        try
        {
            foreach (var (name, token) in grants)
                _ = Native.pawl_reject(provider.Client.Pointer, name, token);
        }
        catch (ObjectDisposedException)
        {
            // The provider is disposed, which has already marked all its handles as lost.
        }
        // libpawl keeps the reason of a lock that it had already lost. A fence check must fail for such a handle too.
        foreach (var holder in ReentryFrame.OfCaller().Select(frame => frame.Handle).Append(this))
        {
            if (holder?.Provider == provider && holder.GetGrants().Intersect(grants).Any())
                holder.NotifyLoss(LockLossReason.Fenced);
        }
        LockSet.CurrentRequest?.CancelRequestIfLost();
    }
}
