namespace Pawl.Analyzers;

/// <summary>The handler of an endpoint that has <c>[Lock]</c> or <c>WithLock</c>.</summary>
internal sealed class LockedEndpoint(IMethodSymbol handler, IOperation? body, IEnumerable<string> templates)
{
    public IMethodSymbol Handler => handler;

    public IOperation? Body => body;

    /// <summary>The formulas of the names that are locked while the handler runs.</summary>
    public List<string> Names { get; } = [.. templates.Select(template => LockNames.OfTemplate(template, handler))];

    /// <summary>Returns whether the operation is a call of <c>WithLock</c>, or the body of a <c>[Lock]</c> method.</summary>
    public static bool IsDeclaredBy(IOperation step, ISymbol member) => step is IInvocationOperation call
        ? call.TargetMethod is { Name: "WithLock", ContainingAssembly.Name: "Pawl.AspNetCore" }
        : member is IMethodSymbol action && TemplatesOf(action).Any();

    /// <summary>Describes an operation that <see cref="IsDeclaredBy"/> accepts. Null if the handler is unknown.</summary>
    public static LockedEndpoint? Of(IOperation step, ISymbol member, ValueSources sources) =>
        step is IInvocationOperation call ? OfChain(call, sources)
        : member is IMethodSymbol action ? new(action, step, TemplatesOf(action))
        : null;

    private static IEnumerable<string> TemplatesOf(IMethodSymbol method) => method.SelfAndOverridden()
        .SelectMany(each => each.GetAttributes())
        .Where(each => each.AttributeClass is { Name: "LockAttribute" } type && type.IsIn("Pawl.AspNetCore")
            && !each.NamedArguments.Any(option => option.Key is "Shared" or "Limit" or "Provider"))
        .SelectMany(LockedMethods.TemplatesOf);

    /// <summary>Finds the handler of a chain such as <c>app.MapPost(route, handler).WithLock(template)</c>.</summary>
    private static LockedEndpoint? OfChain(IInvocationOperation call, ValueSources sources)
    {
        var templates = call.Arguments.Skip(1).SelectMany(names => names.Value.Elements())
            .Select(name => name.ConstantValue.Value).OfType<string>();
        IOperation? handler = null;
        for (var link = call; link is not null && handler is null;
            link = link.Arguments.FirstOrDefault()?.Value.WithoutConversions() as IInvocationOperation)
        {
            handler = link.Arguments.FirstOrDefault(argument => argument.Parameter?.Name == "handler")?.Value;
        }
        return (handler is null ? null : new LockNames(sources).Resolve(handler, null).Value) switch
        {
            IAnonymousFunctionOperation lambda => new(lambda.Symbol, lambda, templates),
            IMethodReferenceOperation group => new(group.Method, sources.BodyOf(group.Method, group), templates),
            _ => null,
        };
    }
}
