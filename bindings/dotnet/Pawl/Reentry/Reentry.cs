using System.Diagnostics;

namespace Pawl;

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
/// A chain of awaits leads to the holder: <see cref="AwaitChain"/>. If it leads through a <c>Task.WhenAll</c>, the
/// other tasks must be waiting too: <see cref="SiblingWait"/>.
/// </item>
/// <item>The holder has called <c>Lend</c>.</item>
/// </list>
/// Where the chain ends at a blocked thread, no proof exists, and <see cref="BlockedThreadGuess"/> decides.
/// </remarks>
internal static class Reentry
{
    // The custom property in which an Activity remembers the last lock acquired under it, to explain a timeout.
    private const string LastFrameProperty = "Pawl.LastFrame";

    private const string DeadlockAdvice = "That transaction may be waiting for a database row or another lock that the caller"
        + " holds. To avoid this deadlock, acquire the lock before the transaction begins, or set OutlastTransaction = false if"
        + " the lock does not protect the transaction's data";

    /// <summary>
    /// If the calling code already holds the lock, waits until this acquire may re-enter it, and returns a plan with
    /// the holder's owner. Returns a plan for a new owner if there is no such holder, or once it has released the lock.
    /// </summary>
    public static async ValueTask<AcquirePlan> WaitAsync(LockHandle handle,
        TransactionLocks? transaction, TimeSpan? timeout, bool blocking, CancellationToken cancellationToken)
    {
        var (provider, request) = (handle.Provider, handle.Request);
        while (ReentryFrame.Find(provider, request) is { } frame)
        {
            frame.RefuseUpgrade(request);
            if (request.NameArray.Length > 1 && frame.Handle?.OwnerUnlessDisposed is { } outerOwner
                && AsyncFlow.Frames.Any(other => !other.HasSameRootAs(frame) && other.Excludes(provider, request, outerOwner)))
            {
                throw new LockUsageException($"Lock '{request}' would wait for itself: the caller holds its names with "
                    + "different owners. Acquire them together from the start, or give all of them the same Owner.")
                {
                    LockName = request.ToString(),
                };
            }
            var wait = new ReentryWait(frame, timeout ?? provider.WaitTimeout, blocking, cancellationToken);
            if (await wait.RunAsync(throughScope: false).ConfigureAwait(false) is var admission and not Admission.Admitted)
                return new() { Admission = admission };
            timeout = wait.Remaining;

            // The previous borrower has not committed yet, so this one would read old data.
            if (frame.BorrowersTransaction is { HasEnded: false } uncommitted && uncommitted != transaction)
            {
                frame.ReentrySemaphore.Release();
                var commit = new LockWait(provider, request, wait.Remaining, blocking, cancellationToken);
                if ((uncommitted == frame.LendersTransaction && uncommitted == WorkScope.OnlyTransaction)
                    || await KeptLockEntry.WaitAsync(uncommitted, commit).ConfigureAwait(false))
                    handle.MarkEntered(transaction = uncommitted);
                else if (!await commit.UntilAsync(uncommitted.Ended).ConfigureAwait(false))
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
        return new(Parent: null, Owner: null, timeout);
    }

    /// <summary>Remembers the outermost acquire of a request or job for <see cref="ExplainBusy"/>.</summary>
    public static void Remember(LockHandle handle, Activity? caller) =>
        caller?.SetCustomProperty(LastFrameProperty, handle.Frame);

    /// <summary>
    /// If a busy lock is held in this process, returns an exception that says why the acquire did not re-enter it.
    /// Otherwise returns null.
    /// </summary>
    public static LockBusyException? ExplainBusy(
        LockProvider provider, LockRequest request, AcquirePlan plan, Activity? caller)
    {
        if (plan.TimedOut)
            return LockBusyException.NotAdmitted(request, plan.Admission);
        if (ReentryFrame.OfCaller().Any(frame => frame.Excludes(provider, request, plan.Owner)))
            return LockBusyException.BehindCaller(request);
        // Check whether another task of the same request holds the lock. The request is identified by its Activity
        // object, not by its trace id, which the consumers of the request's messages have too.
        var lastFrame = caller?.GetCustomProperty(LastFrameProperty) as ReentryFrame;
        if (lastFrame?.Excludes(provider, request, plan.Owner) == true)
            return LockBusyException.BehindParallelTask(request);
        var keeping = TransactionLocks.FindKeeping(provider, request.NameArray);
        if (keeping is [EfTransaction, ..])
        {
            return LockBusyException.For(request, "an EF Core transaction of this process keeps it until the commit or rollback. If"
                + " this call belongs to that transaction, run the code that begins it with 'locks.RunInScopeAsync(async () => { ... })',"
                + " and await the call there. Around Parallel or a thread, hold the lock, and add 'using (handle.Lend()) { ... }'. "
                + DeadlockAdvice);
        }
        if (keeping is not [])
        {
            return LockBusyException.For(request, "a TransactionScope of this process keeps it until its transaction ends. Code in"
                + $" another transaction, or in a scope with RequiresNew or Suppress, must wait for that. {DeadlockAdvice}");
        }
        var isHeldHere = request is { Reentrant: true, Limit: null } && request.NameArray.Any(name =>
            provider.Holders.GetValueOrDefault(name)?.Frame?.Excludes(provider, request, plan.Owner) == true);
        return isHeldHere ? LockBusyException.BehindThisProcess(request) : null;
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
