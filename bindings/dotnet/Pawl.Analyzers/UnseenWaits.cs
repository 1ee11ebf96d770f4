using System.Text.RegularExpressions;

namespace Pawl.Analyzers;

/// <summary>The ways in which a call can hide from pawl that its caller waits for other code.</summary>
internal enum UnseenWait
{
    None,

    /// <summary>It waits for the tasks that it receives, and can return before they have ended.</summary>
    ForTasks,

    /// <summary>It runs synchronous delegates on other threads.</summary>
    ForThreads,

    /// <summary>It runs asynchronous delegates, and waits for them through a task of its own.</summary>
    ForDelegates,

    /// <summary>It runs delegates without the caller's execution context, so no loan reaches them.</summary>
    ForDetachedDelegates,
}

/// <summary>Knows the methods of .NET and of common libraries whose wait pawl cannot see at run time.</summary>
internal static class UnseenWaits
{
    private static readonly Regex InfiniteDelay = new(@"\bDelay\s*=[^,}]*(Infinite|\(-)");
    private static readonly Regex NeverEnds =
        new(@"^(default(\(\w+\))?|CancellationToken\.None|Timeout\.InfiniteTimeSpan)$");
    private static readonly Regex OneThread = new(@"(MaxDegreeOfParallelism\s*=\s*|WithDegreeOfParallelism\()1\b");

    public static UnseenWait Of(IInvocationOperation call, Func<IOperation, IOperation> resolve)
    {
        var (method, type) = (call.TargetMethod, call.TargetMethod.ContainingType);
        return (type.ContainingNamespace.ToDisplayString(), type.Name, method.Name) switch
        {
            ("System.Threading.Tasks", "Task", "WhenAny" or "WhenEach") => UnseenWait.ForTasks,
            ("System.Threading.Tasks", "Task", "WaitAsync") when CanEndEarly() => UnseenWait.ForTasks,
            ("System.Threading.Tasks", "Parallel", "ForAsync" or "ForEachAsync") => UnseenWait.ForDelegates,
            ("System.Threading.Tasks", "Parallel", "Invoke") when call.Arguments.Last().Value.Elements().Count() < 2 =>
                UnseenWait.None,
            ("System.Threading.Tasks", "Parallel", _) when UsesThreads() => UnseenWait.ForThreads,
            ("System.Linq", "ParallelEnumerable", _) when UsesThreads() => UnseenWait.ForThreads,
            ("Microsoft.Extensions.Caching.Hybrid", _, "GetOrCreateAsync") =>
                CanEndEarly() ? UnseenWait.ForDetachedDelegates : UnseenWait.ForDelegates,
            ("ZiggyCreatures.Caching.Fusion", _, "GetOrSetAsync") when CanEndEarly() => UnseenWait.ForDelegates,
            ("ZiggyCreatures.Caching.Fusion", _, "GetOrSet") when CanEndEarly() => UnseenWait.ForThreads,
            ("Polly", "ResiliencePipeline", "ExecuteAsync" or "ExecuteOutcomeAsync")
                when resolve(call.Instance!).DescendantsAndSelf().Any(IsHedging) => UnseenWait.ForDelegates,
            _ => UnseenWait.None,
        };

        // Without a token or a timeout, these methods await the caller's code directly, or at least in its context.
        bool CanEndEarly() => call.Arguments.Any(argument =>
            argument is { ArgumentKind: ArgumentKind.Explicit, Parameter.Type.Name: "CancellationToken" or "TimeSpan" }
            && argument.Parameter.Name != "duration"
            && resolve(argument.Value) is not IDefaultValueOperation and var limit
            && !NeverEnds.IsMatch($"{limit.Syntax}"));

        bool UsesThreads() => !call.Arguments.Any(argument => argument.Value.Type?.TypeKind != TypeKind.Delegate
            && OneThread.IsMatch($"{resolve(argument.Value).Syntax}"));
    }

    // With an infinite delay, Polly awaits one attempt after another directly.
    private static bool IsHedging(IOperation step) =>
        step is IInvocationOperation { TargetMethod.Name: "AddHedging" } && !InfiniteDelay.IsMatch($"{step.Syntax}");
}
