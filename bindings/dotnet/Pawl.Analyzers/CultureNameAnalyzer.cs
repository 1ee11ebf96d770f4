using System.Collections.Concurrent;

namespace Pawl.Analyzers;

/// <summary>
/// Reports text that depends on the current culture and becomes part of a lock name. Servers or requests with different
/// languages would then get different locks for one resource.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class CultureNameAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule)
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL009", "A lock name depends on the current culture",
        "This part of a lock name depends on the current culture, so one resource can get several locks. Write {0} instead. "
        + "If that changes a name that is in use, stop the old instances before you start new ones.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true, customTags: WellKnownDiagnosticTags.CompilationEnd);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        // With this property, every culture formats as the invariant one does.
        if (start.Options.AnalyzerConfigOptionsProvider.GlobalOptions
                .TryGetValue("build_property.InvariantGlobalization", out var setting)
            && bool.TryParse(setting, out var isInvariant) && isInvariant)
        {
            return;
        }
        var sources = new ValueSources(start, NameSearch.CanCarryText);
        var names = new ConcurrentBag<IOperation>();
        start.RegisterOperationAction(step =>
        {
            if (NameIn(step.Operation) is { ConstantValue.HasValue: false } name)
                names.Add(name);
        }, OperationKind.Conversion, OperationKind.Argument, OperationKind.SimpleAssignment);
        start.RegisterCompilationEndAction(end =>
        {
            foreach (var found in new NameSearch(sources).FindCulturalText(names))
                end.ReportDiagnostic(Diagnostic.Create(Rule, found.Key.GetLocation(), found.Value));
        });
    }

    /// <summary>Returns the name or names that the operation passes to a lock.</summary>
    private static IOperation? NameIn(IOperation step) => step switch
    {
        IConversionOperation { OperatorMethod.ContainingType: { Name: "LockRequest" } type } name when type.IsIn("Pawl") => name.Operand,
        ISimpleAssignmentOperation { Target: IPropertyReferenceOperation { Property: { Name: "Names" or "Prefix" } property } } name
            when property.ContainingType.IsIn("Pawl") => name.Value,
        IArgumentOperation { Parameter: { } parameter } name when IsName(parameter) => name.Value,
        _ => null,
    };

    private static bool IsName(IParameterSymbol parameter)
    {
        // A delegate that names an endpoint's lock is left out, because pawl calls it with the invariant culture.
        if (parameter.Name is not ("name" or "names" or "resource" or "key" or "lockName" or "lockKey")
            || (parameter.Type.ElementType() ?? parameter.Type).SpecialType != SpecialType.System_String)
        {
            return false;
        }
        var type = parameter.ContainingType;
        if (type.IsIn("Medallion.Threading") || type.Name == "IAbpDistributedLock")
            return true;
        // The application's lock service in another project, whose code is not available.
        if (parameter is { DeclaringSyntaxReferences.IsEmpty: true, ContainingSymbol: IMethodSymbol method } && method.ReturnType.IsPendingLock())
            return true;
        return type.ContainingAssembly?.Name is "Pawl" or "Pawl.AspNetCore" or "Pawl.DistributedLock" or "Pawl.Scheduling"
            && parameter.ContainingSymbol.Name is not ("AddPawl" or "AddKeyedPawl");
    }
}
