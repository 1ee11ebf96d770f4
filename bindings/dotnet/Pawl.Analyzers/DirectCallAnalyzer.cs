using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.Diagnostics;
using Microsoft.CodeAnalysis.Operations;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a direct call to a method that has [Lock]. The lock is acquired only when MVC runs the method for an HTTP
/// request, so a direct call runs without it.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class DirectCallAnalyzer : DiagnosticAnalyzer
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL005", "A direct call bypasses [Lock]",
        "This call does not acquire the [Lock] of '{0}', which covers only its own HTTP requests. Acquire the lock inside that method.",
        "Usage", DiagnosticSeverity.Warning, isEnabledByDefault: true);

    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => ImmutableArray.Create(Rule);

    public override void Initialize(AnalysisContext context)
    {
        // Analyze generated code too, because the compiler treats the application's .cshtml and .razor files as
        // generated.
        context.ConfigureGeneratedCodeAnalysis(GeneratedCodeAnalysisFlags.Analyze | GeneratedCodeAnalysisFlags.ReportDiagnostics);
        context.EnableConcurrentExecution();
        context.RegisterCompilationStartAction(start =>
        {
            if (start.Compilation.GetTypeByMetadataName("Pawl.AspNetCore.LockAttribute") is not { } lockAttribute)
                return;
            var locked = new Lazy<ImmutableHashSet<ISymbol>>(() => FindLockedMethods(start.Compilation, lockAttribute));
            start.RegisterOperationAction(call => Analyze(call, locked.Value), OperationKind.Invocation, OperationKind.MethodReference);
        });
    }

    private static void Analyze(OperationAnalysisContext context, ImmutableHashSet<ISymbol> locked)
    {
        var target = context.Operation is IInvocationOperation call
            ? call.TargetMethod
            : ((IMethodReferenceOperation)context.Operation).Method;
        var isLocked = locked.Contains(target) || locked.Contains(target.OriginalDefinition);
        // Do not report an override that calls its base method. The override inherits [Lock], so that call is already
        // under the lock.
        if (isLocked && !(context.ContainingSymbol as IMethodSymbol).SelfAndOverridden().Any(target.Is))
            context.ReportDiagnostic(Diagnostic.Create(Rule, context.Operation.Syntax.GetLocation(), target.Name));
    }

    /// <summary>
    /// Returns all methods that have or inherit [Lock], and the interface methods that they implement, because
    /// application services are usually called through an interface.
    /// </summary>
    private static ImmutableHashSet<ISymbol> FindLockedMethods(Compilation compilation, INamedTypeSymbol lockAttribute)
    {
        var assemblies = compilation.SourceModule.ReferencedAssemblySymbols.Append(compilation.Assembly)
            .Where(assembly => assembly.Modules.Any(module => module.ReferencedAssemblySymbols.Any(lockAttribute.ContainingAssembly.Is)));
        var locked = new List<ISymbol>();
        foreach (var type in assemblies.SelectMany(assembly => TypesIn(assembly.GlobalNamespace)))
        {
            var methods = type.SelfAndBaseTypes().SelectMany(each => each.GetMembers()).Where(IsLocked).ToList();
            if (methods.Count == 0)
                continue;
            locked.AddRange(methods);
            locked.AddRange(type.AllInterfaces.SelectMany(each => each.GetMembers())
                .Where(member => methods.Any(method => Implements((IMethodSymbol)method, type, member))));
        }
        return locked.ToImmutableHashSet<ISymbol>(SymbolEqualityComparer.Default);

        bool IsLocked(ISymbol member) => (member as IMethodSymbol).SelfAndOverridden()
            .Any(method => method.GetAttributes().Any(attribute => attribute.AttributeClass.IsOrInherits(lockAttribute)));
    }

    private static bool Implements(IMethodSymbol method, INamedTypeSymbol type, ISymbol interfaceMember) =>
        method.SelfAndOverridden().Any(each => each.Is(type.FindImplementationForInterfaceMember(interfaceMember)));

    private static IEnumerable<INamedTypeSymbol> TypesIn(INamespaceSymbol scope) =>
        scope.GetTypeMembers().Concat(scope.GetNamespaceMembers().SelectMany(TypesIn));
}
