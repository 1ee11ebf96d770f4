using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp.Syntax;
using Microsoft.CodeAnalysis.Diagnostics;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a try-acquire whose handle is only disposed, although work follows. The handle is null when the lock is
/// busy, and <c>using</c> accepts null, so that work would run without the lock.
/// </summary>
/// <remarks>Any other use of the handle may be a check, and silences the warning.</remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class UncheckedTryAnalyzer : DiagnosticAnalyzer
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL006", "The result of a try-acquire is not checked",
        "This call returns null when the lock is busy, and the code after it then runs without the lock. Check the handle "
        + "for null, or call an acquire method that throws.",
        "Reliability", DiagnosticSeverity.Warning, isEnabledByDefault: true);

    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => ImmutableArray.Create(Rule);

    public override void Initialize(AnalysisContext context)
    {
        context.ConfigureGeneratedCodeAnalysis(GeneratedCodeAnalysisFlags.None);
        context.EnableConcurrentExecution();
        context.RegisterOperationAction(Analyze, OperationKind.Invocation);
    }

    private static void Analyze(OperationAnalysisContext context)
    {
        var call = (IInvocationOperation)context.Operation;
        if (!IsTry(call) || MayBeChecked(call, []) || !IsFollowedByWork(call))
            return;
        // A health check only tests that the store replies, so a busy lock is a success there.
        if (call.EnclosingMethod(context.ContainingSymbol)?.ReturnType.AwaitedType().Name != "HealthCheckResult")
            context.ReportDiagnostic(Diagnostic.Create(Rule, call.Syntax.GetLocation()));
    }

    /// <summary>Returns whether the call is known to return null when the lock is busy.</summary>
    private static bool IsTry(IInvocationOperation call)
    {
        var method = call.TargetMethod;
        if (!method.ReturnType.AwaitedType().IsDisposable() || method.ContainingType.IsPendingLock()
            || call.Arguments.Any(IsInfiniteTimeout))
        {
            return false;
        }
        // A generic method, such as that of a retry policy, returns what its lambda returns.
        if (method.OriginalDefinition.ReturnType.AwaitedType() is ITypeParameterSymbol { TypeParameterKind: TypeParameterKind.Method })
        {
            return call.Arguments.SelectMany(argument => argument.Descendants()).OfType<IInvocationOperation>()
                .Any(inner => inner.EnclosingFunction() != call.EnclosingFunction() && Outermost(inner).Parent is IReturnOperation && IsTry(inner));
        }
        return method.IsAbstract || method.DeclaringSyntaxReferences.IsEmpty ? IsDeclaredAsTry(method) : WrapsTry(method);
    }

    private static bool IsInfiniteTimeout(IArgumentOperation argument) =>
        argument.Value is IFieldReferenceOperation { Field.Name: "InfiniteTimeSpan" } && argument.Parameter?.Name == "timeout";

    /// <summary>Judges a method by its signature, because its body is not available.</summary>
    private static bool IsDeclaredAsTry(IMethodSymbol method)
    {
        var handle = method.ReturnType.AwaitedType();
        var isNullable = handle.NullableAnnotation == NullableAnnotation.Annotated;
        if (IsTryName(method.Name))
            return isNullable || (handle.NullableAnnotation == NullableAnnotation.None && IsHandle(handle));
        return isNullable && IsHandle(handle) && (method.Name.Contains("Acquire") || method.ReturnType.IsPendingLock());
    }

    /// <summary>Judges a method of the application by its source code.</summary>
    private static bool WrapsTry(IMethodSymbol method)
    {
        var tries = method.SourceNodes<InvocationExpressionSyntax>().Where(inner => IsTryName(inner.Expression.GetLastToken().Text)).ToList();
        if (tries.Any(inner => inner.ToString().Contains("InfiniteTimeSpan)")) || method.SourceNodes<ThrowExpressionSyntax>().Any())
            return false;
        if (method.ReturnType.AwaitedType().NullableAnnotation == NullableAnnotation.Annotated)
        {
            return tries.Count > 0 || method.ReturnType.IsPendingLock()
                || method.SourceNodes<CatchDeclarationSyntax>().Any(clause => clause.Type.GetLastToken().Text == "LockBusyException");
        }
        // Without nullable annotations, only a try that is returned as it is shows that the result can be null.
        return tries.Any(inner => (inner.Parent as AwaitExpressionSyntax ?? (SyntaxNode)inner).Parent is ReturnStatementSyntax
            or ArrowExpressionClauseSyntax);
    }

    private static bool IsTryName(string name) => name.StartsWith("TryAcquire", StringComparison.Ordinal);

    /// <summary>Returns whether the type is a handle of pawl or of DistributedLock, or a class that wraps one.</summary>
    private static bool IsHandle(ITypeSymbol type) =>
        type.GetMembers().OfType<IFieldSymbol>().Select(field => field.Type).Concat(type.AllInterfaces).Prepend(type)
            .Any(each => each.Name is "ILockHandle" or "IDistributedSynchronizationHandle");

    /// <summary>Returns the largest expression around a value that evaluates to the same handle, or to its task.</summary>
    private static IOperation Outermost(IOperation value) => value.Parent switch
    {
        ICoalesceOperation coalesce when coalesce.Value == value => value,
        IInvocationOperation { TargetMethod.Name: "AsTask" } or IPropertyReferenceOperation { Property.Name: "Result" } =>
            Outermost(value.Parent),
        { } parent when parent.PassesOn(value) => Outermost(parent),
        _ => value,
    };

    private static bool MayBeChecked(IOperation value, List<ILocalSymbol> followed)
    {
        value = Outermost(value);
        return value.Parent switch
        {
            IUsingOperation or IExpressionStatementOperation => false,
            IVariableInitializerOperation { Parent: IVariableDeclaratorOperation declarator } => AnyUseChecks(declarator.Symbol),
            IAssignmentOperation assignment when assignment.Target == value => false,
            IAssignmentOperation { Target: ILocalReferenceOperation target } assignment =>
                MayBeChecked(assignment, followed) || AnyUseChecks(target.Local),
            IAssignmentOperation { Target: IDiscardOperation } => false,
            // These do nothing if the handle is null.
            IConditionalAccessOperation access => !access.WhenNotNull.IsDispose() && access.WhenNotNull is not
                (IPropertyReferenceOperation { Property.Name: "LostToken" or "HandleLostToken" }
                or IInvocationOperation { TargetMethod.Name: "ThrowIfLost" }),
            var parent => !parent.IsDispose(),
        };

        bool AnyUseChecks(ILocalSymbol local)
        {
            if (followed.Any(local.Is))
                return false;
            followed.Add(local);
            return value.UsesOf(local).Any(use => MayBeChecked(use, followed));
        }
    }

    /// <summary>
    /// Returns whether the function does anything in the scope of the handle. A try without work can be meant to wait
    /// until another holder has finished, or to test the store.
    /// </summary>
    private static bool IsFollowedByWork(IInvocationOperation call)
    {
        var scope = call.Ancestors().FirstOrDefault(step => step is IUsingOperation or IBlockOperation);
        // A variable that is declared further out keeps the handle beyond this block.
        if (Outermost(call).Parent is IAssignmentOperation { Target: ILocalReferenceOperation, Parent: not IUsingOperation })
            scope = call.EnclosingFunction() ?? call.Ancestors().Last();
        return scope.Descendants().Any(step => step.Syntax.SpanStart >= call.Syntax.Span.End
            && step is IInvocationOperation or IAssignmentOperation or IIncrementOrDecrementOperation
            && !step.IsDispose());
    }
}
