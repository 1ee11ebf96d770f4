namespace Pawl.Analyzers;

/// <summary>The rules by which Furion, Panda.DynamicWebApi and ZhonTai.DynamicApi make MVC controllers from services.</summary>
/// <remarks>
/// The markers are matched with their namespaces. Other frameworks use the same names with other rules, and a method
/// that is falsely taken for an action would run unlocked.
/// </remarks>
internal static class DynamicApis
{
    // ZhonTai.DynamicApi has the rules of Panda.DynamicWebApi, with other names.
    private static readonly (string Vendor, string Api)[] PandaVariants = [("Panda", "DynamicWebApi"), ("ZhonTai", "DynamicApi")];

    /// <summary>Returns whether the method's class has the markers of one of these frameworks, and no opt-out applies.</summary>
    public static bool Exposes(IMethodSymbol method, Compilation compilation)
    {
        var type = method.ContainingType;
        return Implements("Furion.DynamicApiController.IDynamicApiController")
            || type.SelfAndBaseTypes().Any(each => each.HasAttribute("System.DynamicApiController", compilation))
            || PandaVariants.Any(variant => HasPandaMarkers(variant.Vendor, variant.Api)
                && !OptsOut(method, variant.Vendor, variant.Api, compilation));

        bool HasPandaMarkers(string vendor, string api) => Implements($"{vendor}.{api}.I{api}")
            && SelfAndAncestors(type).Any(each => each.HasAttribute($"{vendor}.{api}.Attributes.{api}", compilation));

        bool Implements(string name) => type.IsOrInherits(compilation.GetTypeByMetadataName(name));
    }

    /// <summary>Returns whether an attribute of one of these frameworks keeps the method or its class out of the API.</summary>
    public static bool OptsOut(IMethodSymbol method, Compilation compilation) =>
        PandaVariants.Any(variant => OptsOut(method, variant.Vendor, variant.Api, compilation));

    private static bool OptsOut(IMethodSymbol method, string vendor, string api, Compilation compilation) =>
        method.SelfAndOverridden().Concat(SelfAndAncestors(method.ContainingType)).Any(each =>
            each.HasAttribute($"{vendor}.{api}.Attributes.Non{api}", compilation)
            || each.HasAttribute($"{vendor}.{api}.Attributes.NonDynamicMethod", compilation));

    private static IEnumerable<ISymbol> SelfAndAncestors(INamedTypeSymbol type) => type.SelfAndBaseTypes().Concat(type.AllInterfaces);
}
