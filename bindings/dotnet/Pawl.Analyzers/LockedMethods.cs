namespace Pawl.Analyzers;

/// <summary>The methods with [Lock] that a compilation can call.</summary>
internal sealed class LockedMethods
{
    private readonly Compilation compilation;
    private readonly INamedTypeSymbol lockAttribute;
    private readonly Lazy<ILookup<ISymbol, IMethodSymbol>> actions;

    public LockedMethods(Compilation compilation, INamedTypeSymbol lockAttribute)
    {
        (this.compilation, this.lockAttribute) = (compilation, lockAttribute);
        actions = new(() => FindActions()
            .ToLookup(each => each.Called, each => each.Action, (IEqualityComparer<ISymbol>)SymbolEqualityComparer.Default));
    }

    /// <summary>
    /// Returns the method with [Lock] that a call can reach, also through an interface, because application services are
    /// usually called that way.
    /// </summary>
    public IMethodSymbol? FindAction(IMethodSymbol called) =>
        actions.Value[called].Concat(actions.Value[called.OriginalDefinition]).FirstOrDefault();

    /// <summary>Returns the [Lock] attributes that a method has or inherits.</summary>
    public IEnumerable<AttributeData> LocksOf(IMethodSymbol? method) => method.SelfAndOverridden()
        .SelectMany(each => each.GetAttributes()).Where(attribute => attribute.AttributeClass.IsOrInherits(lockAttribute));

    public static IEnumerable<string> TemplatesOf(AttributeData attribute) => attribute.ConstructorArguments
        .SelectMany(argument =>
            argument is { Kind: TypedConstantKind.Array, IsNull: false }
                ? argument.Values : ImmutableArray.Create(argument))
        .Select(argument => argument.IsNull ? "" : $"{argument.Value}");

    /// <summary>Returns whether a call through an interface may reach a class without [Lock], such as an HTTP client.</summary>
    /// <remarks>A controller that gets its own interface from dependency injection shows that there is such a class.</remarks>
    public bool HasOtherImplementation(IMethodSymbol called, IMethodSymbol action)
    {
        var contract = called.ContainingType;
        return contract.TypeKind == TypeKind.Interface
            && (action.ContainingType.InstanceConstructors.SelectMany(each => each.Parameters).Any(parameter => parameter.Type.Is(contract))
                || TypesThatUse(contract.ContainingAssembly).Any(type => !type.IsAbstract && type.AllInterfaces.Any(contract.Is)
                    && !LockedMethodsOf(type).Any(method => Implements(method, type, called))));
    }

    private IEnumerable<(ISymbol Called, IMethodSymbol Action)> FindActions() =>
        from type in TypesThatUse(lockAttribute.ContainingAssembly)
        from action in LockedMethodsOf(type)
        from called in type.AllInterfaces.SelectMany(each => each.GetMembers())
            .Where(member => Implements(action, type, member)).Append(action)
        select (called, action);

    private IEnumerable<IMethodSymbol> LockedMethodsOf(INamedTypeSymbol type) =>
        type.SelfAndBaseTypes().SelectMany(each => each.GetMembers()).OfType<IMethodSymbol>().Where(method => LocksOf(method).Any());

    private IEnumerable<INamedTypeSymbol> TypesThatUse(IAssemblySymbol used) =>
        compilation.SourceModule.ReferencedAssemblySymbols.Append(compilation.Assembly)
            .Where(assembly => assembly.Is(used) || assembly.Modules.Any(module => module.ReferencedAssemblySymbols.Any(used.Is)))
            .SelectMany(assembly => assembly.GlobalNamespace.AllTypes());

    private static bool Implements(IMethodSymbol method, INamedTypeSymbol type, ISymbol interfaceMember) =>
        method.SelfAndOverridden().Any(each => each.Is(type.FindImplementationForInterfaceMember(interfaceMember)));
}
