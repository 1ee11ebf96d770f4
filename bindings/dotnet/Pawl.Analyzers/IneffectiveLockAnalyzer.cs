using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>
/// Reports [Lock] on a method that is not known to be an MVC action. Outside an action, [Lock] acquires nothing.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class IneffectiveLockAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule)
{
    private const string SuppressionAdvice = "If your framework does run this method as an MVC action, suppress PAWL002 on it with"
        + " [System.Diagnostics.CodeAnalysis.SuppressMessage(\"Usage\", \"PAWL002\")]";

    private static readonly DiagnosticDescriptor Rule = new("PAWL002", "[Lock] needs a controller action",
        "[Lock] works only on a controller action, and pawl does not recognize {0} as one. {1}.", "Usage",
        DiagnosticSeverity.Error, isEnabledByDefault: true);

    // The host or pawl calls the public methods of these types directly, and not as MVC actions.
    private static readonly string[] TypesWithoutActions =
    [
        "Microsoft.AspNetCore.Components.ComponentBase",
        "Microsoft.AspNetCore.Mvc.RazorPages.PageModel",
        "Microsoft.AspNetCore.SignalR.Hub",
        "Microsoft.Extensions.Hosting.IHostedService",
        "Pawl.Scheduling.IScheduledJob",
    ];

    protected override void Register(CompilationStartAnalysisContext start)
    {
        if (start.Compilation.GetTypeByMetadataName("Pawl.AspNetCore.LockAttribute") is { } lockAttribute)
            start.RegisterSyntaxNodeAction(node => Analyze(node, lockAttribute), SyntaxKind.Attribute);
    }

    private static void Analyze(SyntaxNodeAnalysisContext context, INamedTypeSymbol lockAttribute)
    {
        var model = context.SemanticModel;
        if (!(model.GetSymbolInfo(context.Node, context.CancellationToken).Symbol?.ContainingType).IsOrInherits(lockAttribute))
            return;
        var target = context.Node.Parent!.Parent!;
        if (target is LambdaExpressionSyntax)
        {
            Report("a lambda", "For a minimal API, call WithLock on the endpoint");
        }
        else if (model.GetDeclaredSymbol(target, context.CancellationToken) is IMethodSymbol method
            && !IsAction(method, context.Compilation))
        {
            var fix = "Call IScopedLocks.RunAndHoldAsync in it, which also covers a later commit, or WithLock on a minimal API endpoint";
            Report($"'{method.Name}'", MayBeUnknownAction(method, context.Compilation) ? $"{fix}. {SuppressionAdvice}" : fix);
        }

        void Report(string what, string fix) =>
            context.ReportDiagnostic(Diagnostic.Create(Rule, context.Node.GetLocation(), what, fix));
    }

    private static bool IsAction(IMethodSymbol method, Compilation compilation) =>
        CanBeAction(method, compilation)
        && (IsController(method.ContainingType, compilation) || IsAbpAction(method, compilation)
            || (IsPublicAndTopLevel(method.ContainingType) && DynamicApis.Exposes(method, compilation)));

    /// <summary>Returns whether a framework that this analyzer does not know might run the method as an action.</summary>
    private static bool MayBeUnknownAction(IMethodSymbol method, Compilation compilation) =>
        CanBeAction(method, compilation) && IsPublicAndTopLevel(method.ContainingType)
        && !OptsOutOfAbp(method) && !DynamicApis.OptsOut(method, compilation)
        && !TypesWithoutActions.Any(name => method.ContainingType.IsOrInherits(compilation.GetTypeByMetadataName(name)));

    /// <summary>
    /// Returns whether MVC treats the method as an action once a framework has made its class a controller. It follows
    /// the rules of MVC's DefaultApplicationModelProvider, and honors [NonController].
    /// </summary>
    private static bool CanBeAction(IMethodSymbol method, Compilation compilation) =>
        method is { MethodKind: MethodKind.Ordinary, DeclaredAccessibility: Accessibility.Public, IsStatic: false, IsGenericMethod: false }
        && !method.SelfAndOverridden().Any(each => HasMvcAttribute(each, "NonAction", compilation) || IsSubscriber(each))
        && !IsDisposeOrFromObject(method) && method.ContainingType.TypeKind == TypeKind.Class
        && !method.ContainingType.SelfAndBaseTypes().Any(each => HasMvcAttribute(each, "NonController", compilation));

    private static bool IsDisposeOrFromObject(IMethodSymbol method) =>
        (method is { Name: "Dispose", Parameters.Length: 0 } && method.ContainingType.IsDisposable())
        || method.SelfAndOverridden().Last().ContainingType.SpecialType == SpecialType.System_Object;

    /// <summary>
    /// Returns whether CAP or Furion's event bus calls the method for a message. That call skips MVC, even in a
    /// controller.
    /// </summary>
    private static bool IsSubscriber(IMethodSymbol method) => method.GetAttributes().Any(attribute =>
        attribute.AttributeClass.SelfAndBaseTypes().Any(type => type.Name is "CapSubscribeAttribute" or "EventSubscribeAttribute"));

    /// <summary>
    /// Returns whether the class has the name or the attribute by which MVC's ControllerFeatureProvider finds a
    /// controller.
    /// </summary>
    private static bool IsController(INamedTypeSymbol type, Compilation compilation) =>
        type.Name.EndsWith("Controller", StringComparison.OrdinalIgnoreCase)
        || type.SelfAndBaseTypes().Any(each => HasMvcAttribute(each, "Controller", compilation));

    private static bool IsPublicAndTopLevel(INamedTypeSymbol type) =>
        type is { DeclaredAccessibility: Accessibility.Public, ContainingType: null };

    /// <summary>
    /// Returns whether the ABP framework exposes this method of an application service as an action, through its auto
    /// API controllers.
    /// </summary>
    private static bool IsAbpAction(IMethodSymbol method, Compilation compilation) =>
        IsAbpService(method.ContainingType, compilation) && !OptsOutOfAbp(method);

    private static bool OptsOutOfAbp(IMethodSymbol method) =>
        DisablesRemoteService(method.ContainingType.SelfAndBaseTypes()) || DisablesRemoteService(method.SelfAndOverridden());

    private static bool IsAbpService(INamedTypeSymbol type, Compilation compilation) =>
        type.IsOrInherits(compilation.GetTypeByMetadataName("Volo.Abp.IRemoteService"))
        || type.IsOrInherits(compilation.GetTypeByMetadataName("Abp.Application.Services.IApplicationService"));

    /// <summary>
    /// Returns whether ABP's <c>[RemoteService(false)]</c> applies to a service or method. It is then not an action,
    /// but is called by a hand-written controller, so MVC never sees its [Lock].
    /// </summary>
    private static bool DisablesRemoteService(IEnumerable<ISymbol> selfAndAncestors) =>
        selfAndAncestors.SelectMany(symbol => symbol.GetAttributes())
            .FirstOrDefault(each => each.AttributeClass?.Name == "RemoteServiceAttribute") is { } attribute
        && (attribute.ConstructorArguments.Any(isEnabled => isEnabled.Value is false)
            || attribute.NamedArguments.Any(option => option is { Key: "IsEnabled", Value.Value: false }));

    private static bool HasMvcAttribute(ISymbol symbol, string name, Compilation compilation) =>
        symbol.HasAttribute($"Microsoft.AspNetCore.Mvc.{name}", compilation);
}
