using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Transactions;

namespace Pawl.Runtime;

/// <summary>Reads what .NET has no public API for. No other class names a private member of the runtime.</summary>
/// <remarks>
/// Nothing here writes to the runtime's objects. If a runtime lacks a member, the read finds nothing, and each provider
/// logs <see cref="Missing"/> as an error when it is created. Two methods read raw memory, and would crash the process if
/// its layout had changed. They run only on <see cref="TestedRuntime"/>, and find nothing on another major version.
/// </remarks>
[UnconditionalSuppressMessage("Trimming", "IL2057", Justification = "FindField keeps the types.")]
[UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "FindField keeps the fields.")]
[UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "FindField keeps the fields.")]
internal static class RuntimeInternals
{
    private const string TestedRuntime = ".NET 11";
    private const string CoreLib = "System.Private.CoreLib";
    private const string Tasks = "System.Threading.Tasks.", Compiler = "System.Runtime.CompilerServices.";
    private const string TaskWaitAll = "SetOnCountdownMres";
    private const BindingFlags Declared = BindingFlags.Public | BindingFlags.NonPublic | BindingFlags.Instance
        | BindingFlags.Static | BindingFlags.DeclaredOnly;
    private const DynamicallyAccessedMemberTypes Fields =
        DynamicallyAccessedMemberTypes.PublicFields | DynamicallyAccessedMemberTypes.NonPublicFields;

    private static readonly bool IsLayoutTested = ".NET " + Environment.Version.ToString(fieldCount: 1) == TestedRuntime;
    private static readonly ConditionalWeakTable<Type, ConcurrentDictionary<string, FieldInfo?>> KnownFields = [];
    private static readonly Type? Continuation = FindType(Compiler + "Continuation");
    private static readonly Type? TaskContinuation = FindType(Compiler + "RuntimeAsyncTaskContinuation");
    private static readonly Type? SourceContinuation = FindType(Compiler + "AsyncHelpers+ValueTaskSourceContinuation");
    private static readonly Type? DispatcherInfo = FindType(Compiler + "AsyncDispatcherInfo");
    private static readonly int? NextOffset = OffsetOf("Next"), CurrentTaskOffset = OffsetOf("CurrentTask");
    private static readonly MethodInfo? TransactionLookup = typeof(Transaction).GetMethod(
        "GetCurrentTransactionAndScope", BindingFlags.NonPublic | BindingFlags.Static);

    /// <summary>The private members that pawl reads, and that this runtime does not have.</summary>
    public static IReadOnlyList<string> Missing => field ??= [.. FindMissing()];

    /// <summary>The task whose delegate this thread is running, as for <c>Task.Run</c>, or null.</summary>
    public static Task? RunningTask => FindField(typeof(Task), "t_currentTask")?.GetValue(null) as Task;

    /// <summary>
    /// Returns the tasks of the methods with runtime async that this thread has resumed, and is still running. The
    /// runtime has no such record for a method with a state machine.
    /// </summary>
    public static unsafe Task[] FindResumedTasks()
    {
        Task[] tasks = [];
        if (!IsLayoutTested || (NextOffset, CurrentTaskOffset) is not (int next, int task)
            || FindField(DispatcherInfo!, "t_current")?.GetValue(null) is not Pointer innermost)
            return tasks;
        // The records are structs on this thread's stack, which reflection cannot read.
        for (var record = (byte*)Pointer.Unbox(innermost); record is not null; record = *(byte**)(record + next))
        {
            if (Unsafe.AsRef<Task?>(record + task) is { } resumed)
                tasks = [.. tasks, resumed];
        }
        return tasks;
    }

    /// <summary>Returns the transaction of the caller's innermost <c>TransactionScope</c>, if any. It may have ended.</summary>
    public static Transaction? FindTransaction()
    {
        try
        {
            return Transaction.Current;
        }
        catch (InvalidOperationException)
        {
            // The property throws between a scope's Complete and its Dispose, although only Dispose commits. A nested
            // scope would show the transaction. But if a background task opened one while the outer scope commits, that
            // commit would fail.
            var arguments = new object?[4]; // the default lookup, and the outputs: the transaction, its scope and its context
            TransactionLookup?.Invoke(null, arguments);
            return arguments[1] as Transaction;
        }
    }

    // ---- From a task to the code that waits for it ----

    /// <summary>Returns the async methods, tasks and blocked threads that continue when the given one ends.</summary>
    public static object[] WaitersOf(object node)
    {
        var continuation = node is Task ? Read(node, "m_continuationObject")
            : Read(Read(node, "_valueTaskSource"), "_continuationState");
        // The consumer of an async iterator does not await the iterator's task, but a field of its state machine.
        if (continuation is null && Read(node, "StateMachine") is IAsyncDisposable iterator)
            continuation = Read(Read(iterator, "<>v__promiseOfValueOrEnd"), "_continuationState");
        if (continuation is not List<object?> several)
            return Resolve(continuation) is { } only ? [only] : [];
        lock (several) // the runtime changes the list under this lock
            return [.. several.Select(Resolve).OfType<object>()];
    }

    /// <summary>
    /// Returns the async method or task that a continuation resumes, or null if it is of another kind.
    /// </summary>
    public static object? Resolve(object? continuation) => continuation is Action action ? Resolve(action.Target)
        : NameOf(continuation) switch
        {
            null => null,
            "AwaitTaskContinuation" or "SynchronizationContextAwaitTaskContinuation"
                or "TaskSchedulerAwaitTaskContinuation" => Resolve(Read(continuation, "m_action")),
            "ContinuationWrapper" => Resolve(Read(continuation, "_continuation")), // with a debugger or a trace of tasks
            "AsyncStateMachineDispatcher" => Resolve(Read(continuation, "_inner")), // with the async profiler
            "RuntimeAsyncTaskContinuation" => Read(continuation, "RuntimeAsyncTask"),
            "RuntimeAsyncTask`1" or "UnwrapPromise`1" or "ValueTaskSourceAsTask" => continuation,
            // Debuggers and profilers have their own subclasses of the box.
            var name when name.EndsWith("StateMachineBox`1", StringComparison.Ordinal) => continuation,
            _ => IsFork(continuation) || WakesThread(continuation) || CanEndEarly(continuation) ? continuation : null,
        };

    /// <summary>Returns false for the continuation of an iterator or a pooled state machine, which serves many calls.</summary>
    public static bool ResumesOneCall(Action continuation) =>
        Resolve(continuation) is Task method && Read(method, "StateMachine") is not IAsyncDisposable;

    /// <summary>Returns whether the waiter is a <c>Task.WhenAll</c> or a <c>Task.WaitAll</c>.</summary>
    public static bool IsFork(object? waiter) =>
        NameOf(waiter) is "WhenAllPromise" or "WhenAllPromise`1" or TaskWaitAll;

    /// <summary>Returns whether the waiter is a <c>WaitAsync</c> or a <c>Task.WhenAny</c>.</summary>
    public static bool CanEndEarly(object? waiter) =>
        NameOf(waiter) is "CancellationPromise`1" or "TwoTaskWhenAnyPromise`1" or "CompleteOnInvokePromise`1";

    /// <summary>Returns whether the waiter is a blocked thread. The runtime does not record which one.</summary>
    public static bool WakesThread(object? waiter) => NameOf(waiter) switch
    {
        // Wait, WaitAll and ToBlockingEnumerable
        "SetOnInvokeMres" or TaskWaitAll or "ManualResetEventWithAwaiterSupport" => true,
        // AsyncContext.Run of Nito.AsyncEx, with which ABP calls async code from synchronous code.
        "ContinueWithTaskContinuation" => Read(waiter, "m_taskScheduler")?.GetType().Name == "AsyncContextTaskScheduler",
        _ => false,
    };

    /// <summary>Returns how many tasks of a <c>Task.WhenAll</c> have not ended, or null if that is unknown.</summary>
    public static int? CountUnfinished(object whenAll) =>
        (Read(whenAll, "_remainingToComplete") ?? Read(whenAll, "m_count") ?? Read(whenAll, "_count")) as int?;

    // ---- From an async method to what it awaits ----

    /// <summary>Returns what an async method or a task is doing now.</summary>
    public static TaskState StateOf(object node) => node switch
    {
        Task { IsCompleted: true } => TaskState.Idle,
        Task task when NameOf(node) == "RuntimeAsyncTask`1" => StateOfRuntimeAsync(task),
        _ when (node as IAsyncStateMachine ?? Read(node, "StateMachine")) is { } machine => StateOfMachine(machine),
        Task { Status: TaskStatus.Running or TaskStatus.WaitingForChildrenToComplete } => new(Running: node),
        _ when NameOf(node) == "ValueTaskSourceAsTask"
            => Read(node, "_source") is { } source ? new(Awaited: source) : TaskState.Idle,
        // A Task.WhenAll and a Task.Run of an async method do not refer to the tasks that they wait for.
        _ => Resolve(node) is null || CanEndEarly(node) ? TaskState.Idle : new(IsFork: IsFork(node)),
    };

    /// <summary>Returns whether the task is that of an async iterator that is suspended at a <c>yield return</c>.</summary>
    public static bool HasYielded(Task task) =>
        Read(task, "StateMachine") is IAsyncDisposable iterator && Read(iterator, "<>1__state") is < -3; // the compiler's numbering

    /// <summary>Returns the contexts in which the async methods of a task resume, except for the default one.</summary>
    /// <remarks>With runtime async, the result is empty while the task is running.</remarks>
    public static IEnumerable<ExecutionContext> ContextsOf(Task method)
    {
        // With runtime async, one task has a continuation for each of the methods that await each other.
        for (var pending = new Stack<object?>([Read(method, "m_stateObject")]); pending.TryPop(out var value);)
        {
            if (Continuation?.IsInstanceOfType(value) != true)
            {
                if (value is ExecutionContext context)
                    yield return context;
            }
            else if (RuntimeFeature.IsDynamicCodeCompiled)
            {
                ReferencesOf(value!).ForEach(pending.Push);
            }
        }
    }

    private static TaskState StateOfMachine(object machine)
    {
        if (Read(machine, "<>1__state") is not int state)
            return TaskState.Unknown; // Native AOT has no metadata for the application's fields
        if (state == -1)
            return new(Running: machine.GetType());
        // The compiler keeps an awaiter in a field only while the method is suspended on it.
        var hasForeignAwaiter = false;
        for (var i = 1; FindField(machine.GetType(), $"<>u__{i}") is { } field; i++)
        {
            var awaiter = field.GetValue(machine);
            if (AwaitedThrough(awaiter) is { } awaited)
                return new(Awaited: awaited);
            hasForeignAwaiter |= awaiter?.GetType().Assembly is { } assembly
                && assembly != typeof(Task).Assembly && assembly != typeof(RuntimeInternals).Assembly;
        }
        return hasForeignAwaiter ? TaskState.Unknown : TaskState.Idle;
    }

    private static TaskState StateOfRuntimeAsync(Task task)
    {
        // Do not call GetType on the continuation: that throws for the types that the JIT creates.
        if (Read(task, "m_stateObject") is not { } continuation)
            return new(Running: task);
        if (TaskContinuation?.IsInstanceOfType(continuation) == true)
            return Read(continuation, "Task") is { } awaited ? new(Awaited: awaited) : new(Running: task);
        if (SourceContinuation?.IsInstanceOfType(continuation) == true)
            return Read(continuation, "Source") is { } source ? new(Awaited: source) : new(Running: task);
        // Any other awaiter is among the method's saved variables. MVC awaits an action that returns Task<T> that way.
        // MVC does not run under Native AOT, where a test for an interface is not safe on a continuation.
        if (!RuntimeFeature.IsDynamicCodeCompiled)
            return TaskState.Unknown;
        var variables = ReferencesOf(continuation)
            .Select(each => each is INotifyCompletion ? AwaitedThrough(each) : each as Task);
        return variables.FirstOrDefault(each => each is not null && WaitersOf(each).Contains(task)) is { } inner
            ? new(Awaited: inner) : TaskState.Unknown;
    }

    private static object? AwaitedThrough(object? awaiter) =>
        Read(awaiter, "m_task") ?? Read(Read(awaiter, "_value"), "_obj");

    /// <summary>Returns the objects that the fields of a continuation refer to.</summary>
    /// <remarks>
    /// The JIT creates the continuation's type without metadata, so this reads the garbage collector's map of the type.
    /// That map precedes the method table: the number of runs of references, and before it each run's offset and its
    /// length less the size of the object.
    /// </remarks>
    private static unsafe List<object?> ReferencesOf(object continuation)
    {
        if (!IsLayoutTested)
            return [];
        ref var start = ref Unsafe.Subtract(ref Unsafe.As<StrongBox<byte>>(continuation).Value, sizeof(nint));
        var table = (nint*)Unsafe.As<byte, nint>(ref start);
        var (size, references) = (((int*)table)[1], new List<object?>());
        for (var run = 1; run <= table[-1]; run++)
        {
            var (offset, length) = (table[-2 * run], table[(-2 * run) - 1] + size);
            for (var end = offset + length; offset < end; offset += sizeof(nint))
                references.Add(Unsafe.As<byte, object?>(ref Unsafe.Add(ref start, offset)));
        }
        return references;
    }

    // ---- Stack frames. Native AOT knows only the names of their methods. ----

    /// <summary>Returns whether the frame is one in which <c>Task.Wait</c> runs a task on the waiting thread.</summary>
    public static bool InlinesTask(StackFrame frame) =>
        DiagnosticMethodInfo.Create(frame)?.Name == "TryExecuteTaskInline";

    /// <summary>Returns whether the frame runs an async method for the first time, as opposed to resuming it.</summary>
    public static bool StartsAsyncMethod(StackFrame frame) =>
        DiagnosticMethodInfo.Create(frame) is { Name: "Start", DeclaringTypeName: Compiler + "AsyncMethodBuilderCore" };

    /// <summary>Returns whether the frame is known to belong to the application or to a library.</summary>
    public static bool IsOutsideRuntime(StackFrame frame) =>
        DiagnosticMethodInfo.Create(frame)?.DeclaringAssemblyName?.StartsWith(CoreLib, StringComparison.Ordinal) == false;

    // ---- Reflection ----

    private static IEnumerable<string> FindMissing()
    {
        (string Type, string[] Fields)[] needed =
        [
            (Tasks + "Task", ["m_continuationObject", "m_stateObject", "t_currentTask"]),
            (Tasks + "Task+WhenAllPromise", ["_remainingToComplete"]),
            (Tasks + "Task+WhenAllPromise`1", ["m_count"]),
            (Tasks + "Task+" + TaskWaitAll, ["_count"]),
            (Tasks + "Task+SetOnInvokeMres", []),
            (Tasks + "UnwrapPromise`1", []),
            (Tasks + "AwaitTaskContinuation", ["m_action"]),
            (Tasks + "ContinueWithTaskContinuation", ["m_taskScheduler"]),
            (Tasks + "ValueTask", ["_obj"]),
            (Tasks + "ValueTask+ValueTaskSourceAsTask", ["_source"]),
            (Tasks + "Sources.ManualResetValueTaskSourceCore`1", ["_continuationState"]),
            (Compiler + "TaskAwaiter", ["m_task"]),
            (Compiler + "ValueTaskAwaiter", ["_value"]),
            (Compiler + "AsyncMethodBuilderCore+ContinuationWrapper", ["_continuation"]),
            (Compiler + "AsyncStateMachineDispatcher", ["_inner"]),
            (Compiler + "AsyncTaskMethodBuilder`1+AsyncStateMachineBox`1", ["StateMachine"]),
            (Compiler + "PoolingAsyncValueTaskMethodBuilder`1+StateMachineBox", ["_valueTaskSource"]),
            (Compiler + "AsyncDispatcherInfo", ["t_current"]),
            (Compiler + "AsyncHelpers+RuntimeAsyncTask`1", []),
            (Compiler + "AsyncHelpers+ValueTaskSourceContinuation", ["Source"]),
            (Compiler + "Continuation", []),
            (Compiler + "RuntimeAsyncTaskContinuation", ["Task", "RuntimeAsyncTask"]),
        ];
        foreach (var (name, fields) in needed)
        {
            var type = FindType(name);
            if (type is null)
                yield return name;
            foreach (var missing in fields.Where(each => type is not null && FindField(type, each) is null))
                yield return $"{name}.{missing}";
        }
        if (!IsLayoutTested)
            yield return "a memory layout that pawl was tested with";
        if (NextOffset is null || CurrentTaskOffset is null)
            yield return $"the layout of {Compiler}AsyncDispatcherInfo";
        if (TransactionLookup?.GetParameters().Length != 4)
            yield return "System.Transactions.Transaction.GetCurrentTransactionAndScope";
    }

    private static Type? FindType(string name) => Type.GetType($"{name}, {CoreLib}");

    private static int? OffsetOf(string name) =>
        DispatcherInfo is null ? null : FindField(DispatcherInfo, name)?.GetCustomAttribute<FieldOffsetAttribute>()?.Value;

    private static string? NameOf(object? value) =>
        value?.GetType() is { } type && type.Assembly == typeof(Task).Assembly ? type.Name : null;

    private static object? Read(object? value, string name) =>
        value is null ? null : FindField(value.GetType(), name)?.GetValue(value);

    [DynamicDependency("m_continuationObject", typeof(Task))]
    [DynamicDependency("m_stateObject", typeof(Task))]
    [DynamicDependency("t_currentTask", typeof(Task))]
    [DynamicDependency(Fields, Tasks + "Task.WhenAllPromise", CoreLib)]
    [DynamicDependency(Fields, Tasks + "Task.WhenAllPromise`1", CoreLib)]
    [DynamicDependency(Fields, Tasks + "Task." + TaskWaitAll, CoreLib)]
    [DynamicDependency("#ctor", Tasks + "Task.SetOnInvokeMres", CoreLib)]
    [DynamicDependency(Fields, Tasks + "UnwrapPromise`1", CoreLib)]
    [DynamicDependency(Fields, Tasks + "AwaitTaskContinuation", CoreLib)]
    [DynamicDependency(Fields, Tasks + "ContinueWithTaskContinuation", CoreLib)]
    [DynamicDependency(Fields, Tasks + "ValueTask", CoreLib)]
    [DynamicDependency(Fields, Tasks + "ValueTask.ValueTaskSourceAsTask", CoreLib)]
    [DynamicDependency(Fields, Tasks + "Sources.ManualResetValueTaskSourceCore`1", CoreLib)]
    [DynamicDependency(Fields, Compiler + "TaskAwaiter", CoreLib)]
    [DynamicDependency(Fields, Compiler + "ValueTaskAwaiter", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncMethodBuilderCore.ContinuationWrapper", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncStateMachineDispatcher", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncTaskMethodBuilder`1.AsyncStateMachineBox`1", CoreLib)]
    [DynamicDependency(Fields, Compiler + "PoolingAsyncValueTaskMethodBuilder`1.StateMachineBox", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncDispatcherInfo", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncHelpers.RuntimeAsyncTask`1", CoreLib)]
    [DynamicDependency(Fields, Compiler + "AsyncHelpers.ValueTaskSourceContinuation", CoreLib)]
    [DynamicDependency(Fields, Compiler + "RuntimeAsyncTaskContinuation", CoreLib)]
    private static FieldInfo? FindField(Type type, string name) =>
        KnownFields.GetOrAdd(type, static _ => []).GetOrAdd(name, static (name, type) =>
        {
            for (var declaring = type; declaring is not null; declaring = declaring.BaseType)
            {
                if (declaring.GetField(name, Declared) is { } field)
                    return field;
            }
            return null;
        }, type);
}
