using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>Follows the result of one acquire through the function that contains it.</summary>
internal sealed class HandleFlow(IInvocationOperation acquire, ISymbol member)
{
    private readonly IOperation? function = EnclosingFunction(acquire);
    private readonly List<ILocalSymbol> followed = [];

    /// <summary>Whether other code may still have the handle when this function goes on or returns.</summary>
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
            _ => assignment.Target is not IDiscardOperation,
        },
        IArgumentOperation argument => !EndsBeforeTheCallReturns(argument),
        // The caller of an async method does not inherit its locks. A lambda's caller is unknown.
        IReturnOperation exit => exit.Kind == OperationKind.YieldReturn || function switch
        {
            ILocalFunctionOperation local => !local.Symbol.IsAsync,
            _ => function is null && member is not IMethodSymbol { IsAsync: true },
        },
        IMethodReferenceOperation or ITupleOperation or IArrayInitializerOperation or ISymbolInitializerOperation => true,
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
        var isCaptured = own.Count < uses.Count;
        return isCaptured || own.Any(Escapes);
    }

    /// <summary>A dispose under a condition, as in a catch block, leaves a path on which the handle is handed on.</summary>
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

    /// <summary>Whether the parent's result is still the handle, or the pending acquire.</summary>
    private static bool PassesOn(IOperation parent, IOperation value) => parent switch
    {
        IAwaitOperation or IConversionOperation or ICoalesceOperation or IConditionalOperation => true,
        IArgumentOperation { Parent: IInvocationOperation call } => call.TargetMethod.Name == "ConfigureAwait",
        // Not AsTask(): the handle of that task does not lend its lock.
        IInvocationOperation call => call.TargetMethod.Name is "ConfigureAwait" or "GetAwaiter" or "GetResult"
            && (call.Instance == value || value is IArgumentOperation),
        _ => false,
    };

    /// <summary>An awaited method has finished with the handle, unless it is a container such as a channel.</summary>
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

    /// <summary>The lambda or local function, or null in the body of the member itself.</summary>
    private static IOperation? EnclosingFunction(IOperation operation) =>
        Ancestors(operation).FirstOrDefault(ancestor => ancestor is IAnonymousFunctionOperation or ILocalFunctionOperation);

    private static IEnumerable<IOperation> Ancestors(IOperation operation)
    {
        for (var ancestor = operation.Parent; ancestor is not null; ancestor = ancestor.Parent)
            yield return ancestor;
    }
}
