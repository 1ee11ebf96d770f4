using System.Diagnostics;

namespace Pawl.Reentry;

/// <summary>Creates the exception for a busy lock. If this process holds the lock, the message says why the acquire did not enter it.</summary>
internal static class BusyAdvice
{
    // The custom property in which an Activity remembers the last lock acquired under it.
    private const string LastFrameProperty = "Pawl.LastFrame";

    private const string OtherTask = "another task or scope of the same request or job holds it.";

    /// <summary>Remembers an acquire that is not a re-entry, for <see cref="Explain"/>.</summary>
    public static void Remember(LockHandle handle, Activity? caller)
    {
        caller?.SetCustomProperty(LastFrameProperty, handle.Frame);
        foreach (var name in handle.Frame is null ? [] : handle.Request.NameArray)
            handle.Provider.Holders.TryAdd(name, handle);
    }

    public static LockBusyException Explain(LockHandle handle, AcquirePlan plan, Result result, Activity? caller)
    {
        var busy = plan.TimedOut ? NotAdmitted(handle.Request, plan.Admission) : ExplainRefusal(handle, plan.Owner, result, caller);
        busy.Provider = handle.Provider;
        return busy;
    }

    /// <summary>Creates the exception for a caller whose timeout ended while it waited to re-enter a lock.</summary>
    public static LockBusyException NotAdmitted(LockRequest request, Admission reason) => reason switch
    {
        Admission.BehindParallelTask => LockBusyException.For(
            request, OtherTask + " Such tasks re-enter one at a time, so pass a timeout that outlasts the other one"),
        Admission.HolderLeftThread => HeldByCaller(request,
            "the calling code holds it through a blocking Acquire, but has since awaited or returned, so pawl cannot tell its"
            + " nested calls from its background tasks. Await AcquireAsync there, or put the call inside"
            + " 'using (handle.Lend()) { ... }'."),
        _ when AwaitChain.FollowsKnownChain() => HeldByCaller(request,
            "the code that started this task holds it, and may still be working. pawl cannot see that it waits for"
            + " this call. If the holder only waits, as for WaitAsync, WhenAny, WhenAll, Parallel or a thread, put that code"
            + " inside 'using (handle.Lend()) { ... }'. A background task needs a timeout that outlasts the holder."),
        _ => HeldByCaller(request,
            $"the calling code holds it, but pawl cannot see which task awaits which on .NET {Environment.Version}."
            + " Upgrade pawl, or put the nested call inside 'using (handle.Lend()) { ... }'."),
    };

    private static LockBusyException ExplainRefusal(LockHandle handle, LockOwner? owner, Result result, Activity? caller)
    {
        var (provider, request) = (handle.Provider, handle.Request);
        if (ReentryFrame.OfCaller().Any(Excludes))
        {
            return HeldByCaller(request, "its own request or job holds it. Another scope gets the lock only after the holder's"
                + " scope has ended, so do this work in that scope. A call with Reentrant = false or a timeout of zero never re-enters.");
        }
        // A parallel task of the same request may have been slow only because it waited for another request, so a retry can
        // succeed. The request is identified by its Activity object: the consumers of its messages have its trace id too.
        if (Excludes(caller?.GetCustomProperty(LastFrameProperty) as ReentryFrame))
        {
            return LockBusyException.For(request, OtherTask + " A call does not re-enter after an async helper has returned the"
                + " handle, or after a yield return. Let such a helper return the PendingLock without async");
        }
        if (handle.Transactions.ExplainBusy() is { } advice)
            return LockBusyException.For(request, advice);
        // This is usually ordinary contention. But some libraries hide the holder from the code that it awaits.
        if (request.AllowsReentry && request.NameArray.Any(name => Excludes(provider.Holders.GetValueOrDefault(name)?.Frame)))
        {
            return LockBusyException.For(request, "this process holds it. If its holder is waiting for this call, as for a"
                + " factory of HybridCache, acquire with 'new LockRequest(name) { Owner = handle.Owner }'");
        }
        return LockBusyException.For(request, result.Detail is "" or Native.BusyDetail ? null : result.Detail);

        bool Excludes(ReentryFrame? frame) => frame?.Excludes(provider, request, owner) == true;
    }

    private static LockBusyException HeldByCaller(LockRequest request, string explanation) =>
        new($"Lock '{request}' is busy: {explanation}") { LockName = request.ToString(), IsHeldByCaller = true };
}
