using System.Collections.Immutable;
using Microsoft.CodeAnalysis;
using Microsoft.CodeAnalysis.CSharp;
using Microsoft.CodeAnalysis.CSharp.Syntax;
using Microsoft.CodeAnalysis.Diagnostics;

namespace Pawl.Analyzers;

/// <summary>
/// Reports [Lock] on a method that MVC never runs as an action, and that would therefore run unlocked.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class IneffectiveLockAnalyzer : DiagnosticAnalyzer
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL002", "[Lock] has no effect here",
        "[Lock] has no effect on {0}, which is not a controller action. {1}.", "Usage", DiagnosticSeverity.Error,
        isEnabledByDefault: true);

    public override ImmutableArray<DiagnosticDescriptor> SupportedDiagnostics => ImmutableArray.Create(Rule);

    public override void Initialize(AnalysisContext context)
    {
        // Analyze generated code too, because the compiler treats the application's .cshtml and .razor files as
        // generated.
        context.ConfigureGeneratedCodeAnalysis(GeneratedCodeAnalysisFlags.Analyze | GeneratedCodeAnalysisFlags.ReportDiagnostics);
        context.EnableConcurrentExecution();
        context.RegisterCompilationStartAction(start =>
        {
            if (start.Compilation.GetTypeByMetadataName("Pawl.AspNetCore.LockAttribute") is { } lockAttribute)
                start.RegisterSyntaxNodeAction(node => Analyze(node, lockAttribute), SyntaxKind.Attribute);
        });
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
            Report($"'{method.Name}'",
                "Call IScopedLocks.RunAndHoldAsync in it, which also covers a later commit, or WithLock on a minimal API endpoint");
        }

        void Report(string what, string fix) =>
            context.ReportDiagnostic(Diagnostic.Create(Rule, context.Node.GetLocation(), what, fix));
    }

    /// <summary>
    /// Returns whether MVC treats the method as an action. It follows the rules of MVC's
    /// DefaultApplicationModelProvider.
    /// </summary>
    private static bool IsAction(IMethodSymbol method, Compilation compilation) =>
        method is { MethodKind: MethodKind.Ordinary, DeclaredAccessibility: Accessibility.Public, IsStatic: false, IsGenericMethod: false }
        && !method.SelfAndOverridden().Any(each => HasMvcAttribute(each, "NonAction", compilation) || IsCapSubscriber(each))
        && (IsController(method.ContainingType, compilation) || IsAbpAction(method, compilation));

    /// <summary>Returns whether CAP calls the method for a message. That call skips MVC, even in a controller.</summary>
    private static bool IsCapSubscriber(IMethodSymbol method) => method.GetAttributes().Any(attribute =>
        attribute.AttributeClass?.SelfAndBaseTypes().Any(type => type.Name == "CapSubscribeAttribute") == true);

    /// <summary>
    /// Returns whether MVC treats the type as a controller. It follows the rules of MVC's ControllerFeatureProvider.
    /// </summary>
    private static bool IsController(INamedTypeSymbol type, Compilation compilation)
    {
        var types = type.SelfAndBaseTypes().ToList();
        if (type.TypeKind != TypeKind.Class || types.Any(each => HasMvcAttribute(each, "NonController", compilation)))
            return false;
        return type.Name.EndsWith("Controller", StringComparison.OrdinalIgnoreCase)
            || types.Any(each => HasMvcAttribute(each, "Controller", compilation));
    }

    /// <summary>
    /// Returns whether the ABP framework exposes this method of an application service as an action, through its auto
    /// API controllers.
    /// </summary>
    private static bool IsAbpAction(IMethodSymbol method, Compilation compilation) =>
        method.ContainingType is { TypeKind: TypeKind.Class } type && IsAbpService(type, compilation)
        && !type.SelfAndBaseTypes().Any(each => HasMvcAttribute(each, "NonController", compilation))
        && !DisablesRemoteService(type.SelfAndBaseTypes()) && !DisablesRemoteService(method.SelfAndOverridden());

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

    private static bool HasMvcAttribute(ISymbol symbol, string name, Compilation compilation)
    {
        var wanted = compilation.GetTypeByMetadataName($"Microsoft.AspNetCore.Mvc.{name}Attribute");
        return symbol.GetAttributes().Any(attribute => attribute.AttributeClass.IsOrInherits(wanted));
    }
}
