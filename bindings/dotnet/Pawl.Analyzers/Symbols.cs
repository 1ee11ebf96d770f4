using Microsoft.CodeAnalysis;

namespace Pawl.Analyzers;

/// <summary>Helpers that compare Roslyn symbols and walk their inheritance chains.</summary>
internal static class Symbols
{
    public static bool Is(this ISymbol? symbol, ISymbol? other) =>
        symbol is not null && SymbolEqualityComparer.Default.Equals(symbol, other);

    public static bool IsPendingLock(this ITypeSymbol? type) => type is { Name: "PendingLock", ContainingNamespace.Name: "Pawl" };

    public static bool IsTask(this ITypeSymbol type) => type.Name is "Task" or "ValueTask";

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
