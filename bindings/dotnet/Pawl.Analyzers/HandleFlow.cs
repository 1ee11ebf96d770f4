using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>
/// A data flow analysis that follows the handle of one acquire through its function, to find out whether the handle
/// leaves the function. It also follows the objects and lambdas that contain the handle.
/// </summary>
internal sealed class HandleFlow(IInvocationOperation acquire, ISymbol member)
{
    private readonly IOperation? function = acquire.EnclosingFunction();
    private readonly List<ISymbol> followed = [];

    /// <summary>
    /// The result type of an async method that may return the handle. If it is set, a handle that becomes part of the
    /// result sets <see cref="IsReturned"/>, and does not count as escaping.
    /// </summary>
    public ITypeSymbol? AsyncResult { get; set; }

    public bool IsReturned { get; private set; }

    /// <summary>True if the handle escapes into a task whose source code disposes it.</summary>
    public bool IsDisposedByTask { get; private set; }

    /// <summary>
    /// Returns whether the source code shows that other code uses the handle while the acquiring code can still
    /// re-enter the lock. A method of unknown purpose that receives the handle does not count.
    /// </summary>
    public bool Escapes() => Escapes(acquire);

    private bool Escapes(IOperation value) => value.Parent switch
    {
        { } parent when parent.PassesOn(value) => Escapes(parent),
        IVariableInitializerOperation { Parent: IVariableDeclaratorOperation declarator } =>
            !declarator.IsInUsing() && Escapes(declarator.Symbol),
        IIsPatternOperation test => test.Pattern.DeclaredVariable() is { } local && Escapes(local),
        IAssignmentOperation assignment when assignment.Value == value => assignment switch
        {
            { Target: ILocalReferenceOperation target } => Escapes(target.Local),
            { Parent: IObjectOrCollectionInitializerOperation { Parent: { } creation } } => Escapes(creation),
            _ => IsNeverDisposed(assignment.Target),
        },
        IReturnOperation { Kind: OperationKind.Return } => NoteReturn(),
        IArgumentOperation { Parent: IObjectCreationOperation creation } =>
            creation.Type?.Name is "Thread" or "Timer" or "Task" || Escapes(creation),
        // Only the method that awaits a PendingLock can re-enter the lock, so a wrapper may pass it on.
        IArgumentOperation { Parent: IInvocationOperation call } =>
            !value.Type.IsPendingLock() && (IsQueuedWork(value, call.TargetMethod) || EscapesThrough(call)),
        // An async method of the application's own object that contains the handle.
        IInvocationOperation { TargetMethod.IsAsync: true } call => !call.IsDispose() && !IsWaitedFor(call),
        IMethodReferenceOperation or IDelegateCreationOperation or ITupleOperation or IArrayInitializerOperation
            or IArrayCreationOperation => Escapes(value.Parent),
        _ => false,
    };

    private bool Escapes(ILocalSymbol local)
    {
        if (followed.Any(local.Is))
            return false;
        followed.Add(local);
        var uses = acquire.UsesOf(local).ToList();
        if (uses.Any(use => use.EnclosingFunction() == function && AlwaysDisposes(use, local)))
            return false;
        return uses.Any(EscapesFromUse);
    }

    /// <summary>A use inside a lambda or a local function escapes if that function does.</summary>
    private bool EscapesFromUse(IOperation use) => use.EnclosingFunction() switch
    {
        var inner when inner == function => Escapes(use),
        IAnonymousFunctionOperation lambda => EscapesFromUse(lambda),
        ILocalFunctionOperation local when !followed.Any(local.Symbol.Is) => EscapesFromCalls(local.Symbol),
        _ => false,
    };

    private bool EscapesFromCalls(IMethodSymbol local)
    {
        followed.Add(local);
        return acquire.WholeMember().Any(use => use switch
        {
            IInvocationOperation call when call.TargetMethod.Is(local) =>
                call.EnclosingFunction() == function ? EscapesThrough(call) : EscapesFromUse(call),
            _ => use is IMethodReferenceOperation reference && reference.Method.Is(local) && EscapesFromUse(use),
        });
    }

    /// <summary>Returns whether a call that receives the handle hands it to code that runs beside this function.</summary>
    private bool EscapesThrough(IInvocationOperation call)
    {
        var method = call.TargetMethod;
        if (IsWorkQueue(method))
            return true;
        if (method.ReturnType.IsTask() || method.IsAsync)
        {
            if (IsWaitedFor(call))
                return IsResult(method.ReturnType.AwaitedType()) && Escapes(call);
            IsDisposedByTask = DisposesHandle(call);
            return true;
        }
        if (method.Name is "Add" or "TryAdd" or "Push" or "Enqueue" && call.Instance is { } collection)
            return IsNeverDisposed(collection);
        return IsResult(method.ReturnType) && Escapes(call);
    }

    /// <summary>Returns whether a lambda in the call, or a method that is called there, disposes the handle.</summary>
    private bool DisposesHandle(IInvocationOperation call)
    {
        var methods = call.DescendantsAndSelf().OfType<IInvocationOperation>().Select(each => each.TargetMethod.OriginalDefinition).ToList();
        var names = followed.Concat(methods.SelectMany(each => each.Parameters).Where(each => each.Type.IsHandle() || each.Type.IsDisposableInterface()))
            .Select(each => each.Name).ToList();
        return call.Syntax.DescendantNodes().Concat(methods.SelectMany(each => each.SourceNodes<SyntaxNode>()))
            .Any(node => names.Contains(DisposedBy(node)?.GetFirstToken().Text ?? ""));

        static ExpressionSyntax? DisposedBy(SyntaxNode node) => node switch
        {
            UsingStatementSyntax block => block.Expression,
            LocalDeclarationStatementSyntax { UsingKeyword.Text: "using" } local => local.Declaration.Variables[0].Initializer?.Value,
            MemberAccessExpressionSyntax { Name.Identifier.Text: "Dispose" or "DisposeAsync" } access => access.Expression,
            _ => null,
        };
    }

    /// <summary>
    /// Returns whether a method with this result type may return the handle in a form that the async method can
    /// return too. A method that returns a stream, for example, is more likely to have disposed the handle.
    /// </summary>
    private bool IsResult(ITypeSymbol type) =>
        type is INamedTypeSymbol named && (named.IsHandle() || named.IsDisposableInterface())
        && named.SelfAndBaseTypes().Concat(named.AllInterfaces).Any(AsyncResult.Is);

    private static bool IsWorkQueue(IMethodSymbol method) =>
        method.ContainingType.Name is "ChannelWriter" or "BlockingCollection" or "ThreadPool" or "DataflowBlock";

    /// <summary>Returns whether the value is a lambda for the application's own queue of background work.</summary>
    private static bool IsQueuedWork(IOperation value, IMethodSymbol method) =>
        value is IDelegateCreationOperation && method.ContainingType.Name != "Queue"
        && (method.Name.StartsWith("Queue", StringComparison.Ordinal) || method.Name.StartsWith("Enqueue", StringComparison.Ordinal));

    /// <summary>Returns whether this function waits for a task, before a loop can repeat the acquire.</summary>
    private bool IsWaitedFor(IOperation task)
    {
        var steps = task.Ancestors().TakeWhile(step => step is not IBlockOperation).ToList();
        if (steps.Any(step => IsWait(step) && !DiscardsInnerTask(step)))
            return true;
        var loop = acquire.Ancestors().OfType<ILoopOperation>().FirstOrDefault();
        return steps.Select(VariableThatKeeps).OfType<ILocalSymbol>().SelectMany(acquire.UsesOf)
            .Any(use => use.Ancestors().Any(IsWait) && (loop is null || use.Ancestors().Contains(loop)));

        static bool IsWait(IOperation step) => step is IAwaitOperation
            or IInvocationOperation { TargetMethod.Name: "Wait" or "WaitAll" or "GetResult" }
            or IPropertyReferenceOperation { Property.Name: "Result" };

        // Awaiting WhenAny, or StartNew with an async lambda, returns while the work may still be running.
        static bool DiscardsInnerTask(IOperation wait) => wait is { Type.Name: "Task", Parent: IExpressionStatementOperation };

        static ILocalSymbol? VariableThatKeeps(IOperation step) => step switch
        {
            IVariableDeclaratorOperation declarator => declarator.Symbol,
            IAssignmentOperation { Target: ILocalReferenceOperation target } => target.Local,
            IInvocationOperation { TargetMethod.Name: "Add", Instance: ILocalReferenceOperation list } => list.Local,
            _ => null,
        };
    }

    /// <summary>
    /// Returns whether the handle is stored where nothing can dispose it in time: in a local collection or a private
    /// member that no other code uses, and whose class has no code that cleans up.
    /// </summary>
    private bool IsNeverDisposed(IOperation store)
    {
        ISymbol? variable = store switch
        {
            IPropertyReferenceOperation { Property.IsIndexer: true, Instance: IMemberReferenceOperation map } => map.Member,
            IMemberReferenceOperation reference => reference.Member,
            _ => (store as ILocalReferenceOperation)?.Local,
        };
        if (variable is not (ILocalSymbol or { DeclaredAccessibility: Accessibility.Private }))
            return false;
        var cleansUp = acquire.WholeMember()
            .Any(step => step is ITryOperation { Finally: not null } or IUsingOperation or IUsingDeclarationOperation);
        return !cleansUp && !member.ContainingType.SourceNodes<IdentifierNameSyntax>().Any(name =>
            name.Identifier.Text is "Dispose" or "DisposeAsync"
            || (name.Identifier.Text == variable.Name && !store.Syntax.Contains(name)));
    }

    /// <summary>
    /// Records that the function returns the handle, which never counts as escaping. The caller of a synchronous
    /// method takes the place of the acquiring code, and the caller of an async one cannot re-enter the lock.
    /// </summary>
    private bool NoteReturn()
    {
        IsReturned |= AsyncResult is not null;
        return false;
    }

    /// <summary>
    /// Returns whether this use of the variable disposes the handle on every path. A conditional dispose, as in a catch
    /// block, does not count, because the handle can still escape on the other path.
    /// </summary>
    private bool AlwaysDisposes(IOperation use, ILocalSymbol local)
    {
        while (use.Parent is { } parent && parent.PassesOn(use))
            use = parent;
        var disposes = use.Parent switch
        {
            IUsingOperation => true,
            IVariableInitializerOperation { Parent: IVariableDeclaratorOperation declarator } => declarator.IsInUsing(),
            _ => use.IsDisposed(),
        };
        if (!disposes)
            return false;
        var isInFinally = use.Ancestors().Any(block => block.Parent is ITryOperation attempt && attempt.Finally == block);
        return isInFinally || !use.Ancestors().Except(acquire.Ancestors()).Any(step => step switch
        {
            IConditionalOperation choice => !IsNullTest(choice.Condition, local),
            _ => step is ICatchClauseOperation or ISwitchOperation,
        });
    }

    private static bool IsNullTest(IOperation condition, ILocalSymbol local) => condition switch
    {
        IIsPatternOperation test => IsNullTest(test.Value, local),
        IBinaryOperation { OperatorKind: BinaryOperatorKind.Equals or BinaryOperatorKind.NotEquals } comparison =>
            IsNullTest(comparison.LeftOperand, local) || IsNullTest(comparison.RightOperand, local),
        IConversionOperation conversion => IsNullTest(conversion.Operand, local),
        _ => condition is ILocalReferenceOperation reference && reference.Local.Is(local),
    };
}
