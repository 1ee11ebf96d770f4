using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a reentrant lock handle that leaves the method which acquired it, for example into a background task or a
/// work queue.
/// </summary>
/// <remarks>
/// The acquiring method can re-enter the lock until the handle is disposed. Suppose that a loop acquires a lock, passes
/// the handle to a task, and acquires again. Each acquire then re-enters, and all of the tasks hold the lock at once.
/// An async method or lambda that returns the handle has the opposite problem: its caller cannot re-enter the lock.
/// </remarks>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class EscapingHandleAnalyzer() : PawlAnalyzer(checksGeneratedCode: false, Rule, WrapperCallRule, AsyncWrapperRule)
{
    private const string Id = "PAWL003";

    private static readonly DiagnosticDescriptor Rule = new(Id, "A reentrant handle leaves its method",
        "This handle leaves the method, but the code that acquired it can still re-enter the lock and run beside its "
        + "holder. Set Reentrant = false in the LockRequest, or dispose the handle here.",
        "Reliability", DiagnosticSeverity.Warning, isEnabledByDefault: true);

    private static readonly DiagnosticDescriptor WrapperCallRule = new(Id, Rule.Title,
        "This handle leaves the method, but the code that acquired it can still re-enter the lock and run beside its "
        + "holder. Acquire this lock with Reentrant = false, or dispose the handle here. If the wrapper never re-enters, "
        + "add AsTask() to this call.",
        Rule.Category, DiagnosticSeverity.Warning, isEnabledByDefault: true);

    private static readonly DiagnosticDescriptor AsyncWrapperRule = new(Id, Rule.Title,
        "The caller gets this handle through a task and cannot re-enter the lock, so a nested call waits for its own lock. "
        + "Remove async and await, and return the PendingLock of the acquire. With a retry policy, keep the lambda, and return "
        + "the policy's task from a method that is not async and whose return type is PendingLock.",
        Rule.Category, DiagnosticSeverity.Warning, isEnabledByDefault: true);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        if (start.Compilation.GetTypeByMetadataName("Pawl.ILockProvider") is { } provider)
            start.RegisterOperationAction(operation => Analyze(operation, provider), OperationKind.Invocation);
    }

    private static void Analyze(OperationAnalysisContext context, INamedTypeSymbol provider)
    {
        var call = (IInvocationOperation)context.Operation;
        var isDirect = IsAcquire(call.TargetMethod.Name) && call.TargetMethod.ContainingType.IsOrInherits(provider);
        var isReentrant = isDirect
            ? ArgumentAt(call, 0) is { } request && IsReentrant(request) && !TriesOnce(call)
            : CallsReentrantWrapper(call);
        if (!isReentrant)
            return;
        var flow = new HandleFlow(call, context.ContainingSymbol);
        if (call.EnclosingMethod(context.ContainingSymbol) is { ReturnType: INamedTypeSymbol task } method && IsAsyncWrapper(method))
            flow.AsyncResult = task.TypeArguments[0];
        if (flow.Escapes())
        {
            // A wrapper without source code may not be reentrant, so it must not fail the build.
            var isCertain = flow.IsDisposedByTask && (isDirect || !call.TargetMethod.DeclaringSyntaxReferences.IsEmpty);
            context.ReportDiagnostic(Diagnostic.Create(isDirect ? Rule : WrapperCallRule, call.Syntax.GetLocation(),
                isCertain ? DiagnosticSeverity.Error : DiagnosticSeverity.Warning, additionalLocations: null, properties: null));
        }
        else if ((flow.IsReturned || IsReturnedAsTaskFromLambda(call)) && LosesReentry(call, context.ContainingSymbol))
        {
            context.ReportDiagnostic(Diagnostic.Create(AsyncWrapperRule, call.Syntax.GetLocation()));
        }
    }

    private static bool IsAcquire(string name) => name is "Acquire" or "AcquireAsync" or "TryAcquire" or "TryAcquireAsync";

    /// <summary>
    /// Returns whether the method is async, and its result can contain a handle. A method that sets an explicit owner
    /// does not count, because its callers re-enter through that owner.
    /// </summary>
    private static bool IsAsyncWrapper(IMethodSymbol method) =>
        method is { IsAsync: true, ReturnType: INamedTypeSymbol { Name: "Task" or "ValueTask", Arity: 1 } task }
        && CanContainHandle(task.TypeArguments[0])
        && !method.SourceNodes<AssignmentExpressionSyntax>().Any(option => option.Left.ToString() == "Owner"
            && IsInLockRequest(option));

    // The application's own handle class can have a property named Owner too.
    private static bool IsInLockRequest(AssignmentExpressionSyntax option) => option.Parent?.Parent switch
    {
        ObjectCreationExpressionSyntax creation => creation.Type.GetLastToken().Text == "LockRequest",
        var other => other is ImplicitObjectCreationExpressionSyntax { Parent: ArgumentSyntax or EqualsValueClauseSyntax },
    };

    private static bool CanContainHandle(ITypeSymbol type) =>
        type.IsDisposable() || type.GetMembers().OfType<IFieldSymbol>().Any(field => field.Type.Name == "ILockHandle");

    /// <summary>
    /// Returns whether a lambda returns the acquire through <c>AsTask()</c>, which a retry policy needs. In a named
    /// method, <c>AsTask()</c> shows that the author does not want re-entry.
    /// </summary>
    private static bool IsReturnedAsTaskFromLambda(IInvocationOperation acquire) =>
        acquire.EnclosingFunction() is IAnonymousFunctionOperation { Parent.Parent: IArgumentOperation }
        && acquire.Parent is IInvocationOperation { TargetMethod.Name: "AsTask" } && acquire.Outermost().Parent is IReturnOperation;

    /// <summary>
    /// Returns whether the task of the async function around an acquire reaches the caller as a task. Re-entry is kept
    /// if it becomes a <c>PendingLock</c> on the way.
    /// </summary>
    private static bool LosesReentry(IInvocationOperation acquire, ISymbol member)
    {
        if (acquire.EnclosingFunction() is not { } function)
            return !IsReturnedAsPendingLock((IMethodSymbol)member);
        var reachesCaller = function is ILocalFunctionOperation || function.Parent?.Parent switch
        {
            // A method that receives a lambda may keep its results, as Select does. Only one that returns the handle,
            // such as a retry policy, is known to pass it to the caller.
            IArgumentOperation { Parent: { Type: { } result } call } => CanContainHandle(result.AwaitedType()) && !IsContender(call),
            var other => other is IVariableInitializerOperation,
        };
        return reachesCaller
            && !acquire.WholeMember().Any(step => step is IConversionOperation && step.Type.IsPendingLock())
            && !(member is IMethodSymbol method && IsReturnedAsPendingLock(method));
    }

    /// <summary>
    /// Returns whether the call competes for the lock instead of acquiring it for the caller, as in a test. Its task is
    /// then kept for later, or its result is only passed to a method such as an assertion.
    /// </summary>
    private static bool IsContender(IOperation call) => call.Outermost() switch
    {
        { Type.Name: "Task", Parent: not IReturnOperation } => true,
        var result => result.Parent is IArgumentOperation { Parent: IInvocationOperation },
    };

    /// <summary>
    /// Returns whether a method that returns a <c>PendingLock</c> uses this private async method, as in a decorator.
    /// The code that awaits that <c>PendingLock</c> can re-enter the lock.
    /// </summary>
    private static bool IsReturnedAsPendingLock(IMethodSymbol method) =>
        method.DeclaredAccessibility == Accessibility.Private
        && method.ContainingType.GetMembers().OfType<IMethodSymbol>().Any(other => other.ReturnType.IsPendingLock()
            && other.SourceNodes<SimpleNameSyntax>().Any(name => name.Identifier.Text == method.Name));

    /// <summary>
    /// Returns whether the call is to a method of the application that returns a <c>PendingLock</c>, or the handle of
    /// a synchronous acquire. Such a wrapper counts as reentrant, unless its arguments or its source code show otherwise.
    /// </summary>
    private static bool CallsReentrantWrapper(IInvocationOperation call)
    {
        var wrapper = call.TargetMethod.OriginalDefinition;
        if (!(wrapper.ReturnType.IsPendingLock() || IsSynchronousWrapper(wrapper)) || wrapper.ContainingType.IsPendingLock()
            || call.Arguments.Any(argument => argument.Parameter?.Type.Name == "LockRequest" && !IsReentrant(argument.Value)))
        {
            return false;
        }
        var acquires = wrapper.SourceNodes<InvocationExpressionSyntax>()
            .Where(inner => IsAcquire(inner.Expression.GetLastToken().Text)).ToList();
        if (acquires.Count == 0)
            return !wrapper.SourceNodes<AssignmentExpressionSyntax>().Any(DisablesReentry);
        return !acquires.All(inner => TriesOnce(inner, call) || DisablesReentry(inner, wrapper));
    }

    private static bool IsSynchronousWrapper(IMethodSymbol method) =>
        method.ReturnType.Name == "ILockHandle"
        && method.SourceNodes<InvocationExpressionSyntax>().Any(inner => inner.Expression.GetLastToken().Text is "Acquire" or "TryAcquire");

    /// <summary>Returns whether an acquire in a wrapper turns re-entry off, itself or in a variable that it uses.</summary>
    private static bool DisablesReentry(InvocationExpressionSyntax acquire, IMethodSymbol wrapper)
    {
        var arguments = acquire.ArgumentList.DescendantNodes().ToList();
        var names = arguments.OfType<IdentifierNameSyntax>().Select(name => name.Identifier.Text).ToList();
        var locals = wrapper.SourceNodes<VariableDeclaratorSyntax>().Where(local => names.Contains(local.Identifier.Text));
        var members = names.SelectMany(name => wrapper.ContainingType.GetMembers(name));
        return arguments
            .Concat(locals.SelectMany(local => local.DescendantNodes()))
            .Concat(members.SelectMany(member => member.SourceNodes<SyntaxNode>()))
            .OfType<AssignmentExpressionSyntax>().Any(DisablesReentry);
    }

    /// <summary>Returns whether an acquire in a wrapper has a timeout of zero in this call of the wrapper.</summary>
    private static bool TriesOnce(InvocationExpressionSyntax acquire, IInvocationOperation call)
    {
        var timeout = acquire.ArgumentList.Arguments
            .Where((argument, i) => argument.NameColon is { } label ? label.Name.Identifier.Text == "timeout" : i == 1)
            .FirstOrDefault()?.Expression.ToString();
        // A TryAcquire of the wrapper's own class may wait although it takes no timeout.
        if (timeout is null or "default")
        {
            return acquire.Expression is MemberAccessExpressionSyntax { Expression: not ThisExpressionSyntax } access
                && access.Name.Identifier.Text.StartsWith("Try", StringComparison.Ordinal);
        }
        var isReassigned = call.TargetMethod.SourceNodes<AssignmentExpressionSyntax>().Any(each => each.Left.ToString() == timeout);
        var passed = call.Arguments.FirstOrDefault(argument => !isReassigned && argument.Parameter?.Name == timeout)?.Value;
        return passed is IDefaultValueOperation { Type.Name: "TimeSpan" } || (passed?.Syntax.ToString() ?? timeout) == "TimeSpan.Zero";
    }

    private static IOperation? ArgumentAt(IInvocationOperation call, int position) =>
        call.Arguments.FirstOrDefault(argument => argument.Parameter?.Ordinal == position)?.Value;

    /// <summary>
    /// Returns whether the acquire has a timeout of zero. Such an acquire never re-enters, so it is safe to pass its
    /// handle to a task, as in "start the job unless it is running".
    /// </summary>
    internal static bool TriesOnce(IInvocationOperation call)
    {
        var timeout = call.Arguments
            .FirstOrDefault(each => each.Parameter?.Type.WithoutNullable().Name == "TimeSpan")?.Value;
        while (timeout is IConversionOperation conversion)
            timeout = conversion.Operand;
        return timeout is IFieldReferenceOperation { Field: { Name: "Zero", ContainingType.Name: "TimeSpan" } }
            || (timeout is IDefaultValueOperation && call.TargetMethod.Name.StartsWith("Try", StringComparison.Ordinal));
    }

    /// <summary>
    /// Returns whether the source code shows that the lock request is reentrant. If the request is built elsewhere,
    /// such as a <c>LockRequest</c> parameter, returns false, because the author of this call could not fix the
    /// warning. It also returns false for a request that sets one of the <paramref name="exempting"/> options.
    /// </summary>
    internal static bool IsReentrant(IOperation request, params string[] exempting) => request switch
    {
        { Type.SpecialType: SpecialType.System_String } => true,
        IConversionOperation conversion => IsReentrant(conversion.Operand, exempting),
        ILocalReferenceOperation local => IsInitializedReentrant(local.Local, exempting),
        IMemberReferenceOperation member => IsInitializedReentrant(member.Member, exempting),
        _ => DescribesReentrant(request.Syntax, exempting),
    };

    private static bool IsInitializedReentrant(ISymbol variable, string[] exempting) =>
        variable.DeclaringSyntaxReferences.Any(reference => DescribesReentrant(reference.GetSyntax() switch
        {
            VariableDeclaratorSyntax declarator => declarator.Initializer?.Value,
            PropertyDeclarationSyntax property => property.Initializer?.Value ?? property.ExpressionBody?.Expression,
            _ => null,
        }, exempting));

    // Returns whether the expression creates a reentrant lock request. It looks only at syntax, because a field's
    // initializer can be in another file, and an analyzer must not request the semantic model of another file.
    private static bool DescribesReentrant(SyntaxNode? expression, string[] exempting) => expression switch
    {
        InterpolatedStringExpressionSyntax => true,
        BaseObjectCreationExpressionSyntax creation =>
            creation.Initializer?.Expressions.OfType<AssignmentExpressionSyntax>()
                .Any(option => DisablesReentry(option) || exempting.Contains($"{option.Left}")) != true,
        _ => expression.IsKind(SyntaxKind.StringLiteralExpression),
    };

    private static bool DisablesReentry(AssignmentExpressionSyntax option) => option.Left.ToString() switch
    {
        "Reentrant" => !option.Right.IsKind(SyntaxKind.TrueLiteralExpression),
        "Limit" => true,
        _ => false,
    };
}
