using Microsoft.CodeAnalysis;

namespace Pawl.Analyzers;

/// <summary>Helpers that compare Roslyn symbols and walk their inheritance chains.</summary>
internal static class Symbols
{
    public static bool Is(this ISymbol? symbol, ISymbol? other) =>
        symbol is not null && SymbolEqualityComparer.Default.Equals(symbol, other);

    public static bool IsPendingLock(this ITypeSymbol? type) => type is { Name: "PendingLock", ContainingNamespace.Name: "Pawl" };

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
}
