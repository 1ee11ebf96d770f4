namespace Pawl.Analyzers;

/// <summary>Helpers that walk Roslyn's tree of operations.</summary>
internal static class Operations
{
    public static IEnumerable<IOperation> Ancestors(this IOperation operation)
    {
        for (var ancestor = operation.Parent; ancestor is not null; ancestor = ancestor.Parent)
            yield return ancestor;
    }

    public static ISymbol? Member(this IOperation operation) =>
        operation.SemanticModel?.GetEnclosingSymbol((operation.Ancestors().LastOrDefault(each => each is IBlockOperation) ?? operation).Syntax.SpanStart);

    /// <summary>Returns all operations of the member that contains this one, including those in its lambdas.</summary>
    public static IEnumerable<IOperation> WholeMember(this IOperation operation) => operation.Ancestors().Last().Descendants();

    /// <summary>Returns the innermost lambda or local function around the operation, or null if there is none.</summary>
    public static IOperation? EnclosingFunction(this IOperation operation) =>
        operation.Ancestors().FirstOrDefault(ancestor => ancestor is IAnonymousFunctionOperation or ILocalFunctionOperation);

    /// <summary>Returns the method, local function or lambda that contains the operation. Null in an initializer.</summary>
    public static IMethodSymbol? EnclosingMethod(this IOperation operation, ISymbol member) => operation.EnclosingFunction() switch
    {
        ILocalFunctionOperation local => local.Symbol,
        IAnonymousFunctionOperation lambda => lambda.Symbol,
        _ => member as IMethodSymbol,
    };

    /// <summary>Returns the values that a lambda, a local function or the body of a member returns.</summary>
    public static IEnumerable<IOperation> Results(this IOperation? function) => function.Descendants().OfType<IReturnOperation>()
        .Where(result => (result.EnclosingFunction() ?? function) == function).Select(result => result.ReturnedValue).OfType<IOperation>();

    public static IOperation WithoutConversions(this IOperation value) =>
        value is IConversionOperation conversion ? conversion.Operand.WithoutConversions() : value;

    public static IEnumerable<IOperation> UsesOf(this IOperation origin, ILocalSymbol local) =>
        origin.WholeMember().OfType<ILocalReferenceOperation>().Where(use => use.Local.Is(local));

    /// <summary>Returns whether the operation ends before another one of the same member begins.</summary>
    public static bool IsBefore(this IOperation first, IOperation second) =>
        first.Syntax.Span.End <= second.Syntax.SpanStart;

    public static bool Encloses(this IOperation outer, IOperation inner) => outer.Syntax.Contains(inner.Syntax);

    /// <summary>Returns whether the operation is one alternative of an if, a switch or a conditional expression.</summary>
    public static bool IsBranch(this IOperation operation) => operation is ISwitchCaseOperation or ISwitchExpressionArmOperation
        || (operation.Parent is IConditionalOperation choice && choice.Condition != operation);

    /// <summary>Returns the variable that a pattern such as <c>not { } handle</c> declares.</summary>
    public static ILocalSymbol? DeclaredVariable(this IPatternOperation pattern) => pattern switch
    {
        INegatedPatternOperation negated => negated.Pattern.DeclaredVariable(),
        IRecursivePatternOperation recursive => recursive.DeclaredSymbol as ILocalSymbol,
        IDeclarationPatternOperation declaration => declaration.DeclaredSymbol as ILocalSymbol,
        _ => null,
    };

    /// <summary>Returns the variable, parameter or member that the operation refers to.</summary>
    public static ISymbol? Variable(this IOperation value) => value switch
    {
        ILocalReferenceOperation reference => reference.Local,
        IParameterReferenceOperation reference => reference.Parameter,
        IMemberReferenceOperation reference => reference.Member,
        _ => null,
    };

    /// <summary>Returns whether the member around a reference to a variable also changes that variable.</summary>
    public static bool IsReassigned(this IOperation value) => value.Variable() is { } variable
        && value.WholeMember().Any(use => variable.Is(use.Variable()) && IsWritten(use));

    public static bool IsWritten(this IOperation use) => use.Parent switch
    {
        IAssignmentOperation { Parent: not IObjectOrCollectionInitializerOperation } write => write.Target == use,
        ITupleOperation tuple => IsWritten(tuple),
        IArgumentOperation { Parameter.RefKind: RefKind.Ref or RefKind.Out } or IIncrementOrDecrementOperation => true,
        _ => false,
    };

    /// <summary>Returns the elements of a collection that is written out, and any other value as it is.</summary>
    public static IEnumerable<IOperation> Elements(this IOperation value) => value.WithoutConversions() switch
    {
        IArrayCreationOperation { Initializer: { } array } => array.ElementValues,
        ICollectionExpressionOperation collection => collection.Elements,
        _ => [value],
    };

    /// <summary>Returns the request of an acquire, RunAsync or TryRunAsync, and null for any other call.</summary>
    public static IOperation? LockRequest(this IInvocationOperation call) =>
        call.TargetMethod.Name is "Acquire" or "AcquireAsync" or "TryAcquire" or "TryAcquireAsync"
            or "RunAsync" or "TryRunAsync"
        && call.TargetMethod.ContainingType.AllInterfaces.Prepend(call.TargetMethod.ContainingType)
            .Any(each => each.Name is "ILockProvider" or "LockProviderExtensions" && each.IsIn("Pawl"))
            ? call.Arguments.FirstOrDefault(argument => argument.Parameter?.Type.Name == "LockRequest")?.Value
            : null;

    /// <summary>Returns the delegate that a call such as RunAsync runs under its lock, and null for an acquire.</summary>
    public static IOperation? LockedWork(this IInvocationOperation call) => call.Argument("work");

    public static IOperation? Argument(this IInvocationOperation call, string parameter) =>
        call.Arguments.FirstOrDefault(argument => argument.Parameter?.Name == parameter)?.Value;

    /// <summary>Returns the provider of a call that has a <see cref="LockRequest"/>.</summary>
    public static IOperation LockProvider(this IInvocationOperation call) => call.Instance ?? call.Arguments[0].Value;

    public static bool IsInUsing(this IVariableDeclaratorOperation declarator) =>
        declarator.Parent?.Parent?.Parent is IUsingOperation or IUsingDeclarationOperation;

    public static bool IsDispose(this IOperation? operation) =>
        operation is IInvocationOperation { TargetMethod.Name: "Dispose" or "DisposeAsync" };

    /// <summary>Returns whether the expression around a value disposes it, as <c>value?.Dispose()</c> does.</summary>
    public static bool IsDisposed(this IOperation value) =>
        value.Parent is IConditionalAccessOperation access ? access.WhenNotNull.IsDispose() : value.Parent.IsDispose();

    /// <summary>Returns the largest expression around a value that evaluates to the same handle, or to its task.</summary>
    public static IOperation Outermost(this IOperation value) => value.Parent switch
    {
        ICoalesceOperation coalesce when coalesce.Value == value => value,
        IInvocationOperation { TargetMethod.Name: "AsTask" } or IPropertyReferenceOperation { Property.Name: "Result" } =>
            Outermost(value.Parent),
        IInvocationOperation { TargetMethod.Name: "WaitAsync" } wait when wait.TargetMethod.ContainingType.IsTask() => Outermost(wait),
        IArgumentOperation { Parent: IObjectCreationOperation { Type.Name: "ValueTask" } task } => Outermost(task),
        { } parent when parent.PassesOn(value) => Outermost(parent),
        _ => value,
    };

    /// <summary>
    /// Returns whether the parent operation, such as an await or a cast, still evaluates to the same handle or pending
    /// acquire.
    /// </summary>
    public static bool PassesOn(this IOperation parent, IOperation value) => parent switch
    {
        IAwaitOperation or IConversionOperation or ICoalesceOperation or IConditionalOperation or ISwitchExpressionArmOperation => true,
        ISwitchExpressionOperation => value is ISwitchExpressionArmOperation,
        IArgumentOperation { Parent: IInvocationOperation call } => call.TargetMethod.Name == "ConfigureAwait",
        // AsTask() is left out on purpose. Code that awaits that task cannot re-enter the lock, so its handle may
        // safely leave the method.
        IInvocationOperation call => call.TargetMethod.Name is "ConfigureAwait" or "GetAwaiter" or "GetResult"
            && (call.Instance == value || value is IArgumentOperation),
        _ => false,
    };
}
