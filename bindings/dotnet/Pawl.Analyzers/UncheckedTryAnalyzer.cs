namespace Pawl.Analyzers;

/// <summary>
/// Reports a try-acquire whose handle is only disposed, although work follows. The handle is null when the lock is
/// busy, and <c>using</c> accepts null, so that work would run without the lock.
/// </summary>
/// <remarks>Any other use of the handle may be a check, and silences the error.</remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class UncheckedTryAnalyzer() : PawlAnalyzer(checksGeneratedCode: false, Rule)
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL006", "The result of a try-acquire is not checked",
        "This call returns null when the lock is busy, and the code after it then runs without the lock. Check the handle "
        + "for null, or call an acquire method that throws.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        var tests = new TestCode(start.Compilation);
        start.RegisterOperationAction(call => Analyze(call, tests), OperationKind.Invocation);
    }

    private static void Analyze(OperationAnalysisContext context, TestCode tests)
    {
        var call = (IInvocationOperation)context.Operation;
        // A test often holds a lock to make it busy, and its assertions then fail without the lock.
        if (!call.IsTry() || tests.Contains(context.ContainingSymbol) || IsHealthCheck(call.EnclosingMethod(context.ContainingSymbol)))
            return;
        var uses = Uses(call, []).ToList();
        if (!uses.Any(use => MayCheck(use, uses)) && IsFollowedByWork(call, uses))
            context.ReportDiagnostic(Diagnostic.Create(Rule, call.Syntax.GetLocation()));
    }

    /// <summary>A health check only tests that the store replies, so a busy lock is a success there.</summary>
    private static bool IsHealthCheck(IMethodSymbol? method) => method?.ReturnType.AwaitedType().Name == "HealthCheckResult";

    /// <summary>Follows a handle through local variables, and returns each expression in which it ends.</summary>
    private static IEnumerable<IOperation> Uses(IOperation value, List<ILocalSymbol> followed)
    {
        value = value.Outermost();
        return value.Parent switch
        {
            IVariableInitializerOperation { Parent: IVariableDeclaratorOperation declarator } => Follow(declarator.Symbol),
            IAssignmentOperation assignment when assignment.Target == value => [],
            IAssignmentOperation { Target: ILocalReferenceOperation target } assignment =>
                Uses(assignment, followed).Concat(Follow(target.Local)),
            _ => [value],
        };

        IEnumerable<IOperation> Follow(ILocalSymbol local)
        {
            if (followed.Any(local.Is))
                return [];
            followed.Add(local);
            return value.UsesOf(local).SelectMany(use => Uses(use, followed));
        }
    }

    private static bool MayCheck(IOperation use, List<IOperation> uses) => use.Parent switch
    {
        IUsingOperation or IExpressionStatementOperation or IAssignmentOperation { Target: IDiscardOperation } => false,
        IConditionalAccessOperation access when IgnoresNull(access) => false,
        IBinaryOperation or IIsPatternOperation => !OnlyGuardsDispose(use.Parent, uses),
        // Reading a property of a null handle throws.
        IPropertyReferenceOperation => true,
        _ => !use.IsDisposed() && !use.Ancestors().Any(IsLogging),
    };

    /// <summary>Returns whether the code after <c>handle?.Member</c> continues as it would with the lock.</summary>
    private static bool IgnoresNull(IConditionalAccessOperation access) => access.WhenNotNull switch
    {
        IPropertyReferenceOperation { Property.Name: "LostToken" or "HandleLostToken" } =>
            access.Parent is ICoalesceOperation fallback && !fallback.WhenNull.DescendantsAndSelf().OfType<IThrowOperation>().Any(),
        var member => member is IInvocationOperation { TargetMethod.Name: "ThrowIfLost" },
    };

    /// <summary>Returns whether the test is that of <c>if (handle != null) handle.Dispose();</c>.</summary>
    private static bool OnlyGuardsDispose(IOperation test, List<IOperation> uses) =>
        test.Parent is IConditionalOperation { WhenFalse: null, WhenTrue: var body }
        && (body is IBlockOperation { Operations.Length: 1 } block ? block.Operations[0] : body) is IExpressionStatementOperation statement
        && uses.Any(use => use.IsDisposed() && use.Parent!.Outermost().Parent == statement);

    /// <summary>
    /// Returns whether the function does anything before it disposes the handle. A try without work can be meant to
    /// wait until another holder has finished, or to test the store.
    /// </summary>
    private static bool IsFollowedByWork(IInvocationOperation call, List<IOperation> uses)
    {
        var scope = call.Ancestors().FirstOrDefault(step => step is IUsingOperation or IBlockOperation);
        // A variable that is declared further out keeps the handle beyond this block.
        if (call.Outermost().Parent is IAssignmentOperation { Target: ILocalReferenceOperation, Parent: not IUsingOperation })
            scope = call.EnclosingFunction() ?? call.Ancestors().Last();
        var start = call.Outermost().Syntax.Span.End;
        var disposals = uses.Where(Operations.IsDisposed).Select(use => use.Syntax.SpanStart).Where(position => position > start);
        var end = disposals.DefaultIfEmpty(int.MaxValue).Max();
        return scope.Descendants().Any(step => step.Syntax.SpanStart >= start && step.Syntax.SpanStart < end && IsWork(step)
            // A local function does its work where it is called, not where it is declared.
            && !step.Ancestors().Any(function => function is ILocalFunctionOperation && function.Syntax.SpanStart >= start));
    }

    private static bool IsWork(IOperation step) => step switch
    {
        IInvocationOperation call when call.IsDispose() || call.TargetMethod.Name is "ConfigureAwait" or "FromResult" => false,
        IInvocationOperation call => !OnlyReports(call) && (call.Parent is IAwaitOperation || !call.Ancestors().Any(IsLogging)),
        // A task that was started earlier, unless it is the acquire itself.
        IAwaitOperation { Operation: not IInvocationOperation } => step.Type?.IsDisposable() != true,
        IAssignmentOperation => step.Parent is not (IObjectOrCollectionInitializerOperation or IAnonymousObjectCreationOperation),
        _ => step is IIncrementOrDecrementOperation,
    };

    /// <summary>Returns whether the call logs, asserts, or creates an HTTP response such as <c>Ok()</c>.</summary>
    private static bool OnlyReports(IInvocationOperation call) =>
        IsLogging(call) || call.TargetMethod.ContainingType.Name is "Debug" or "Assert" or "ControllerBase" or "Results" or "TypedResults";

    private static bool IsLogging(IOperation step) =>
        step is IInvocationOperation { TargetMethod.ContainingType.Name: var type } && (type is "Log" or "ILog" || type.Contains("Logger"));
}
