using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;

namespace Pawl.Runtime;

/// <summary>The methods that were on the stack of the thread that created this object.</summary>
[UnconditionalSuppressMessage("Trimming", "IL2026", Justification = "An unknown method only makes the caller wait.")]
internal sealed class CallStack
{
    private readonly StackFrame[] frames = new StackTrace().GetFrames(); // innermost first

    /// <summary>
    /// True inside a state machine that has resumed after an await, and inside an inlined task. In both cases, .NET
    /// does not tell which task the thread is running, so no continuation leads to the code that waits for it.
    /// </summary>
    public bool HidesWaiter => IsInInlinedTask || frames.Zip(frames.Skip(1))
        .Any(call => IsStateMachine(call.First) && !RuntimeInternals.StartsAsyncMethod(call.Second));

    /// <summary>True inside a task that <c>Task.Wait</c> runs on the waiting thread.</summary>
    public bool IsInInlinedTask => Array.Exists(frames, RuntimeInternals.InlinesTask);

    /// <summary>Returns whether the async method with this state machine is on the stack.</summary>
    public bool Contains(Type stateMachine) =>
        Array.Exists(frames, frame => frame.GetMethod()?.DeclaringType?.HasSameMetadataDefinitionAs(stateMachine) == true);

    /// <summary>
    /// Returns whether, since an earlier stack of the same thread, the application's code below the runtime's frames
    /// has moved on. It cannot while the runtime, called from there, is still running a task or a callback.
    /// </summary>
    public bool HasReturnedFrom(CallStack earlier)
    {
        var moved = Enumerable.Reverse(earlier.frames).Zip(Enumerable.Reverse(frames)).FirstOrDefault(pair =>
            pair.First.GetNativeOffset() != pair.Second.GetNativeOffset()
            || pair.First.GetMethod() != pair.Second.GetMethod());
        return moved.First is not null && RuntimeInternals.IsOutsideRuntime(moved.First);
    }

    // Native AOT knows only the names of most methods.
    private static bool IsStateMachine(StackFrame frame) => frame.GetMethod()?.DeclaringType is { } type
        ? type.Assembly != typeof(CallStack).Assembly && type.IsAssignableTo(typeof(IAsyncStateMachine))
        : DiagnosticMethodInfo.Create(frame) is { Name: nameof(IAsyncStateMachine.MoveNext), DeclaringTypeName: { } name }
            && name.Contains(">d") && !name.StartsWith("Pawl.", StringComparison.Ordinal);
}
