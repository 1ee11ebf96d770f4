using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;
using Microsoft.CodeAnalysis.Diagnostics;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a reentrant lock handle that leaves the method which acquired it, for example into a field or a background
/// task.
/// </summary>
/// <remarks>
/// The acquiring method can re-enter the lock until the handle is disposed. Suppose that a loop acquires a lock, passes
/// the handle to a task, and acquires again. Each acquire then re-enters, and all of the tasks hold the lock at once.
/// </remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class EscapingHandleAnalyzer : DiagnosticAnalyzer
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL003", "A reentrant handle leaves its method",
        "This handle leaves the method, but the code that acquired it can still re-enter the lock and run beside its "
        + "holder. Set Reentrant = false in the LockRequest, or dispose the handle here.",
        "Reliability", DiagnosticSeverity.Warning, isEnabledByDefault: true);

    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => ImmutableArray.Create(Rule);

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
        if (call.TargetMethod.Name is "Acquire" or "AcquireAsync" or "TryAcquire" or "TryAcquireAsync"
            && call.TargetMethod.ContainingType.IsOrInherits(provider)
            && ArgumentAt(call, 0) is { } request && IsReentrant(request)
            && !TriesOnce(call)
            && new HandleFlow(call, context.ContainingSymbol).Escapes())
        {
            context.ReportDiagnostic(Diagnostic.Create(Rule, call.Syntax.GetLocation()));
        }
    }

    private static IOperation? ArgumentAt(IInvocationOperation call, int position) =>
        call.Arguments.FirstOrDefault(argument => argument.Parameter?.Ordinal == position)?.Value;

    /// <summary>
    /// Returns whether the acquire has a timeout of zero. Such an acquire never re-enters, so it is safe to pass its
    /// handle to a task, as in "start the job unless it is running".
    /// </summary>
    private static bool TriesOnce(IInvocationOperation call)
    {
        var timeout = ArgumentAt(call, 1);
        while (timeout is IConversionOperation conversion)
            timeout = conversion.Operand;
        return timeout is IFieldReferenceOperation { Field: { Name: "Zero", ContainingType.Name: "TimeSpan" } }
            || (timeout is IDefaultValueOperation && call.TargetMethod.Name.StartsWith("Try", StringComparison.Ordinal));
    }

    /// <summary>
    /// Returns whether the source code shows that the lock request is reentrant. If the request is built elsewhere,
    /// such as a <c>LockRequest</c> parameter, returns false, because the author of this call could not fix the
    /// warning.
    /// </summary>
    private static bool IsReentrant(IOperation request) => request switch
    {
        { Type.SpecialType: SpecialType.System_String } => true,
        IConversionOperation conversion => IsReentrant(conversion.Operand),
        ILocalReferenceOperation local => IsInitializedReentrant(local.Local),
        IMemberReferenceOperation member => IsInitializedReentrant(member.Member),
        _ => DescribesReentrant(request.Syntax),
    };

    private static bool IsInitializedReentrant(ISymbol variable) =>
        variable.DeclaringSyntaxReferences.Any(reference => DescribesReentrant(reference.GetSyntax() switch
        {
            VariableDeclaratorSyntax declarator => declarator.Initializer?.Value,
            PropertyDeclarationSyntax property => property.Initializer?.Value ?? property.ExpressionBody?.Expression,
            _ => null,
        }));

    // Returns whether the expression creates a reentrant lock request. It looks only at syntax, because a field's
    // initializer can be in another file, and an analyzer must not request the semantic model of another file.
    private static bool DescribesReentrant(SyntaxNode? expression) => expression switch
    {
        InterpolatedStringExpressionSyntax => true,
        BaseObjectCreationExpressionSyntax creation =>
            creation.Initializer?.Expressions.OfType<AssignmentExpressionSyntax>().Any(DisablesReentry) != true,
        _ => expression.IsKind(SyntaxKind.StringLiteralExpression),
    };

    private static bool DisablesReentry(AssignmentExpressionSyntax option) => option.Left.ToString() switch
    {
        "Reentrant" => !option.Right.IsKind(SyntaxKind.TrueLiteralExpression),
        "Limit" => true,
        _ => false,
    };
}
