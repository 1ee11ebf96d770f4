using System.Collections.Concurrent;
using System.Text.RegularExpressions;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a task that the work of RunAsync, TryRunAsync, RunAndHold or RunAndHoldAsync starts and does not await. pawl
/// releases the lock when the work returns, so the rest of that task would run without it.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class DroppedTaskAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule, AsyncVoidRule)
{
    private const string Id = "PAWL008";

    private static readonly DiagnosticDescriptor Rule = new(Id, "Work under a lock is not awaited",
        "This task is not awaited, so it can continue after the lock is released. Await it, or write '_ =' before it if it needs no lock.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true, customTags: WellKnownDiagnosticTags.CompilationEnd);

    private static readonly DiagnosticDescriptor AsyncVoidRule = new(Id, Rule.Title,
        "This function is async void, so it can continue after the lock is released. Return a Task and await it, as in a foreach "
        + "loop or Parallel.ForEachAsync. If it needs no lock, start it inside '_ = Task.Run(...)'.",
        Rule.Category, DiagnosticSeverity.Error, isEnabledByDefault: true, customTags: WellKnownDiagnosticTags.CompilationEnd);

    // Such a method stores its delegate for later, so the delegate is not part of the work.
    private static readonly Regex StoresCallback =
        new("^(Unsafe|Try)?(Register|Subscribe|On|Add|Enqueue|Queue|Schedule|Post|Write)([A-Z]|$)");

    protected override void Register(CompilationStartAnalysisContext start)
    {
        var sources = new ValueSources(start, type => type?.TypeKind == TypeKind.Delegate);
        var works = new ConcurrentBag<IOperation>();
        start.RegisterOperationAction(step =>
        {
            if (step.Operation is IArgumentOperation { Parameter.Name: "work" } work && work.Parameter.ContainingType.IsIn("Pawl"))
                works.Add(work.Value);
        }, OperationKind.Argument);
        start.RegisterCompilationEndAction(end =>
        {
            var search = new Search(sources);
            foreach (var work in works)
                search.VisitDelegate(work, entered: null);
            foreach (var found in search.Found)
                end.ReportDiagnostic(Diagnostic.Create(found.Value, found.Key.GetLocation()));
        });
    }

    /// <summary>Returns whether the expression starts tasks that are lost unless its value is used.</summary>
    private static bool StartsTask(IOperation? value) => value switch
    {
        IConversionOperation conversion => StartsTask(conversion.Operand),
        IConditionalAccessOperation access => StartsTask(access.WhenNotNull),
        // StartNew with an async lambda gives a task of a task. The result of WhenAny is a task that has ended.
        IAwaitOperation wait => wait.Type.IsAwaitable() && wait.Descendants().OfType<IInvocationOperation>()
            .Any(call => call.TargetMethod.Name is "StartNew" or "ContinueWith" && call.Outermost() == wait.Outermost()),
        IInvocationOperation { TargetMethod.Name: "ConfigureAwait" or "AsTask" or "GetAwaiter", Instance: { } task } => StartsTask(task),
        IInvocationOperation { TargetMethod: { ContainingType.Name: "Enumerable", Name: "Select" or "ToList" or "ToArray" } } query =>
            query.Type.ElementType().IsAwaitable()
            && (query.TargetMethod.Name == "Select" || StartsTask(query.Arguments[0].Value)),
        // A generic method such as Dequeue or Exchange only returns a task that already exists, unless it runs a delegate.
        IInvocationOperation call => call.Type.IsAwaitable()
            && (call.TargetMethod.OriginalDefinition.ReturnType is not ITypeParameterSymbol
                || call.TargetMethod.MethodKind == MethodKind.DelegateInvoke
                || (call.TargetMethod.IsGenericMethod && call.Arguments.Any(argument => IsDelegate(argument.Value)))),
        _ => false,
    };

    /// <summary>
    /// Returns whether the call is <c>task.ContinueWith(log, OnlyOnFaulted)</c> on a task that the code uses elsewhere.
    /// Such a continuation is no part of successful work, and awaiting it would throw whenever the task succeeds.
    /// </summary>
    private static bool OnlyObservesFailure(IOperation value) =>
        value is IInvocationOperation { TargetMethod.Name: "ContinueWith", Instance: { } task } call
        && task.Variable() is { } variable
        && (variable is not ILocalSymbol local || task.UsesOf(local).Any(use => use != task))
        && call.Arguments.Any(argument => argument.Value.ConstantValue.Value is int options
            && ((TaskContinuationOptions)options).HasFlag(TaskContinuationOptions.NotOnRanToCompletion));

    private static bool IsDelegate(IOperation value) => (value.Type.ElementType() ?? value.Type)?.TypeKind == TypeKind.Delegate;

    private static bool IsAsyncVoid(IMethodSymbol method) => method is { IsAsync: true, ReturnsVoid: true };

    /// <summary>Returns whether a lambda consists of this call, as <c>ct => SubmitAsync(id, ct)</c> does.</summary>
    private static bool IsWholeLambda(IInvocationOperation call) =>
        call.Outermost().Parent is (IReturnOperation or IExpressionStatementOperation) and { Parent: IBlockOperation body } statement
        && body.Parent is IAnonymousFunctionOperation && body.Operations.All(each => each == statement || each.IsImplicit);

    /// <summary>Walks the code that is part of the work.</summary>
    /// <remarks>
    /// The parameter <c>entered</c> is the called method whose code is being walked. The search has seen its delegate
    /// arguments at that call. The arguments of its other callers are not part of the work.
    /// </remarks>
    private sealed class Search(ValueSources sources)
    {
        private readonly HashSet<(IOperation, IMethodSymbol?)> visited = [];

        public Dictionary<SyntaxNode, DiagnosticDescriptor> Found { get; } = [];

        public void VisitDelegate(IOperation? value, IMethodSymbol? entered)
        {
            if (value is null || !visited.Add((value, entered)))
                return;
            switch (value)
            {
                case IAnonymousFunctionOperation lambda when IsAsyncVoid(lambda.Symbol):
                case IMethodReferenceOperation group when IsAsyncVoid(group.Method):
                    Found[value.Syntax] = AsyncVoidRule;
                    break;
                case IAnonymousFunctionOperation lambda:
                    VisitCode(lambda.Body, entered);
                    break;
                case IMethodReferenceOperation group:
                    VisitMethod(group.Method, group, entered);
                    break;
                case IParameterReferenceOperation reference when reference.Parameter.BelongsTo(entered):
                    break;
                case ILocalReferenceOperation or IParameterReferenceOperation or IMemberReferenceOperation:
                    foreach (var source in sources.ValuesOf(value))
                        VisitDelegate(source, entered);
                    break;
                case IInvocationOperation factory:
                    foreach (var result in sources.BodyOf(factory.TargetMethod, factory).Results())
                        VisitDelegate(result, factory.TargetMethod.OriginalDefinition);
                    break;
                default:
                    foreach (var child in value.ChildOperations.Where(child => child.Type is null || IsDelegate(child)))
                        VisitDelegate(child, entered);
                    break;
            }
        }

        private void VisitMethod(IMethodSymbol method, IOperation reference, IMethodSymbol? entered)
        {
            if (sources.BodyOf(method, reference) is not { } body)
                return;
            entered = body is ILocalFunctionOperation ? entered : method.OriginalDefinition;
            if (visited.Add((body, entered)))
            {
                foreach (var step in body.ChildOperations)
                    VisitCode(step, entered);
            }
        }

        private void VisitCode(IOperation step, IMethodSymbol? entered)
        {
            switch (step)
            {
                // A nested function counts where it is called or passed on.
                case IAnonymousFunctionOperation or ILocalFunctionOperation:
                case ISimpleAssignmentOperation { Target: IDiscardOperation } discard
                    when discard.Type.IsAwaitable() || StartsTask(discard.Value):
                    return;
                case IExpressionStatementOperation statement when StartsTask(statement.Operation)
                    && !OnlyObservesFailure(statement.Operation):
                    Found[statement.Operation.Syntax] = Rule;
                    return;
                case IVariableDeclaratorOperation { Initializer.Value: var value, Symbol: var local }
                    when StartsTask(value) && !step.UsesOf(local).Any():
                    // Where a parameter has the name _, code cannot discard, so accept a variable such as __ instead.
                    if (local.Name.Any(letter => letter != '_'))
                        Found[value.Syntax] = Rule;
                    return;
                case IInvocationOperation call:
                    VisitCall(call, entered);
                    break;
            }
            foreach (var child in step.ChildOperations)
                VisitCode(child, entered);
        }

        private void VisitCall(IInvocationOperation call, IMethodSymbol? entered)
        {
            var method = call.TargetMethod;
            if (IsAsyncVoid(method))
                Found[call.Syntax] = AsyncVoidRule;
            else if (method.MethodKind == MethodKind.DelegateInvoke)
                VisitDelegate(call.Instance, entered);
            else if (method.MethodKind == MethodKind.LocalFunction || IsWholeLambda(call))
                VisitMethod(method, call, entered);
            foreach (var argument in call.Arguments.Where(argument => IsDelegate(argument.Value) && !StoresCallback.IsMatch(method.Name)))
                VisitDelegate(argument.Value, entered);
        }
    }
}
