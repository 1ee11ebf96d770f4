using System.Collections.Concurrent;

namespace Pawl.Analyzers;

/// <summary>
/// Reports a lock that is released between the begin and the commit of a transaction that pawl cannot follow at run
/// time. The next holder of that lock would read the data from before the transaction.
/// </summary>
[DiagnosticAnalyzer(LanguageNames.CSharp)]
internal sealed class EarlyReleaseAnalyzer() : PawlAnalyzer(checksGeneratedCode: true, Rule, ReceivedRule)
{
    private static readonly DiagnosticDescriptor Rule = new("PAWL012", "A lock is released before the commit",
        "This lock is released before {0} at {1} commits, so the next holder can read old data. Put the whole "
        + "transaction inside the lock: 'await using (await locks.AcquireAsync(name)) {{ {2} }}'. If the lock does not "
        + "protect the transaction's data, set 'OutlastTransaction = false' in its LockRequest.",
        "Reliability", DiagnosticSeverity.Error, isEnabledByDefault: true,
        customTags: WellKnownDiagnosticTags.CompilationEnd);

    // Only a warning, because the caller may hold the lock too, or may have begun the transaction through EF Core.
    private static readonly DiagnosticDescriptor ReceivedRule = new("PAWL012", Rule.Title,
        "This lock is released before the caller commits '{0}', so the next holder can read old data. Acquire the lock in "
        + "the caller, around the whole transaction. If the lock does not protect the transaction's data, set "
        + "'OutlastTransaction = false' in its LockRequest.",
        Rule.Category, DiagnosticSeverity.Warning, isEnabledByDefault: true,
        customTags: WellKnownDiagnosticTags.CompilationEnd);

    protected override void Register(CompilationStartAnalysisContext start)
    {
        var sources = new ValueSources(start, type => type?.Name is "String" or "LockRequest");
        ConcurrentBag<IInvocationOperation> acquires = [], commits = [];
        ConcurrentBag<(IOperation Step, ISymbol Member)> endpoints = [];
        start.RegisterOperationAction(step =>
        {
            if (step.Operation is IInvocationOperation call && (call.LockRequest() ?? OuterHolders.ScopedRequest(call)) is not null)
                acquires.Add(call);
            else if (step.Operation is IInvocationOperation commit && commit.IsCommit())
                commits.Add(commit);
            else if (LockedEndpoint.IsDeclaredBy(step.Operation, step.ContainingSymbol))
                endpoints.Add((step.Operation, step.ContainingSymbol));
        }, OperationKind.Invocation, OperationKind.MethodBody);
        start.RegisterCompilationEndAction(end =>
        {
            var holders = new OuterHolders(sources, acquires,
                endpoints.Select(each => LockedEndpoint.Of(each.Step, each.Member, sources)).OfType<LockedEndpoint>());
            // Several commits can follow one release. Sort them, so that each build names the same one.
            var problems = commits.OrderBy(commit => commit.Syntax.SyntaxTree.FilePath, StringComparer.Ordinal)
                .ThenBy(commit => commit.Syntax.SpanStart).SelectMany(commit => Check(commit, sources, holders))
                .Concat(acquires.SelectMany(acquire => CheckReceived(acquire, sources, holders)));
            foreach (var acquire in problems.GroupBy(problem => problem.Location))
                end.ReportDiagnostic(acquire.First());
        });
    }

    private static IEnumerable<Diagnostic> Check(IInvocationOperation commit, ValueSources sources, OuterHolders holders)
    {
        var names = new LockNames(sources);
        var work = commit.CommittedWork() is { } value ? names.Resolve(value, null).Value : null;
        var body = work is IMethodReferenceOperation group ? sources.BodyOf(group.Method, group) : work as IAnonymousFunctionOperation;
        var begin = work is null ? BeginOf(commit) : null;
        if ((begin ?? body) is not { } origin)
            return [];
        var name = commit.TargetMethod.Name;
        return from acquire in (origin.Ancestors().LastOrDefault() ?? origin).Descendants().OfType<IInvocationOperation>()
               where acquire.LockRequest() is { } request && names.ProtectsTransaction(request)
                   && new EarlyReleaseSearch(acquire, begin, commit, body).Finds() && !holders.StillHold(acquire, commit)
               select Diagnostic.Create(Rule, acquire.Syntax.GetLocation(), name, PlaceOf(commit),
                   begin is null ? $"{name}(...);" : $"{begin.TargetMethod.Name}(); ...; {name}();");
    }

    /// <summary>Finds a lock that ends in a method which uses, and does not commit, a transaction that it has received.</summary>
    private static IEnumerable<Diagnostic> CheckReceived(IInvocationOperation acquire, ValueSources sources, OuterHolders holders)
    {
        if (acquire.LockRequest() is not { } request || !new LockNames(sources).ProtectsTransaction(request)
            || (acquire.LockedWork() is null && new HeldCode(acquire).Releases.Count == 0)
            || acquire.WholeMember().OfType<IInvocationOperation>().Any(call => call.IsCommit() || call.IsFencing()))
            return [];
        return from use in holders.HeldBy(acquire).OfType<IParameterReferenceOperation>()
               where use.Parameter.Type.IsAdoTransaction() && !holders.StillHold(acquire, acquire)
               select Diagnostic.Create(ReceivedRule, acquire.Syntax.GetLocation(), use.Parameter.Name);
    }

    private static string PlaceOf(IOperation call)
    {
        var place = call.Syntax.GetLocation().GetLineSpan();
        return $"{Path.GetFileName(place.Path)}({place.StartLinePosition.Line + 1})";
    }

    private static IInvocationOperation? BeginOf(IInvocationOperation commit) => commit.TransactionKey() is { } key
        ? commit.WholeMember().OfType<IInvocationOperation>().LastOrDefault(call => call.IsBegin() && call.IsBefore(commit)
            && call.EnclosingFunction() == commit.EnclosingFunction() && call.TransactionKey() == key)
        : null;
}
