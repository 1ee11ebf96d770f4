using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.Diagnostics;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>Reports a reentrant lock that is acquired with a blocking call, and then held across an await.</summary>
/// <remarks>
/// pawl knows the holder of a blocking acquire only by its thread, which the method leaves at an await. From then on,
/// pawl cannot tell the method's nested calls from the tasks that it has only started, and lets both re-enter.
/// </remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class BlockingHolderAnalyzer : DiagnosticAnalyzer
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL007", "A blocking acquire is held across an await",
        "This lock is held across an await, so a task that is not awaited can re-enter it and run beside its holder. "
        + "Await {0}Async instead.",
        "Reliability", DiagnosticSeverity.Warning, isEnabledByDefault: true);

    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => [Rule];

    public override void Initialize(AnalysisContext context)
    {
        context.ConfigureGeneratedCodeAnalysis(GeneratedCodeAnalysisFlags.None);
        context.EnableConcurrentExecution();
        context.RegisterCompilationStartAction(start =>
        {
            if (start.Compilation.GetTypeByMetadataName("Pawl.ILockProvider") is { } provider)
                start.RegisterOperationAction(operation => Analyze(operation, provider), OperationKind.Invocation);
        });
    }

    private static void Analyze(OperationAnalysisContext context, INamedTypeSymbol provider)
    {
        var call = (IInvocationOperation)context.Operation;
        if (call.TargetMethod.Name is "Acquire" or "TryAcquire" && call.TargetMethod.ContainingType.IsOrInherits(provider)
            && call.Arguments.Any(argument => argument.Parameter?.Ordinal == 0 && EscapingHandleAnalyzer.IsReentrant(argument.Value))
            && WhileHeld(call).Any(step => IsAwait(step) && step.EnclosingFunction() == call.EnclosingFunction()))
        {
            context.ReportDiagnostic(Diagnostic.Create(Rule, call.Syntax.GetLocation(), call.TargetMethod.Name));
        }
    }

    /// <summary>Returns the operations between an acquire and the release of its handle, if the method shows both.</summary>
    private static IEnumerable<IOperation> WhileHeld(IInvocationOperation acquire)
    {
        var release = acquire.Outermost().Parent switch
        {
            IVariableInitializerOperation { Parent: IVariableDeclaratorOperation variable } => variable.Parent?.Parent?.Parent switch
            {
                IUsingOperation statement => statement,
                IUsingDeclarationOperation declaration => declaration.Parent,
                _ => FindRelease(acquire, variable.Symbol),
            },
            ISimpleAssignmentOperation { Target: ILocalReferenceOperation variable } => FindRelease(acquire, variable.Local),
            var other => other as IUsingOperation,
        };
        return acquire.WholeMember().Where(step =>
            step.Syntax.SpanStart > acquire.Syntax.SpanStart && step.Syntax.Span.End <= release?.Syntax.Span.End);
    }

    private static IOperation? FindRelease(IOperation acquire, ILocalSymbol handle) => acquire.UsesOf(handle)
        .Select(use => use.IsDisposed() ? use : use.Outermost().Parent as IUsingOperation)
        .LastOrDefault(release => release is not null);

    private static bool IsAwait(IOperation step) => step is IAwaitOperation or IForEachLoopOperation { IsAsynchronous: true };
}
