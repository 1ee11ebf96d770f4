namespace Pawl.Analyzers;

/// <summary>Finds another holder of a lock that still holds it at a commit, in the same method or in a caller.</summary>
/// <param name="sources">The method bodies of the compilation.</param>
/// <param name="acquires">All acquires of the compilation, including those of <c>IScopedLocks</c>.</param>
/// <param name="endpoints">All locked endpoints of the compilation.</param>
internal sealed class OuterHolders(
    ValueSources sources, IEnumerable<IInvocationOperation> acquires, IEnumerable<LockedEndpoint> endpoints)
{
    private const int MaxCallDepth = 6;

    private readonly LockNames names = new(sources);

    /// <summary>Returns the request of RunAndHold or RunAndHoldAsync, and null for any other call.</summary>
    public static IOperation? ScopedRequest(IInvocationOperation call) =>
        call.TargetMethod is { Name: "RunAndHold" or "RunAndHoldAsync", ContainingType: var type } && type.IsIn("Pawl")
            ? call.Argument("request")
            : null;

    public bool StillHold(IInvocationOperation inner, IOperation commit)
    {
        var request = inner.LockRequest()!;
        return endpoints.Any(endpoint => PathsTo(commit, endpoint.Body.Descendants()).Any(path => Covers(endpoint.Names, path)))
            || acquires.Any(outer => outer.Syntax != inner.Syntax && PathsTo(commit, HeldBy(outer)).Any(path => Holds(outer, path)));

        bool Covers(List<string> held, CallPath? path) => names.OfAnyRequest(request, path)?.All(held.Contains) == true;

        bool Holds(IInvocationOperation outer, CallPath? path)
        {
            var outerRequest = outer.LockRequest() ?? ScopedRequest(outer)!;
            // A computed list of names can include any name, and so can a loop that collects handles.
            return names.OfAnyRequest(outerRequest, null) is not { } held || Covers(held, path)
                || (path is null && outerRequest.Syntax.IsEquivalentTo(request.Syntax, topLevel: false))
                || (outer.Ancestors().OfType<ILoopOperation>().FirstOrDefault() is { } loop
                    && HeldBy(outer).Any(step => loop.IsBefore(step)));
        }
    }

    /// <summary>Returns the code that may run under the lock of an acquire, including the code that is in doubt.</summary>
    public IEnumerable<IOperation> HeldBy(IInvocationOperation acquire)
    {
        var work = acquire.LockedWork() is { } value ? names.Resolve(value, null).Value.DescendantsAndSelf() : [];
        if (acquire.LockedWork() is not null && ScopedRequest(acquire) is null)
            return work;
        var end = ScopedRequest(acquire) is null ? new HeldCode(acquire).Releases.Max(release => (int?)release.Syntax.Span.End) : null;
        return work.Concat(acquire.WholeMember().Where(step => acquire.IsBefore(step) && !(step.Syntax.Span.End > end)));
    }

    /// <summary>Returns the chains of calls from some operations to the commit, and null if it is one of them.</summary>
    private IEnumerable<CallPath?> PathsTo(IOperation commit, IEnumerable<IOperation> held)
    {
        var visited = new HashSet<SyntaxNode>();
        var pending = new Queue<(IEnumerable<IOperation> Steps, CallPath? Path)>([(held, null)]);
        while (pending.Count > 0)
        {
            var (steps, path) = pending.Dequeue();
            foreach (var step in steps.Where(step => step is IInvocationOperation or IMethodReferenceOperation))
            {
                var call = new CallPath(step, path);
                if (step.Syntax == commit.Syntax)
                    yield return path;
                else if (call.Depth <= MaxCallDepth && visited.Add(step.Syntax) && sources.BodyOf(call.Method!, step) is { } body)
                    pending.Enqueue((body.Descendants(), call));
            }
        }
    }
}
