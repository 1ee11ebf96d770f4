namespace Pawl.Transactions;

/// <summary>
/// The rule for a lock that a transaction of EF Core keeps: an acquire enters it if its holder is calling that acquire, or
/// is waiting for it. The holder is the method that has acquired the lock, and also the caller's <see cref="WorkScope"/>
/// if this is its only open transaction. Each gets a frame without a lock, for which <see cref="ReentryWait"/> finds the proof.
/// </summary>
internal static class KeptLockEntry
{
    /// <summary>Called on the stack of the disposal, and not from an async method, because it changes an <c>AsyncLocal</c> of the caller.</summary>
    public static void AddHolder(LockHandle handle, TransactionLocks transaction, WorkScope? scope)
    {
        object? awaiter = handle.Awaiter;
        new HolderFrame(transaction).JoinFlow(awaiter);
        if (scope is null)
            return;
        // While a scope is starting, the running task is that of the scope's caller.
        var holder = handle.Receiver ?? awaiter ?? (scope.Holder is BlockingHolder ? null : RuntimeInternals.RunningTask);
        var callers = AwaitChain.CallersOf(holder);
        // After 'var sale = SellAsync(); await OtherAsync();' nobody awaits the holder yet either, but there is no parallel job.
        var isInFork = !callers.Contains(scope.Holder) && AwaitChain.FindInnermostState(scope.Holder).IsFork;
        transaction.LastCallers = isInFork ? AwaitChain.CallersOf(holder) : callers; // the scope may just have reached its await
        transaction.MayBeOneOfSeveralJobs = isInFork || callers is [];
    }

    /// <summary>
    /// Waits until the caller is proven to work for a holder of the transaction's locks. Returns false at once if it has no
    /// such holder, and otherwise at the timeout or at the transaction's end.
    /// </summary>
    public static Task<bool> WaitAsync(TransactionLocks transaction, LockWait wait)
    {
        var method = FindCallersFrame(transaction);
        List<ReentryFrame> frames = method is null ? [] : [method];
        if (ScopeTransactions.FindOpen() is ([var only], { } scope) && only == transaction)
            frames.Add(new HolderFrame(transaction) { Scope = scope });
        // The work of BindToScope and of a leader is unknown. So if no caller of the last holder is left, such a scope
        // lends its lock: after a blocking holder, only to code that this holder calls or starts.
        var isLent = () => frames is [.., { Scope.Holder: null, Holder: null }] && (method is not null || transaction.LastCallers is not []);
        // .NET does not tell which async method has called a blocking helper. If the scope awaits parallel jobs, the caller
        // may be another job than the one with the transaction.
        var mayBeOtherJob = () => method is null && transaction.MayBeOneOfSeveralJobs && RunningCallerOf(transaction) is null
            && AwaitChain.FindInnermostState(frames[0].Holder).IsFork;
        return frames is [] ? Task.FromResult(false) : ReentryWait.UntilOneIsWaitingAsync(frames, isLent, mayBeOtherJob, wait);
    }

    /// <summary>Returns true if the caller can enter only because its scope waits for it, so that it may be another job.</summary>
    public static bool EntersThroughScope(TransactionLocks transaction) =>
        RunningCallerOf(transaction) is null && FindCallersFrame(transaction) is null;

    private static ReentryFrame? FindCallersFrame(TransactionLocks transaction) =>
        AsyncFlow.Frames.FirstOrDefault(frame => (frame as HolderFrame)?.Transaction == transaction);

    private static Task? RunningCallerOf(TransactionLocks transaction)
    {
        // WaitAsync and WhenAny can end before the tasks inside them, and an iterator that has yielded waits for its consumer.
        var callers = transaction.LastCallers;
        return callers.Skip(Array.FindLastIndex(callers, task => task.IsCompleted) + 1).FirstOrDefault(task => !RuntimeInternals.HasYielded(task));
    }

    private sealed class HolderFrame(TransactionLocks transaction) : ReentryFrame(transaction.Waiters)
    {
        public TransactionLocks Transaction => transaction;
        public override bool HasEnded => transaction.HasEnded;

        // In a scope's frame, the holder is the innermost caller of the last holder that is still running, and only then the
        // scope's work. If the whole scope counted at once, a parallel job without a transaction would enter, and read old data.
        public override object? Holder => Scope is null ? base.Holder : RunningCallerOf(transaction) ?? Scope.Holder;

        // One holder is enough for a transaction. Otherwise a loop would add a frame for each lock that the transaction keeps.
        public override bool Replaces(ReentryFrame other) => (other as HolderFrame)?.Transaction == transaction;
    }
}
