using System.Collections.Concurrent;
using System.Globalization;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a wait that pawl cannot see at run time, if the waiting code holds a lock that the awaited code acquires
/// again. That acquire cannot re-enter, and times out.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class UnseenWaitAnalyzer() : PawlAnalyzer(checksGeneratedCode: false, Rule, OwnerRule)
{
    private const string Id = "PAWL010";

    private static readonly DiagnosticDescriptor Rule = new(Id, "A nested acquire is behind an unseen wait",
        "pawl cannot see that the holder of the lock waits in {0}, so the nested acquire at {1} can time out. "
        + "Put this wait inside 'using ({2}.Lend())'.",
        "Reliability", DiagnosticSeverity.Warning, isEnabledByDefault: true,
        customTags: WellKnownDiagnosticTags.CompilationEnd);

    private static readonly DiagnosticDescriptor OwnerRule = new(Id, Rule.Title,
        "{0} runs its factory without the execution context of the lock's holder, so the nested acquire at {1} "
        + "times out. Set 'Owner = {2}.Owner' in the LockRequest of that acquire.",
        Rule.Category, DiagnosticSeverity.Warning, isEnabledByDefault: true,
        customTags: WellKnownDiagnosticTags.CompilationEnd);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        var sources = new ValueSources(start,
            type => type?.Name is "String" or "LockRequest" or "ResiliencePipeline");
        var checks = new ConcurrentBag<Func<IEnumerable<Diagnostic>>>();
        start.RegisterOperationAction(step =>
        {
            if (step.Operation is IInvocationOperation acquire && acquire.LockRequest() is not null)
                checks.Add(() => CheckAcquire(acquire, sources));
            else if (LockedEndpoint.IsDeclaredBy(step.Operation, step.ContainingSymbol))
                checks.Add(() => CheckEndpoint(LockedEndpoint.Of(step.Operation, step.ContainingSymbol, sources), sources));
        }, OperationKind.Invocation, OperationKind.MethodBody);
        start.RegisterCompilationEndAction(end =>
        {
            // One wait can hide several acquires. Sort them, so that each build gives the same message.
            foreach (var wait in checks.SelectMany(check => check()).GroupBy(problem => problem.Location))
                end.ReportDiagnostic(wait
                    .OrderBy(problem => problem.GetMessage(CultureInfo.InvariantCulture), StringComparer.Ordinal).First());
        });
    }

    private static IEnumerable<Diagnostic> CheckAcquire(IInvocationOperation call, ValueSources sources)
    {
        var names = new LockNames(sources);
        var held = names.OfRequest(call.LockRequest()!, null).ToList();
        if (held.Count == 0)
            return [];
        var work = call.LockedWork();
        var search = new NestedAcquireSearch(sources, held, call);
        if (work is null)
        {
            var code = new HeldCode(call);
            search.VisitSteps(code.Steps);
            return Describe(search, code.Handle?.Name);
        }
        search.VisitDelegate(work);
        var lambda = (names.Resolve(work, null).Value as IAnonymousFunctionOperation)?.Symbol;
        return Describe(search, lambda?.Parameters.Length == 2 ? lambda.Parameters[0].Name : null);
    }

    private static IEnumerable<Diagnostic> CheckEndpoint(LockedEndpoint? endpoint, ValueSources sources)
    {
        if (endpoint is null)
            return [];
        var search = new NestedAcquireSearch(sources, endpoint.Names, acquire: null);
        search.VisitFunction(endpoint.Body);
        var http = endpoint.Handler.Parameters.FirstOrDefault(each => each.Type.Name == "HttpContext")?.Name ?? "HttpContext";
        return Describe(search, $"{http}.GetLock()");
    }

    private static IEnumerable<Diagnostic> Describe(NestedAcquireSearch search, string? handle) =>
        from found in search.Found
        let nested = found.Acquire.Syntax.GetLocation().GetLineSpan()
        let rule = found.Kind == UnseenWait.ForDetachedDelegates ? OwnerRule : Rule
        select Diagnostic.Create(rule, found.Wait.Syntax.GetLocation(),
            $"{found.Wait.TargetMethod.ContainingType.Name}.{found.Wait.TargetMethod.Name}",
            $"{Path.GetFileName(nested.Path)}({nested.StartLinePosition.Line + 1})",
            handle is null or "_" ? "handle" : handle);
}
