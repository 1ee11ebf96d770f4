using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;
using Microsoft.CodeAnalysis.Diagnostics;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>Reports a handle that leaves the method to which it lends its lock.</summary>
/// <remarks>
/// The method that receives a handle can re-enter the lock until the handle is disposed. If it hands the handle to a
/// task and acquires again, as a dispatcher loop does, all of those tasks hold the lock at once.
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

    /// <summary>A timeout of zero never re-enters, so "start the job unless it is running" is correct.</summary>
    private static bool TriesOnce(IInvocationOperation call)
    {
        var timeout = ArgumentAt(call, 1);
        while (timeout is IConversionOperation conversion)
            timeout = conversion.Operand;
        return timeout is IFieldReferenceOperation { Field: { Name: "Zero", ContainingType.Name: "TimeSpan" } }
            || (timeout is IDefaultValueOperation && call.TargetMethod.Name.StartsWith("Try", StringComparison.Ordinal));
    }

    /// <summary>False also if the request cannot be seen, such as a parameter: its author could not act on a warning.</summary>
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

    // Works on syntax, because a field can be in another file, whose semantic model an analyzer must not request.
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
