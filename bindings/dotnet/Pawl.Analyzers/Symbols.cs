namespace Pawl.Analyzers;

/// <summary>Helpers that compare Roslyn symbols and walk their inheritance chains.</summary>
internal static class Symbols
{
    public static bool Is(this ISymbol? symbol, ISymbol? other) =>
        symbol is not null && SymbolEqualityComparer.Default.Equals(symbol, other);

    /// <summary>Returns whether the type is declared directly in the namespace with this full name.</summary>
    public static bool IsIn(this ITypeSymbol? type, string name) => type?.ContainingNamespace?.ToDisplayString() == name;

    public static ITypeSymbol WithoutNullable(this ITypeSymbol type) =>
        type.OriginalDefinition.SpecialType == SpecialType.System_Nullable_T ? ((INamedTypeSymbol)type).TypeArguments[0] : type;

    /// <summary>Returns the type of the elements of an array, a span or a collection, and null for any other type.</summary>
    public static ITypeSymbol? ElementType(this ITypeSymbol? type) => type switch
    {
        IArrayTypeSymbol array => array.ElementType,
        INamedTypeSymbol { Arity: 1, Name: "IEnumerable" or "Span" or "ReadOnlySpan" } list => list.TypeArguments[0],
        INamedTypeSymbol { IsGenericType: true } =>
            type.AllInterfaces.FirstOrDefault(each => each is { Arity: 1, Name: "IEnumerable" })?.TypeArguments[0],
        _ => null,
    };

    public static IMethodSymbol? OwnToString(this ITypeSymbol type) =>
        type.WithoutNullable().GetMembers("ToString").OfType<IMethodSymbol>().FirstOrDefault(method => method.IsOverride);

    public static IEnumerable<INamedTypeSymbol> AllTypes(this INamespaceOrTypeSymbol scope) =>
        scope.GetTypeMembers().Concat(scope.GetTypeMembers().SelectMany(AllTypes))
            .Concat((scope as INamespaceSymbol)?.GetNamespaceMembers().SelectMany(AllTypes) ?? []);

    public static bool IsPendingLock(this ITypeSymbol? type) => type is { Name: "PendingLock", ContainingNamespace.Name: "Pawl" };

    public static bool IsTask(this ITypeSymbol type) => type.Name is "Task" or "ValueTask";

    public static bool IsAwaitable(this ITypeSymbol? type) => type is not null
        && (type.WithoutNullable() as INamedTypeSymbol).SelfAndBaseTypes()
            .Any(each => !each.GetMembers("GetAwaiter").IsEmpty);

    /// <summary>Returns the parameter that a placeholder of [Lock] refers to.</summary>
    public static IParameterSymbol? ParameterNamed(this IMethodSymbol method, string name) =>
        method.Parameters.FirstOrDefault(each => each.Name == name)
        ?? method.Parameters.FirstOrDefault(each => each.Name.Equals(name, StringComparison.OrdinalIgnoreCase));

    /// <summary>Returns the result type of a task or a <c>PendingLock</c>, and any other type as it is.</summary>
    public static ITypeSymbol AwaitedType(this ITypeSymbol type) =>
        type is INamedTypeSymbol { Arity: 1 } awaitable && (type.IsTask() || type.IsPendingLock()) ? awaitable.TypeArguments[0] : type;

    public static bool IsDisposable(this ITypeSymbol type) =>
        !type.IsTask() && type.AllInterfaces.Prepend(type).Any(IsDisposableInterface);

    public static bool IsDisposableInterface(this ITypeSymbol type) => type.Name is "IDisposable" or "IAsyncDisposable";

    /// <summary>Returns whether the type is a handle of pawl or of DistributedLock, or a class that wraps one.</summary>
    public static bool IsHandle(this ITypeSymbol type) =>
        type.GetMembers().OfType<IFieldSymbol>().Select(field => field.Type).Concat(type.AllInterfaces).Prepend(type)
            .Any(each => each.Name is "ILockHandle" or "IDistributedSynchronizationHandle");

    /// <summary>Returns the syntax nodes of a declaration. A symbol from a compiled assembly has none.</summary>
    public static IEnumerable<T> SourceNodes<T>(this ISymbol symbol) =>
        symbol.DeclaringSyntaxReferences.SelectMany(reference => reference.GetSyntax().DescendantNodes()).OfType<T>();

    public static IEnumerable<INamedTypeSymbol> SelfAndBaseTypes(this INamedTypeSymbol? type)
    {
        for (; type is not null; type = type.BaseType)
            yield return type;
    }

    public static IEnumerable<IMethodSymbol> SelfAndOverridden(this IMethodSymbol? method)
    {
        for (; method is not null; method = method.OverriddenMethod)
            yield return method;
    }

    /// <summary>Returns the method, and the virtual methods and interface methods through which code can call it.</summary>
    public static IEnumerable<IMethodSymbol> SelfAndImplemented(this IMethodSymbol method) =>
        method.SelfAndOverridden().Concat(method.ExplicitInterfaceImplementations).Concat(
            method.ContainingType.AllInterfaces.SelectMany(each => each.GetMembers(method.Name)).OfType<IMethodSymbol>()
                .Where(member => method.Is(method.ContainingType.FindImplementationForInterfaceMember(member))));

    /// <summary>Returns whether a call of the method can pass an argument to the parameter.</summary>
    public static bool BelongsTo(this IParameterSymbol parameter, IMethodSymbol? called) => parameter.ContainingSymbol is IMethodSymbol owner
        && owner.SelfAndImplemented().Any(each => each.OriginalDefinition.Is(called?.OriginalDefinition));

    public static bool IsOrInherits(this INamedTypeSymbol? type, INamedTypeSymbol? ancestor) =>
        type is not null && type.SelfAndBaseTypes().Concat(type.AllInterfaces).Any(candidate => candidate.Is(ancestor));

    /// <summary>
    /// Returns whether the symbol itself has an attribute, or one that is derived from it. The attribute's
    /// <paramref name="name"/> includes its namespace, but not the suffix "Attribute".
    /// </summary>
    public static bool HasAttribute(this ISymbol symbol, string name, Compilation compilation)
    {
        var wanted = compilation.GetTypeByMetadataName($"{name}Attribute");
        return symbol.GetAttributes().Any(attribute => attribute.AttributeClass.IsOrInherits(wanted));
    }
}
