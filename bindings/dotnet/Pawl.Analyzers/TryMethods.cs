using System.Text.RegularExpressions;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>Recognizes the calls that return null when a lock is busy, also in the application's own services.</summary>
/// <remarks>
/// The body of a called method is read only as syntax, because an analyzer must not request the semantic model of
/// another file.
/// </remarks>
internal static class TryMethods
{
    // For a method such as AcquireIfNeeded, null can mean that the work needs no lock.
    private static readonly Regex OptionalLockName = new("If[A-Z]|Optional|Maybe");

    /// <summary>Returns whether the call is known to return null when the lock is busy.</summary>
    public static bool IsTry(this IInvocationOperation call)
    {
        var method = call.TargetMethod;
        // A method with an out parameter can report a busy lock there.
        if (!method.ReturnType.AwaitedType().IsDisposable() || method.ContainingType.IsPendingLock()
            || method.Parameters.Any(parameter => parameter.RefKind == RefKind.Out)
            || OptionalLockName.IsMatch(method.Name) || call.Arguments.Any(argument => IsInfinite(argument.Value)))
        {
            return false;
        }
        if (method.OriginalDefinition.ReturnType.AwaitedType() is ITypeParameterSymbol { DeclaringMethod: not null } result)
            return !MayHandleNull(method, result) && HasLambdaThatReturnsTry(call);
        return method.IsAbstract || method.DeclaringSyntaxReferences.IsEmpty ? IsDeclaredAsTry(method) : WrapsTry(method);
    }

    /// <summary>
    /// Returns whether a generic method may throw or retry when its lambda returns null. Polly can do that in a
    /// pipeline for one result type. Any other generic method is assumed to return what its lambda returns.
    /// </summary>
    private static bool MayHandleNull(IMethodSymbol method, ITypeParameterSymbol result) =>
        method.ContainingType.IsGenericType || result.HasReferenceTypeConstraint || result.HasNotNullConstraint
        || method.SourceNodes<SyntaxNode>().Any(node => IsThrowHelper(node) || node.Kind() is SyntaxKind.NullLiteralExpression
            or SyntaxKind.CoalesceExpression or SyntaxKind.RecursivePattern);

    private static bool HasLambdaThatReturnsTry(IInvocationOperation call) =>
        call.Arguments.SelectMany(argument => argument.Descendants()).OfType<IInvocationOperation>()
            .Any(inner => inner.EnclosingFunction() != call.EnclosingFunction() && inner.Outermost().Parent is IReturnOperation
                && inner.IsTry());

    /// <summary>Judges a method by its signature, because its body is not available.</summary>
    private static bool IsDeclaredAsTry(IMethodSymbol method)
    {
        var result = method.ReturnType.AwaitedType();
        if (result.NullableAnnotation != NullableAnnotation.Annotated)
            return result.NullableAnnotation == NullableAnnotation.None && IsTryName(method.Name) && result.IsHandle();
        if (!result.IsHandle() && !method.ContainingType.Name.Contains("Lock"))
            return IsTryName(method.Name) && result.IsDisposableInterface();
        return method.Name.Contains("Acquire") || method.Name.StartsWith("TryLock", StringComparison.Ordinal)
            || method.ReturnType.IsPendingLock();
    }

    /// <summary>Judges a method of the application by its source code.</summary>
    private static bool WrapsTry(IMethodSymbol method)
    {
        var tries = method.SourceNodes<InvocationExpressionSyntax>().Where(inner => IsTryName(NameOf(inner))).ToList();
        if (tries.Count > 0)
            return tries.Any(attempt => !WaitsForever(attempt, method) && ReturnsNullAfter(attempt, method));
        if (!ReturnsNullable(method))
            return false;
        var busy = method.SourceNodes<CatchClauseSyntax>()
            .FirstOrDefault(clause => clause.Declaration?.Type.GetLastToken().Text == "LockBusyException");
        if (busy is not null)
            return !busy.DescendantNodes().Any(IsThrow);
        // A decorator passes on the null of the service that it calls. A null of its own can have another meaning.
        return method.ReturnType.IsPendingLock() && !method.SourceNodes<SyntaxNode>().Any(node => IsNullResult(node) || IsThrow(node));
    }

    /// <summary>Returns whether the method returns null when this try-acquire does, and does not throw or wait.</summary>
    private static bool ReturnsNullAfter(InvocationExpressionSyntax attempt, IMethodSymbol method)
    {
        var parent = attempt.Ancestors().First(node => node is not (AwaitExpressionSyntax or MemberAccessExpressionSyntax)
            && !(node is InvocationExpressionSyntax outer && NameOf(outer) is "ConfigureAwait" or "AsTask"));
        if (parent is ReturnStatementSyntax or ArrowExpressionClauseSyntax)
            return true;
        var later = method.SourceNodes<SyntaxNode>()
            .Where(node => node.SpanStart >= attempt.Span.End && !node.Ancestors().OfType<CatchClauseSyntax>().Any()).ToList();
        if (later.Any(node => IsThrow(node) || IsWaitingAcquire(node) || IsFallback(node)))
            return false;
        var isRepeated = method.SourceNodes<StatementSyntax>()
            .Any(loop => loop is WhileStatementSyntax or DoStatementSyntax or ForStatementSyntax && loop.Contains(attempt));
        return later.Any(IsNullResult) || (ReturnsNullable(method) && !isRepeated);
    }

    private static bool IsWaitingAcquire(SyntaxNode node) =>
        node is InvocationExpressionSyntax call && NameOf(call).StartsWith("Acquire", StringComparison.Ordinal);

    /// <summary>Returns whether the node is the call in <c>handle ?? Fail()</c>, which can throw or wait.</summary>
    private static bool IsFallback(SyntaxNode node) =>
        node.Parent is BinaryExpressionSyntax { RawKind: (int)SyntaxKind.CoalesceExpression } coalesce && coalesce.Right == node
        && node.DescendantNodesAndSelf().OfType<InvocationExpressionSyntax>().Select(NameOf).ToList() is { Count: > 0 } calls
        && !calls.Any(IsTryName);

    private static bool ReturnsNullable(IMethodSymbol method) =>
        method.ReturnType.AwaitedType().NullableAnnotation == NullableAnnotation.Annotated;

    private static bool IsNullResult(SyntaxNode node) =>
        node.Kind() is SyntaxKind.NullLiteralExpression or SyntaxKind.DefaultLiteralExpression
        && node.Parent is ReturnStatementSyntax or ConditionalExpressionSyntax or SwitchExpressionArmSyntax or CastExpressionSyntax
            or ArgumentSyntax { Parent.Parent: BaseObjectCreationExpressionSyntax };

    private static bool IsThrow(SyntaxNode node) => node is ThrowStatementSyntax or ThrowExpressionSyntax || IsThrowHelper(node);

    private static bool IsThrowHelper(SyntaxNode node) =>
        node is InvocationExpressionSyntax call
        && (NameOf(call).Contains("Throw") || NameOf(call).EndsWith("Null", StringComparison.Ordinal));

    private static bool WaitsForever(InvocationExpressionSyntax attempt, IMethodSymbol method) =>
        attempt.ArgumentList.Arguments.Select(argument => argument.GetLastToken().Text)
            .Any(name => IsInfinite(name) || method.ContainingType.GetMembers(name).Any(IsInfinite));

    private static bool IsInfinite(IOperation value) => value switch
    {
        IConversionOperation conversion => IsInfinite(conversion.Operand),
        IMemberReferenceOperation reference => IsInfinite(reference.Member),
        IInvocationOperation { TargetMethod.Name: "FromMilliseconds" } call =>
            call.Arguments.Any(argument => argument.Value.ConstantValue.Value is -1d or -1L),
        _ => value is ILocalReferenceOperation reference && IsInfinite(reference.Local),
    };

    private static bool IsInfinite(ISymbol variable) =>
        IsInfinite(variable.Name) || variable.SourceNodes<MemberAccessExpressionSyntax>().Any(value =>
            value.Parent is not AssignmentExpressionSyntax && IsInfinite(value.Name.Identifier.Text));

    private static bool IsInfinite(string name) => name is "InfiniteTimeSpan" or "MaxValue";

    private static bool IsTryName(string name) => name.StartsWith("TryAcquire", StringComparison.Ordinal);

    private static string NameOf(InvocationExpressionSyntax call) => call.Expression.GetLastToken().Text;
}
