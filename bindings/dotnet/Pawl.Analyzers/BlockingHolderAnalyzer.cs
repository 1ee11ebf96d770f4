namespace Pawl.Analyzers;

/// <summary>Reports a reentrant lock that is acquired with a blocking call, and then held across an await.</summary>
/// <remarks>
/// pawl knows the holder of a blocking acquire only by its thread, which the method leaves at an await. From then on,
/// pawl cannot tell the method's nested calls from the tasks that it has only started, and lets neither re-enter.
/// </remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class BlockingHolderAnalyzer() : PawlAnalyzer(checksGeneratedCode: false, Rule)
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL007", "A blocking acquire is held across an await",
        "This lock is held across an await, after which pawl cannot recognize its holder, so a nested acquire "
        + "times out. Await {0}Async instead.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        var tests = new TestCode(start.Compilation);
        start.RegisterOperationAction(operation => Analyze(operation, tests), OperationKind.Invocation);
    }

    private static void Analyze(OperationAnalysisContext context, TestCode tests)
    {
        var call = (IInvocationOperation)context.Operation;
        if (call.TargetMethod.Name is "Acquire" or "TryAcquire" && call.LockRequest() is { } request
            && NeedsKnownHolder(request)
            && new HeldCode(call).Steps.Where(IsAwait).Any(step => !HeldCode.FindLoans(call)(step))
            && !tests.Contains(context.ContainingSymbol))
        {
            context.ReportDiagnostic(Diagnostic.Create(Rule, call.Syntax.GetLocation(), call.TargetMethod.Name));
        }
    }

    // A read lock admits all tasks of its holder, and an explicit owner re-enters from anywhere.
    private static bool NeedsKnownHolder(IOperation request) =>
        EscapingHandleAnalyzer.IsReentrant(request, "Shared", "Owner") && !request.IsReassigned();

    // An await of a task that has ended does not leave the thread.
    private static bool IsAwait(IOperation step) =>
        step is IAwaitOperation or IForEachLoopOperation { IsAsynchronous: true }
        && (step as IAwaitOperation)?.Operation
            is not (IPropertyReferenceOperation { Property.Name: "CompletedTask" }
                or IInvocationOperation { TargetMethod.Name: "FromResult" });
}
