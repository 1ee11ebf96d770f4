using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>
/// A data flow analysis that follows the handle of one acquire through its function, to find out whether the handle
/// leaves the function.
/// </summary>
internal sealed class HandleFlow(IInvocationOperation acquire, ISymbol member)
{
    private readonly IOperation? function = EnclosingFunction(acquire);
    private readonly List<ILocalSymbol> followed = [];

    /// <summary>The method or local function that contains the acquire. Null in a lambda or an initializer.</summary>
    public IMethodSymbol? Method => function is null ? member as IMethodSymbol : (function as ILocalFunctionOperation)?.Symbol;

    /// <summary>
    /// The result type of an async method that may return the handle. If it is set, a handle that becomes part of the
    /// result sets <see cref="IsReturned"/>, and does not count as escaping.
    /// </summary>
    public ITypeSymbol? AsyncResult { get; set; }

    public bool IsReturned { get; private set; }

    /// <summary>
    /// Returns whether the handle is stored, captured, returned or passed on, so that other code may use it while the
    /// acquiring code can still re-enter the lock.
    /// </summary>
    public bool Escapes() => Escapes(acquire);

    private bool Escapes(IOperation value) => value.Parent switch
    {
        { } parent when PassesOn(parent, value) => Escapes(parent),
        IVariableInitializerOperation { Parent: IVariableDeclaratorOperation declarator } =>
            declarator.Parent?.Parent?.Parent is not (IUsingOperation or IUsingDeclarationOperation)
            && Escapes(declarator.Symbol, declarator),
        IIsPatternOperation test => DeclaredBy(test.Pattern) is { } local && Escapes(local, test),
        IAssignmentOperation assignment when assignment.Value == value => assignment.Target switch
        {
            ILocalReferenceOperation target => Escapes(target.Local, assignment),
            _ => assignment.Target is not IDiscardOperation && !NoteIfReturned(value),
        },
        // Only the method that awaits a PendingLock can re-enter the lock, so a wrapper may pass it on.
        IArgumentOperation argument when argument.Parameter?.OriginalDefinition.Type.IsPendingLock() == true => false,
        IReturnOperation when Method is { MethodKind: not MethodKind.PropertyGet } method && method.ReturnType.IsPendingLock() => false,
        IReturnOperation when NoteIfReturned(value) => false,
        IArgumentOperation argument => !EndsBeforeTheCallReturns(argument) && !NoteIfReturned(value),
        // Returning the handle from an async method is safe, because the caller cannot re-enter that method's locks. A
        // return from a lambda is not reported, because its caller is unknown.
        IReturnOperation exit => exit.Kind == OperationKind.YieldReturn || function switch
        {
            ILocalFunctionOperation local => !local.Symbol.IsAsync,
            _ => function is null && member is not IMethodSymbol { IsAsync: true },
        },
        IMethodReferenceOperation or ITupleOperation or IArrayInitializerOperation or ISymbolInitializerOperation =>
            !NoteIfReturned(value),
        _ => false,
    };

    private bool Escapes(ILocalSymbol local, IOperation origin)
    {
        if (followed.Any(local.Is))
            return false;
        followed.Add(local);
        var uses = Ancestors(origin).Last().Descendants().OfType<ILocalReferenceOperation>()
            .Where(use => use.Local.Is(local)).ToList();
        var own = uses.Where(use => EnclosingFunction(use) == function).ToList();
        if (own.Any(use => AlwaysDisposes(use, local, origin)))
            return false;
        var isCaptured = uses.Except(own).Any(use => !NoteIfReturned(use));
        return isCaptured || own.Any(Escapes);
    }

    /// <summary>Returns whether the use is in a return statement, or creates an object of the result type.</summary>
    private bool NoteIfReturned(IOperation use)
    {
        var isReturned = AsyncResult is not null && Ancestors(use).Any(step => EnclosingFunction(step) == function
            && (step is IReturnOperation || (step is IObjectCreationOperation { Type: INamedTypeSymbol type }
                && type.SelfAndBaseTypes().Concat(type.AllInterfaces).Any(AsyncResult.Is))));
        IsReturned |= isReturned;
        return isReturned;
    }

    /// <summary>
    /// Returns whether this use of the variable disposes the handle on every path. A conditional dispose, as in a catch
    /// block, does not count, because the handle can still escape on the other path.
    /// </summary>
    private static bool AlwaysDisposes(IOperation use, ILocalSymbol local, IOperation origin)
    {
        while (use.Parent is { } parent && PassesOn(parent, use))
            use = parent;
        var disposes = use.Parent switch
        {
            IUsingOperation => true,
            IVariableInitializerOperation initializer =>
                initializer.Parent?.Parent?.Parent?.Parent is IUsingOperation or IUsingDeclarationOperation,
            IConditionalAccessOperation access => IsDispose(access.WhenNotNull),
            var parent => IsDispose(parent),
        };
        if (!disposes)
            return false;
        var isInFinally = Ancestors(use).Any(block => block.Parent is ITryOperation attempt && attempt.Finally == block);
        return isInFinally || !Ancestors(use).Except(Ancestors(origin)).Any(step => step switch
        {
            IConditionalOperation choice => !IsNullTest(choice.Condition, local),
            _ => step is ICatchClauseOperation or ISwitchOperation,
        });
    }

    private static bool IsDispose(IOperation? operation) =>
        operation is IInvocationOperation { TargetMethod.Name: "Dispose" or "DisposeAsync" };

    private static bool IsNullTest(IOperation condition, ILocalSymbol local) => condition switch
    {
        IIsPatternOperation test => IsNullTest(test.Value, local),
        IBinaryOperation { OperatorKind: BinaryOperatorKind.Equals or BinaryOperatorKind.NotEquals } comparison =>
            IsNullTest(comparison.LeftOperand, local) || IsNullTest(comparison.RightOperand, local),
        IConversionOperation conversion => IsNullTest(conversion.Operand, local),
        _ => condition is ILocalReferenceOperation reference && reference.Local.Is(local),
    };

    /// <summary>
    /// Returns whether the parent operation, such as an await or a cast, still evaluates to the same handle or pending
    /// acquire.
    /// </summary>
    private static bool PassesOn(IOperation parent, IOperation value) => parent switch
    {
        IAwaitOperation or IConversionOperation or ICoalesceOperation or IConditionalOperation => true,
        IArgumentOperation { Parent: IInvocationOperation call } => call.TargetMethod.Name == "ConfigureAwait",
        // AsTask() is left out on purpose. Code that awaits that task cannot re-enter the lock, so its handle may
        // safely leave the method.
        IInvocationOperation call => call.TargetMethod.Name is "ConfigureAwait" or "GetAwaiter" or "GetResult"
            && (call.Instance == value || value is IArgumentOperation),
        _ => false,
    };

    /// <summary>
    /// Returns whether the method that receives the handle is assumed not to keep it. This holds for an awaited call,
    /// unless the parameter is generic, which suggests a container such as a channel.
    /// </summary>
    private static bool EndsBeforeTheCallReturns(IArgumentOperation argument)
    {
        var call = argument.Parent;
        if (call?.Parent is IInvocationOperation { TargetMethod.Name: "ConfigureAwait" } configured)
            call = configured;
        return call?.Parent is IAwaitOperation && argument.Parameter?.OriginalDefinition.Type is not ITypeParameterSymbol;
    }

    private static ILocalSymbol? DeclaredBy(IPatternOperation pattern) => pattern switch
    {
        INegatedPatternOperation negated => DeclaredBy(negated.Pattern),
        IRecursivePatternOperation recursive => recursive.DeclaredSymbol as ILocalSymbol,
        IDeclarationPatternOperation declaration => declaration.DeclaredSymbol as ILocalSymbol,
        _ => null,
    };

    /// <summary>
    /// Returns the innermost lambda or local function around the operation, or null if there is none.
    /// </summary>
    private static IOperation? EnclosingFunction(IOperation operation) =>
        Ancestors(operation).FirstOrDefault(ancestor => ancestor is IAnonymousFunctionOperation or ILocalFunctionOperation);

    private static IEnumerable<IOperation> Ancestors(IOperation operation)
    {
        for (var ancestor = operation.Parent; ancestor is not null; ancestor = ancestor.Parent)
            yield return ancestor;
    }
}
