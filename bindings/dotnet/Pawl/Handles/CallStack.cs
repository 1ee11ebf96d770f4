using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl;

/// <summary>
/// The methods on the stack of a blocking acquire. .NET does not tell which async method's task a thread is running, so
/// this is all that such an acquire can know about its callers.
/// </summary>
[UnconditionalSuppressMessage("Trimming", "IL2026", Justification = "An unknown method only makes the caller wait.")]
internal sealed class CallStack
{
    private readonly StackFrame[] frames = new StackTrace().GetFrames();

    /// <summary>
    /// True inside an async method, and inside a task that <c>Task.Wait</c> runs on the waiting thread. In both cases,
    /// no continuation leads from the acquire to the code that waits for it.
    /// </summary>
    public bool HidesWaiter => IsInAsyncMethod || IsInInlinedTask;

    /// <summary>True inside a task that <c>Task.Wait</c> runs on the waiting thread.</summary>
    public bool IsInInlinedTask => Array.Exists(frames, frame => DiagnosticMethodInfo.Create(frame)?.Name == "TryExecuteTaskInline");

    private bool IsInAsyncMethod => Array.Exists(frames, frame => frame.GetMethod() is { DeclaringType: { } type } method
        ? type.Assembly != typeof(CallStack).Assembly && (type.IsAssignableTo(typeof(IAsyncStateMachine))
            || method.MethodImplementationFlags.HasFlag(MethodImplAttributes.Async))
        : IsNameOfAsyncMethod(DiagnosticMethodInfo.Create(frame)));

    /// <summary>Returns whether the async method with this state machine is on the stack.</summary>
    public bool Contains(Type stateMachine) =>
        Array.Exists(frames, frame => frame.GetMethod()?.DeclaringType?.HasSameMetadataDefinitionAs(stateMachine) == true);

    // Native AOT knows only the names of most methods. A method with runtime async shows only by the task that resumes it.
    private static bool IsNameOfAsyncMethod(DiagnosticMethodInfo? method) => method is { DeclaringTypeName: { } type }
        && !type.StartsWith("Pawl.", StringComparison.Ordinal)
        && ((method.Name == "MoveNext" && type.Contains(">d")) || type.EndsWith("+RuntimeAsyncTask`1", StringComparison.Ordinal));
}
