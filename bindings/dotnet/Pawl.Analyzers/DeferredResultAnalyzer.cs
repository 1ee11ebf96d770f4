namespace Pawl.Analyzers;

/// <summary>
/// Reports a result of RunAsync or TryRunAsync that could only do its work after the release. pawl refuses it at run
/// time too, but may see it only after the work has committed.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class DeferredResultAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule)
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL011", "The work's result would run after the release",
        "The work's result contains {0}, which would run after the lock is released. {1} inside the work.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true);

    protected override void Register(CompilationStartAnalysisContext start) => start.RegisterOperationAction(Analyze, OperationKind.Argument);

    private static void Analyze(OperationAnalysisContext context)
    {
        if (context.Operation is not IArgumentOperation
            {
                Parameter.Name: "work",
                Parent: IInvocationOperation { TargetMethod.TypeArguments.Length: 1 } call,
            } work || call.LockRequest() is null)
        {
            return;
        }
        var result = call.TargetMethod.TypeArguments[0].WithoutNullable();
        var returned = (work.Value as IDelegateCreationOperation)?.Target.Results() ?? [];
        if (result.IsTask() && result.IsIn("System.Threading.Tasks"))
            Report(work, "a task", "Await it");
        else if (IsLazy(result))
            Report(work, "a query or an iterator", "Call ToList or ToListAsync");
        else if (FindQuery(returned, isWrapped: false) is { } query)
            Report(query, "a database query", "Call ToListAsync");

        void Report(IOperation place, string what, string fix) =>
            context.ReportDiagnostic(Diagnostic.Create(Rule, place.Syntax.GetLocation(), what, fix));
    }

    /// <summary>Returns whether no array can replace a value of this type, or a member of this tuple.</summary>
    private static bool IsLazy(ITypeSymbol type) => type is INamedTypeSymbol { IsTupleType: true } tuple
        ? tuple.TupleElements.Any(element => IsLazy(element.Type))
        : (type.IsIn("System.Linq") || type.IsIn("System.Collections.Generic")) && type.Name is "IQueryable"
            or "IOrderedQueryable" or "IOrderedEnumerable" or "ParallelQuery" or "OrderedParallelQuery"
            or "IAsyncEnumerable";

    /// <summary>Returns a query of Entity Framework that an HTTP result or an anonymous object contains.</summary>
    private static IOperation? FindQuery(IEnumerable<IOperation> values, bool isWrapped) =>
        values.Select(value => FindQuery(value, isWrapped)).FirstOrDefault(query => query is not null);

    private static IOperation? FindQuery(IOperation value, bool isWrapped)
    {
        value = value.WithoutConversions();
        if (value.Type is { } type && type.AllInterfaces.Any(each => each.Name == "IQueryable"))
            return isWrapped && StartsAtTable(value) ? value : null;
        var (parts, wraps) = value switch
        {
            ITupleOperation tuple => (tuple.Elements, false),
            IConditionalOperation choice => (choice.ChildOperations.Skip(1), false),
            IAnonymousObjectCreationOperation creation =>
                (creation.Initializers.OfType<IAssignmentOperation>().Select(member => member.Value), true),
            IInvocationOperation call
                when call.TargetMethod.ContainingType.Name is "Results" or "TypedResults" or "ControllerBase" =>
                (call.Arguments.Where(each => each.Parameter?.Name is "value" or "data")
                    .Select(each => each.Value), true),
            _ => (Enumerable.Empty<IOperation>(), false),
        };
        return FindQuery(parts, isWrapped || wraps);
    }

    // Any other IQueryable may be a list in memory, which is a harmless result.
    private static bool StartsAtTable(IOperation query) => query.WithoutConversions() switch
    {
        { Type.Name: "DbSet" } => true,
        ITranslatedQueryOperation translated => StartsAtTable(translated.Operation),
        IInvocationOperation { TargetMethod: { IsExtensionMethod: true, Name: not "AsQueryable" } } call =>
            StartsAtTable(call.Arguments[0].Value),
        _ => false,
    };
}
