namespace Pawl.Reentry;

/// <summary>
/// The rule of re-entry: an acquire re-enters a lock only while its holder is calling it, is waiting for it, or has
/// lent the lock, and only one at a time. Any other acquire waits for the release.
/// </summary>
/// <remarks>
/// A task inherits its parent's locks through <see cref="AsyncFlow"/>, whether or not the parent waits for it. So
/// finding a <see cref="ReentryFrame"/> there is not enough, and <see cref="ReentryWait"/> looks for one of three
/// proofs:
/// <list type="bullet">
/// <item>The holder is on the caller's stack: <see cref="BlockingHolder"/>.</item>
/// <item>
/// The holder awaits the call, as in <c>await SellAsync();</c> see <see cref="AwaitChain"/>. In
/// <c>await Task.WhenAll(SellAsync(), ShipAsync());</c> the other task must be waiting too: <see cref="SiblingWait"/>.
/// </item>
/// <item>The holder has called <c>Lend</c>.</item>
/// </list>
/// For <c>SellAsync().Wait();</c> .NET does not record which thread waits, so <see cref="BlockedThreadGuess"/> decides.
/// </remarks>
internal static class ReentryRule
{
    /// <summary>
    /// If the calling code already holds the lock, waits until this acquire may re-enter it, and returns a plan with
    /// the holder's owner. Returns a plan for a new owner if there is no such holder, or once it has released the lock.
    /// </summary>
    public static async ValueTask<AcquirePlan> PlanAsync(LockHandle handle, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken)
    {
        var (provider, request) = (handle.Provider, handle.Request);
        var mayReenter = request is { AllowsReentry: true, Owner: null } && timeout != TimeSpan.Zero;
        // With MinHold, the default timeout is zero, to reject duplicate requests. A nested call is not a duplicate and
        // must still re-enter, so this default is applied only after mayReenter has been decided.
        timeout ??= request.DefaultTimeout;
        while (mayReenter && ReentryFrame.Find(provider, request) is { } frame)
        {
            frame.RefuseUpgrade(request);
            RefuseSeveralOwners(frame, provider, request);
            var wait = new ReentryWait(frame, timeout ?? provider.WaitTimeout, blocking, cancellationToken);
            if (await wait.RunAsync(throughScope: false).ConfigureAwait(false) is var admission and not Admission.Admitted)
                return new() { Admission = admission };
            timeout = wait.Remaining;

            // The previous borrower has not committed yet, so this one would read old data.
            if (handle.Transactions.FindBorrowersCommit(frame) is { } waitForCommit)
            {
                frame.ReentrySemaphore.Release();
                var commit = new LockWait(provider, request, wait.Remaining, blocking, cancellationToken);
                if (!await waitForCommit(commit).ConfigureAwait(false))
                    return new() { Admission = Admission.BehindParallelTask };
                timeout = commit.Remaining;
                continue;
            }
            var holder = frame.Handle;
            if (frame.CallerMayReenter && holder is { IsLost: false, OwnerUnlessDisposed: { } owner })
                return new(frame, owner, timeout);
            frame.ReentrySemaphore.Release();
            // If the outer code has lost the lock, fail instead of acquiring it again. With a new grant, the caller
            // would continue with data that it read before the loss, and that another holder may have changed.
            if (holder is { IsLost: true })
                throw holder.CreateLostException(null);
        }
        return new(Parent: null, request.Owner, timeout);
    }

    private static void RefuseSeveralOwners(ReentryFrame frame, LockProvider provider, LockRequest request)
    {
        if (request.NameArray.Length > 1 && frame.Handle?.OwnerUnlessDisposed is { } outerOwner
            && AsyncFlow.Frames.Any(other => !other.HasSameRootAs(frame) && other.Excludes(provider, request, outerOwner)))
        {
            throw LockUsageException.For(request, $"Lock '{request}' would wait for itself: the caller holds its names with "
                + "different owners. Acquire them together from the start, or give all of them the same Owner.");
        }
    }
}

/// <summary>
/// The owner and timeout with which to call libpawl, once it is decided whether the acquire is a re-entry.
/// </summary>
/// <param name="Parent">The frame to re-enter, whose semaphore the caller now holds. Null if there is none.</param>
/// <param name="Owner">The owner that the caller has passed, or that of the parent. Null stands for a new owner.</param>
/// <param name="Timeout">What is left of the caller's timeout.</param>
/// <param name="Admission">How the wait to re-enter has ended. After a timeout, libpawl is not called.</param>
internal readonly record struct AcquirePlan(
    ReentryFrame? Parent, LockOwner? Owner, TimeSpan? Timeout, Admission Admission = Admission.Admitted)
{
    public bool TimedOut => Admission != Admission.Admitted;
}
