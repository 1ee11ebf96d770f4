namespace Pawl.Analyzers;

/// <summary>
/// Walks the code that the holder of one lock calls or waits for, and finds the acquires of that lock behind an
/// <see cref="UnseenWait"/>. It skips a task that the holder only starts, which is meant to wait for the release.
/// </summary>
/// <param name="sources">The method bodies of the compilation.</param>
/// <param name="held">The formulas of the names that the holder has locked.</param>
/// <param name="acquire">The holder's own acquire. Null for an endpoint.</param>
internal sealed class NestedAcquireSearch(ValueSources sources, List<string> held, IInvocationOperation? acquire)
{
    private const int MaxCallDepth = 6, MaxNesting = 100;

    private readonly LockNames names = new(sources);

    // Bounds the build time in a large or recursive call graph.
    private int visitsLeft = 2000;

    public List<(IInvocationOperation Wait, UnseenWait Kind, IInvocationOperation Acquire)> Found { get; } = [];

    /// <summary>Searches the operations that follow the acquire in the holder's own function.</summary>
    public void VisitSteps(IEnumerable<IOperation> steps) =>
        VisitAll(steps.Select(AwaitedBy), new() { NotBefore = acquire });

    /// <summary>Searches an endpoint's handler.</summary>
    public void VisitFunction(IOperation? body) => VisitFunction(body, default);

    /// <summary>Searches the work of <c>RunAsync</c>.</summary>
    public void VisitDelegate(IOperation work) => VisitDelegate(work, new() { NotBefore = acquire?.LockRequest() });

    private void VisitFunction(IOperation? body, Place place)
    {
        var steps = body.Descendants().Where(step => (step.EnclosingFunction() ?? body) == body);
        var results = body.Results().Where(result => result.Type.IsAwaitable() && !place.DropsTask);
        VisitAll(steps.Select(AwaitedBy).Concat(results), place with { DropsTask = false });
    }

    private void VisitAll(IEnumerable<IOperation?> awaited, Place place)
    {
        Func<IOperation, bool>? isLent = null;
        foreach (var value in awaited.OfType<IOperation>())
        {
            isLent ??= HeldCode.FindLoans(value);
            Visit(value, place with { IsLent = place.IsLent || isLent(value) });
        }
    }

    /// <summary>Returns the task, the query or the synchronous call that an operation waits for, if any.</summary>
    private static IOperation? AwaitedBy(IOperation step) => step switch
    {
        IAwaitOperation wait => wait.Operation,
        IForEachLoopOperation loop when IsLazy(loop.Collection.WithoutConversions().Type) => loop.Collection,
        IPropertyReferenceOperation { Property.Name: "Result", Instance: { Type: { } type } task } when type.IsTask() =>
            task,
        IInvocationOperation { TargetMethod.Name: "Wait" or "GetResult", Arguments.IsEmpty: true } wait =>
            wait.Instance,
        IInvocationOperation { TargetMethod: { IsAsync: false, IsIterator: false } } call
            when !call.Type.IsAwaitable() && !IsLazy(call.Type) && !CollectsTasks(call) => call,
        _ => null,
    };

    /// <summary>Visits the code behind a value that is waited for.</summary>
    private void Visit(IOperation value, Place place)
    {
        if (visitsLeft-- <= 0 || ++place.Nesting > MaxNesting)
            return;
        value = value.WithoutConversions();
        if (value is IInvocationOperation call)
            VisitCall(call, place);
        IEnumerable<IOperation> parts = value switch
        {
            // A task that was started before the acquire does not know the holder, so a loan would not help it.
            ILocalReferenceOperation task when place.Kind != UnseenWait.ForTasks || !IsAlsoAwaitedPlainly(task) =>
                sources.ValuesOf(task).Where(source => !source.Encloses(task)
                    && (place.Path is not null || place.NotBefore?.IsBefore(source) != false)),
            IArrayCreationOperation { Initializer: not null } or ICollectionExpressionOperation => value.Elements(),
            ISpreadOperation spread => [spread.Operand],
            IObjectCreationOperation { Type.Name: "ValueTask" } task => task.Arguments.Select(each => each.Value),
            _ => [],
        };
        foreach (var part in parts)
            Visit(part, place);
    }

    private void VisitCall(IInvocationOperation call, Place place)
    {
        var method = call.TargetMethod;
        var kind = UnseenWaits.Of(call, value => names.Resolve(value, place.Path).Value);
        if (kind != UnseenWait.None && (place.Wait is null || kind == UnseenWait.ForDetachedDelegates))
            (place.Wait, place.Kind) = (call, kind);
        var isOfTask = method.ContainingType.IsTask() && method.Name != "ContinueWith";
        place.IsOnAnotherThread |= kind is UnseenWait.ForThreads or UnseenWait.ForDetachedDelegates
            || method is { ContainingType.Name: "Parallel", Name: "ForAsync" or "ForEachAsync" }
                or { ContainingType.Name: "Task", Name: "Run" };
        place.DropsTask = kind == UnseenWait.ForThreads;

        if (call.LockRequest() is { } request)
        {
            VisitAcquire(call, request, place);
        }
        else if (method.MethodKind == MethodKind.DelegateInvoke)
        {
            VisitDelegate(call.Instance!, place);
        }
        else if (kind != UnseenWait.None || isOfTask || CollectsTasks(call)
            || method.Name is "ConfigureAwait" or "GetAwaiter" or "AsTask" or "Unwrap")
        {
            var inputs = call.Arguments.SelectMany(argument => argument.Value.Elements()).Append(call.Instance);
            foreach (var input in inputs.OfType<IOperation>())
            {
                if (input.Type?.TypeKind == TypeKind.Delegate)
                    VisitDelegate(input, place);
                else if (input is ISpreadOperation || CanHoldWork(input.WithoutConversions().Type))
                    Visit(input, place);
            }
        }
        else if (!call.Arguments.Any(argument => ChoosesABranch(argument, call)))
        {
            VisitMethod(method, call, place);
        }
    }

    private void VisitDelegate(IOperation value, Place place)
    {
        (value, place.Path) = names.Resolve(value, place.Path);
        if (value is IAnonymousFunctionOperation { Symbol: var lambda } && !(lambda.IsAsync && place.DropsTask))
            VisitFunction(value, place);
        else if (value is IMethodReferenceOperation { Method: var method } && !(method.IsAsync && place.DropsTask))
            VisitMethod(method, value, place);
    }

    private void VisitMethod(IMethodSymbol method, IOperation call, Place place)
    {
        place.Path = new(call, place.Path);
        if (place.Path.Depth <= MaxCallDepth && sources.BodyOf(method, call) is { } body)
            VisitFunction(body, place);
    }

    private void VisitAcquire(IInvocationOperation call, IOperation request, Place place)
    {
        // A blocking acquire before the first await of a task is still a plain nested call on the holder's thread.
        if (place.Wait is not null && (call.Type.IsAwaitable() || place.IsOnAnotherThread)
            && (!place.IsLent || place.Kind == UnseenWait.ForDetachedDelegates)
            && !EscapingHandleAnalyzer.TriesOnce(call)
            && names.OfRequest(request, place.Path).Any(held.Contains) && !MayUseAnotherProvider(call, place))
        {
            Found.Add((place.Wait, place.Kind, call));
        }
    }

    /// <summary>Two providers of one class differ. A class that requests a keyed provider may be using it.</summary>
    private bool MayUseAnotherProvider(IInvocationOperation call, Place place)
    {
        var own = acquire is null ? null : names.Resolve(acquire.LockProvider(), null).Value;
        var nested = names.Resolve(call.LockProvider(), place.Path).Value;
        var (first, second) = (own?.Variable(), nested.Variable());
        return own?.Syntax != nested.Syntax && !first.Is(second)
            && (second is null || second.ContainingType.Is(first?.ContainingType) || HasKey(first) || HasKey(second));

        static bool HasKey(ISymbol? variable) => variable?.ContainingType is { } type
            && type.InstanceConstructors.SelectMany(each => each.Parameters).Append(variable as IParameterSymbol)
                .Any(each => each?.Type.Name == "ILockProvider"
                    && each.GetAttributes().Any(key => key.AttributeClass?.Name == "FromKeyedServicesAttribute"));
    }

    /// <summary>Returns whether the callee tests an argument such as <c>isLocked: true</c>, or a handle.</summary>
    private bool ChoosesABranch(IArgumentOperation argument, IInvocationOperation call) =>
        argument.Parameter is { Type: var type } parameter
        && (type.SpecialType == SpecialType.System_Boolean || type.TypeKind == TypeKind.Enum
            || type.Name is "ILockHandle" or "LockOwner")
        && sources.BodyOf(call.TargetMethod, call).Descendants().Any(test =>
            test is IConditionalOperation or ISwitchOperation or ISwitchExpressionOperation or ICoalesceOperation
            && test.ChildOperations.First().DescendantsAndSelf().Any(use => use.Variable()?.Name == parameter.Name));

    /// <summary>
    /// Returns whether the code awaits the task directly too, even if the unseen wait has ended early. The nested
    /// acquire then re-enters, as when that wait only serves to log a slow call.
    /// </summary>
    private static bool IsAlsoAwaitedPlainly(ILocalReferenceOperation task) => task.UsesOf(task.Local).Any(use =>
        use.Outermost() is var wait && wait.DescendantsAndSelf().Any(step => step is IAwaitOperation)
        && !wait.Descendants().Any(step => step is IInvocationOperation { TargetMethod.Name: "WaitAsync" })
        && (use.IsBefore(task) || use.Ancestors().Any(step => step is ICatchClauseOperation)
            || !task.WholeMember().Any(step => !step.IsBefore(task) && step switch
            {
                IThrowOperation or IReturnOperation or IBranchOperation or ILoopOperation => step.IsBefore(use),
                IConditionalOperation choice => choice.Encloses(use)
                    && (task.IsBefore(choice) || choice.Condition.Encloses(task)),
                _ => false,
            })));

    private static bool CanHoldWork(ITypeSymbol? type) =>
        IsLazy(type) || type.IsAwaitable() || type.ElementType().IsAwaitable();

    private static bool IsLazy(ITypeSymbol? type) =>
        type?.Name is "ParallelQuery" or "OrderedParallelQuery" or "IAsyncEnumerable";

    private static bool CollectsTasks(IInvocationOperation call) =>
        call.TargetMethod.ContainingType.Name is "Enumerable" or "List"
        && call.TargetMethod.Name is "Select" or "ToList" or "ToArray" or "Add" or "AddRange";

    /// <summary>How the holder reaches a piece of code.</summary>
    private struct Place
    {
        public CallPath? Path;
        public int Nesting;

        /// <summary>The operation of the holder's member after which the lock is held.</summary>
        public IOperation? NotBefore;

        /// <summary>The unseen wait between the holder and the code, if there is one.</summary>
        public IInvocationOperation? Wait;
        public UnseenWait Kind;
        public bool IsLent, IsOnAnotherThread;

        /// <summary>Whether the caller of a delegate ignores its task, as <c>Parallel.For</c> does.</summary>
        public bool DropsTask;
    }
}
