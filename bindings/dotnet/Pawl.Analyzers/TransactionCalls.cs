namespace Pawl.Analyzers;

/// <summary>
/// Recognizes the transactions of ADO.NET (which Dapper uses too), SqlSugar, FreeSql and EF Core. At run time, pawl
/// follows only those of EF Core.
/// </summary>
internal static class TransactionCalls
{
    public static bool IsBegin(this IInvocationOperation call) => call.TargetMethod.Name switch
    {
        "BeginTransaction" or "BeginTransactionAsync" =>
            call.TargetMethod.ReturnType.AwaitedType().IsAdoTransaction() || call.StartsEfTransaction(),
        "BeginTran" or "BeginTranAsync" => IsOf(call, "SqlSugar"),
        "UseTran" => IsOf(call, "SqlSugar") && call.Arguments.IsEmpty,
        "CreateContext" => IsOf(call, "SqlSugar") && !call.Arguments.Any(isTran => isTran.Value.ConstantValue.Value is false),
        "CreateUnitOfWork" or "Begin" => IsOf(call, "FreeSql")
            && !call.Arguments.Any(propagation => propagation.Value.Variable()?.Name is "Supports" or "NotSupported" or "Never"),
        _ => false,
    };

    /// <summary>Returns whether the call begins a transaction of EF Core, or passes one to it.</summary>
    public static bool StartsEfTransaction(this IInvocationOperation call) =>
        call.TargetMethod.Name is "BeginTransaction" or "BeginTransactionAsync" or "UseTransaction" or "UseTransactionAsync"
        && call.TargetMethod.ReturnType.AwaitedType().Name == "IDbContextTransaction";

    /// <summary>Returns whether the call commits a transaction of any library.</summary>
    public static bool IsCommit(this IInvocationOperation call) =>
        call.TargetMethod.Name is "Commit" or "CommitAsync" or "CommitTran" or "CommitTranAsync" || call.CommittedWork() is not null;

    /// <summary>Returns whether the call rolls back a whole transaction, and not only to a savepoint.</summary>
    public static bool IsRollback(this IInvocationOperation call) =>
        call.TargetMethod.Name is "Rollback" or "RollbackAsync" or "RollbackTran" or "RollbackTranAsync"
        && !call.TargetMethod.Parameters.Any(parameter => parameter.Type.SpecialType == SpecialType.System_String);

    /// <summary>Returns the delegate of a call that begins a transaction, runs that delegate, and then commits.</summary>
    public static IOperation? CommittedWork(this IInvocationOperation call) => call.TargetMethod.Name switch
    {
        "UseTran" or "UseTranAsync" when IsOf(call, "SqlSugar") => call.Argument("action"),
        "Transaction" when IsOf(call, "FreeSql") => call.Argument("handler"),
        _ => null,
    };

    public static bool BeginsAmbientTransaction(this IOperation step) =>
        step is IObjectCreationOperation { Type.Name: "TransactionScope" } scope
        && !scope.Arguments.Any(option => option.Value.Variable()?.Name == "Suppress");

    /// <summary>Returns whether the call makes the database block the next holder until the current transaction ends.</summary>
    public static bool IsFencing(this IInvocationOperation call) => call.TargetMethod.ContainingType.IsIn("Pawl")
        && call.TargetMethod.Name is "AssertHeld" or "AssertHeldAsync" or "Claim" or "ClaimAsync" or "Check" or "CheckAsync";

    /// <summary>
    /// Returns a text that is equal for the begin, the commit and the rollback of one transaction. It names the variable
    /// of the transaction, or the client if that stores the transaction itself.
    /// </summary>
    public static string? TransactionKey(this IInvocationOperation call)
    {
        if (!call.IsBegin() || call.TargetMethod.Name is "BeginTran" or "BeginTranAsync")
            return KeyOf(call.Instance);
        return call.Outermost().Parent switch
        {
            IVariableInitializerOperation { Parent: IVariableDeclaratorOperation variable } => KeyOf(variable.Symbol),
            IAssignmentOperation assignment => KeyOf(assignment.Target),
            _ => null,
        };
    }

    public static bool IsAdoTransaction(this ITypeSymbol type) =>
        type.AllInterfaces.Prepend(type).Any(each => each.Name == "IDbTransaction" && each.IsIn("System.Data"));

    private static string? KeyOf(IOperation? value) => value?.WithoutConversions() switch
    {
        IConditionalAccessInstanceOperation => KeyOf(value.Ancestors().OfType<IConditionalAccessOperation>()
            .First(access => access.Operation.IsBefore(value) || access.Operation.Syntax == value.Syntax).Operation),
        IPropertyReferenceOperation { Property.Name: "Ado" } ado => KeyOf(ado.Instance),
        IInvocationOperation { TargetMethod.Name: "AsTenant" } tenant => KeyOf(tenant.Instance),
        ILocalReferenceOperation reference => KeyOf(reference.Local),
        var other => other?.Syntax.ToString(),
    };

    private static string KeyOf(ILocalSymbol local) => $"{local.Locations[0]}";

    // Each library has several assemblies, and FreeSql declares its main types outside any namespace.
    private static bool IsOf(IInvocationOperation call, string library) =>
        call.TargetMethod.ContainingAssembly.Name.StartsWith(library, StringComparison.Ordinal);
}
