using System.Runtime.InteropServices;

namespace Pawl.Interop;

/// <summary>
/// Represents an asynchronous libpawl call as a task. Awaiters continue on the thread pool, so that application code
/// cannot block the dispatch thread, which delivers the results of all calls.
/// </summary>
internal sealed class NativeCall(bool blocking) : TaskCompletionSource<Result>
{
    // The calls whose results this thread has received, and whose awaiters have not been resumed.
    [ThreadStatic]
    private static List<NativeCall>? finished;

    private readonly bool blocking = blocking;
    private readonly Thread caller = Thread.CurrentThread;
    private Result result;

    // Start and Complete each add 1. The second of them completes the task.
    private int arrivals;

    /// <summary>Starts a call that completes through <see cref="OnDone"/> or <see cref="OnObject"/>.</summary>
    /// <param name="client">The client that dispatches the completion.</param>
    /// <param name="blocking">
    /// True if the caller blocks on the task and never awaits it. The dispatch thread then wakes the caller directly,
    /// so the call works even if the thread pool is starved.
    /// </param>
    /// <param name="state">Passed to <paramref name="start"/>.</param>
    /// <param name="start">
    /// Calls the native function and returns its result code. It must pass its second parameter to libpawl as the
    /// callback's argument.
    /// </param>
    public static Task<Result> Start<TState>(ClientPointer client, bool blocking, TState state, Func<TState, nint, int> start)
    {
        var call = new NativeCall(blocking);
        var arg = GCHandle<NativeCall>.ToIntPtr(new(call));
        var isReferenced = false;
        try
        {
            // Keep the client open while the call starts. A call that starts during the close might never complete.
            client.DangerousAddRef(ref isReferenced);
            if (start(state, arg) is var code and not Native.OK)
                Take(arg).SetResult(Result.Of(code));
        }
        catch (ObjectDisposedException)
        {
            Take(arg).SetResult(new(Native.ECLOSED));
        }
        finally
        {
            if (isReferenced)
                client.DangerousRelease();
        }
        // With a nearby store, the result can be here already. The caller then continues without a thread switch.
        if (Interlocked.Increment(ref call.arrivals) == 2)
            call.SetResult(call.result);
        return call.Task;
    }

    [UnmanagedCallersOnly]
    public static void OnDone(nint arg, int code) => Complete(arg, Result.Of(code));

    [UnmanagedCallersOnly]
    public static void OnObject(nint arg, int code, nint pointer) => Complete(arg, Result.Of(code, pointer));

    /// <summary>
    /// Hands the results that this thread has received to the thread pool. Call it after each libpawl function that
    /// runs completion callbacks.
    /// </summary>
    /// <param name="client">The client that may get further calls from the awaiters, or null if it is closed.</param>
    public static void ResumeAwaiters(NativeClient? client)
    {
        if (finished is not [_, ..])
            return;
        // The handoff of a hot lock gives two results. A cork would only delay the new holder's release.
        var corked = finished.Count > 2 ? client : null;
        corked?.Cork(true);
        var batch = new Batch([.. finished], corked);
        // Queue the second work item now. If the pool has a backlog, it would otherwise wait for that a second time.
        for (var i = 0; i < Math.Min(finished.Count, 2); i++)
            ThreadPool.UnsafeQueueUserWorkItem(batch, preferLocal: false);
        finished.Clear();
    }

    private static NativeCall Take(nint arg)
    {
        using var handle = GCHandle<NativeCall>.FromIntPtr(arg);
        return handle.Target;
    }

    private static void Complete(nint arg, Result result)
    {
        var call = Take(arg);
        call.result = result with { IsImmediate = call.caller == Thread.CurrentThread };
        if (Interlocked.Increment(ref call.arrivals) == 1)
            return;
        if (call.blocking)
            call.SetResult(result);
        else if (finished is [{ result.Pointer: 0 }] && result.Pointer != 0)
            finished.Insert(0, call); // in a handoff, other callers wait for the new holder, but not for the old one
        else
            (finished ??= []).Add(call);
    }

    /// <summary>
    /// Resumes the awaiters of several calls. Waking a thread costs more than a lock, so one work item serves them all.
    /// </summary>
    private sealed class Batch(NativeCall[] calls, NativeClient? corked) : IThreadPoolWorkItem
    {
        private int lastTaken = -1;

        public void Execute()
        {
            var index = Interlocked.Increment(ref lastTaken);
            // An awaiter can block this thread, so one more work item must be queued, to take over the remaining calls.
            if (index > 0 && index < calls.Length)
                ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
            // Start each awaiter with the pool's empty context. One that has suppressed the flow of its own context
            // would otherwise inherit the previous awaiter's AsyncLocal values, and with them its locks.
            for (var empty = ExecutionContext.Capture()!; index < calls.Length; index = Interlocked.Increment(ref lastTaken))
                ExecutionContext.Run(empty, static call => ((NativeCall)call!).SetResult(((NativeCall)call).result), calls[index]);
            // Uncork in the first thread that finds no call left, so that no request waits for a slow awaiter.
            if (index == calls.Length)
                corked?.Cork(false);
        }
    }
}
