using System.Runtime.InteropServices;

namespace Pawl;

/// <summary>
/// Represents an asynchronous libpawl call as a task. Awaiters continue on the thread pool, so that application code
/// cannot block the dispatch thread, which delivers the results of all calls.
/// </summary>
internal sealed class NativeCall() : TaskCompletionSource<Result>(TaskCreationOptions.RunContinuationsAsynchronously)
{
    /// <summary>Starts a call that completes through <see cref="OnDone"/> or <see cref="OnObject"/>.</summary>
    /// <param name="client">The client that dispatches the completion.</param>
    /// <param name="state">Passed to <paramref name="start"/>.</param>
    /// <param name="start">
    /// Calls the native function and returns its result code. It must pass its second parameter to libpawl as the
    /// callback's argument.
    /// </param>
    public static Task<Result> Start<TState>(ClientPointer client, TState state, Func<TState, nint, int> start)
    {
        var call = new NativeCall();
        var arg = GCHandle.ToIntPtr(GCHandle.Alloc(call));
        var keptOpen = false;
        try
        {
            // Keep the client open while the call starts. A call that starts during the close might never complete.
            client.DangerousAddRef(ref keptOpen);
            if (start(state, arg) is var code and not Native.OK)
                Complete(arg, Result.Of(code));
        }
        catch (ObjectDisposedException)
        {
            Complete(arg, new(Native.ECLOSED));
        }
        finally
        {
            if (keptOpen)
                client.DangerousRelease();
        }
        return call.Task;
    }

    [UnmanagedCallersOnly]
    public static void OnDone(nint arg, int code) => Complete(arg, Result.Of(code));

    [UnmanagedCallersOnly]
    public static void OnObject(nint arg, int code, nint pointer) => Complete(arg, Result.Of(code, pointer));

    private static void Complete(nint arg, Result result)
    {
        var handle = GCHandle.FromIntPtr(arg);
        var call = (NativeCall)handle.Target!;
        handle.Free();
        call.SetResult(result);
    }
}
