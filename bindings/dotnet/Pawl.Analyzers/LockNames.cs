using System.Text.RegularExpressions;

namespace Pawl.Analyzers;

/// <summary>The calls through which a search has come to the code of a method, the innermost first.</summary>
internal sealed class CallPath(IOperation call, CallPath? caller)
{
    public IOperation Call => call;

    public CallPath? Caller => caller;

    public int Depth { get; } = 1 + (caller?.Depth ?? 0);

    public IMethodSymbol? Method =>
        (call as IInvocationOperation)?.TargetMethod ?? (call as IMethodReferenceOperation)?.Method;

    public IOperation? Instance =>
        (call as IInvocationOperation)?.Instance ?? (call as IMemberReferenceOperation)?.Instance;
}

/// <summary>
/// Writes lock names as formulas, such as <c>order:{id}</c>. Two names with the same formula are the same lock, and
/// nothing is known about names with different formulas.
/// </summary>
internal sealed class LockNames(ValueSources sources)
{
    /// <summary>Matches a placeholder of a [Lock] template, or a doubled brace.</summary>
    public static readonly Regex Placeholder =
        new(@"\{\{|\}\}|\{(?<root>[^{}:.]+)(?<members>[^{}:]*)(?<format>:[^{}]+)?\}");

    // Ends the search in recursive code.
    private const int MaxSteps = 16;

    /// <summary>Returns the names of a request that visibly is exclusive and reentrant, and has no owner.</summary>
    public IEnumerable<string> OfRequest(IOperation request, CallPath? path)
    {
        (request, path) = Resolve(request, path);
        if (request.Type?.SpecialType == SpecialType.System_String)
            return [Formula(request, path)];
        if (request is not IObjectCreationOperation { Arguments.Length: 1 } creation
            || creation.Initializer?.Initializers.Any(ChangesReentry) == true)
        {
            return [];
        }
        return creation.Arguments[0].Value.Elements().Select(name => Formula(name, path));

        static bool ChangesReentry(IOperation option) => (option as IAssignmentOperation)?.Target.Variable()?.Name
            is null or "Reentrant" or "Owner" or "Shared" or "Limit" or "Names";
    }

    /// <summary>Returns the names of a request with any options, or null if the source code does not list them.</summary>
    public List<string>? OfAnyRequest(IOperation request, CallPath? path, int depth = 0)
    {
        (request, path) = Resolve(request, path);
        if (request.Type?.SpecialType == SpecialType.System_String)
            return [Formula(request, path)];
        var list = OptionsOf(request).FirstOrDefault(option => option.Target.Variable()?.Name == "Names")?.Value
            ?? (request as IObjectCreationOperation)?.Arguments.FirstOrDefault()?.Value;
        if (list is null)
            return request is IWithOperation copy && depth < MaxSteps ? OfAnyRequest(copy.Operand, path, depth + 1) : null;
        var names = list.Elements().ToList();
        return names.All(name => name.Type?.SpecialType == SpecialType.System_String)
            ? [.. names.Select(name => Formula(name, path))]
            : null;
    }

    /// <summary>
    /// Returns whether a request visibly is exclusive, and should outlast a transaction. With an owner or a minimum hold
    /// time, its lock can stay held after the release, so such a request does not count.
    /// </summary>
    public bool ProtectsTransaction(IOperation request, CallPath? path = null, int depth = 0)
    {
        (request, path) = Resolve(request, path);
        return OptionsOf(request).All(IsNeutral) && (request is IWithOperation copy
            ? depth < MaxSteps && ProtectsTransaction(copy.Operand, path, depth + 1)
            : request is IObjectCreationOperation || request.Type?.SpecialType == SpecialType.System_String);

        static bool IsNeutral(IAssignmentOperation option) => option.Target.Variable()?.Name switch
        {
            "OutlastTransaction" => option.Value.ConstantValue.Value is true,
            "Shared" => option.Value.ConstantValue.Value is false,
            var name => name is not ("Limit" or "Owner" or "MinHold"),
        };
    }

    private static IEnumerable<IAssignmentOperation> OptionsOf(IOperation request) =>
        ((request as IObjectCreationOperation)?.Initializer ?? (request as IWithOperation)?.Initializer)
            ?.Initializers.OfType<IAssignmentOperation>() ?? [];

    /// <summary>Returns the name that a template of [Lock] or WithLock gives for the parameters of a method.</summary>
    public static string OfTemplate(string template, IMethodSymbol method) => Placeholder.Replace(template, match =>
        method.ParameterNamed(match.Groups["root"].Value) is { } parameter
            ? Unknown(parameter.Locations[0], null) + match.Groups["members"].Value.ToUpperInvariant()
                + Format(match.Groups["format"].Value.TrimStart(':'))
            : match.Value);

    /// <summary>Follows variables, parameters and helper methods to the only source of a value.</summary>
    public (IOperation Value, CallPath? Path) Resolve(IOperation value, CallPath? path)
    {
        for (var steps = 0; steps < MaxSteps; steps++)
        {
            path = PathOfDeclaration(value, path);
            if (Source(value, path) is not ({ } source, var next))
                break;
            (value, path) = (source, next);
        }
        return (value, path);
    }

    private (IOperation? Value, CallPath? Path) Source(IOperation value, CallPath? path) => value switch
    {
        IConversionOperation conversion when conversion.OperatorMethod is null || value.Type.IsIn("Pawl") =>
            (conversion.Operand, path),
        IDelegateCreationOperation creation => (creation.Target, path),
        _ when value.IsReassigned() => default,
        ILocalReferenceOperation local => (value.WholeMember().OfType<IVariableDeclaratorOperation>()
            .FirstOrDefault(each => each.Symbol.Is(local.Local))?.Initializer?.Value, path),
        IParameterReferenceOperation { Parameter: var parameter }
            when path?.Call is IInvocationOperation call && parameter.BelongsTo(call.TargetMethod) =>
            (call.Arguments.FirstOrDefault(each => each.Parameter?.Ordinal == parameter.Ordinal)?.Value, path.Caller),
        IInstanceReferenceOperation when path is not null => (path.Instance, path.Caller),
        // A text that an object stores can differ between objects, so it stays a member of its object.
        IFieldReferenceOperation { Field.IsReadOnly: true } or IPropertyReferenceOperation { Property.IsIndexer: false }
            when Only(sources.ValuesOf(value)) is { } only && (only.ConstantValue.HasValue
                || only.Parent is IReturnOperation || value.Type?.SpecialType != SpecialType.System_String) =>
            (only, new(value, path)),
        IInvocationOperation { TargetMethod.Name: "Invariant", Arguments.Length: 1 } call =>
            (call.Arguments[0].Value, path),
        IInvocationOperation { TargetMethod.Name: "ToString", Arguments.IsEmpty: true } call => (call.Instance, path),
        IInvocationOperation call => (Only(sources.BodyOf(call.TargetMethod, call).Results()), new(call, path)),
        _ => default,
    };

    private string Formula(IOperation value, CallPath? path, int depth = 0)
    {
        (value, path) = Resolve(value, path);
        return value switch
        {
            _ when depth > MaxSteps || value.IsReassigned() => Unknown(value.Syntax.GetLocation(), path),
            { ConstantValue: { HasValue: true, Value: var constant } } => $"{constant}",
            IInterpolatedStringOperation text => string.Concat(text.Parts.Select(Part)),
            IInterpolatedStringTextOperation text => Part(text.Text),
            IInterpolationOperation { Alignment: null } hole =>
                Part(hole.Expression) + Format(hole.FormatString?.ConstantValue.Value as string),
            IBinaryOperation { Type.SpecialType: SpecialType.System_String } sum =>
                Part(sum.LeftOperand) + Part(sum.RightOperand),
            IMemberReferenceOperation { Instance: { } owner, Member: not IPropertySymbol { IsIndexer: true } } use =>
                $"{Part(owner)}.{use.Member.Name.ToUpperInvariant()}",
            IFieldReferenceOperation { Field: { IsReadOnly: true } field } => $"\0{field}",
            IInstanceReferenceOperation => Unknown(Location.None, path),
            IParameterReferenceOperation reference => Unknown(reference.Parameter.Locations[0], path),
            ILocalReferenceOperation reference => Unknown(reference.Local.Locations[0], path),
            _ => Unknown(value.Syntax.GetLocation(), path),
        };

        string Part(IOperation part) => Formula(part, path, depth + 1);
    }

    // A lock name cannot contain NUL, so literal text never equals such a part of a formula.
    private static string Unknown(Location origin, CallPath? path) =>
        $"\0{origin}" + (path is null ? "" : Unknown(path.Call.Syntax.GetLocation(), path.Caller));

    private static string Format(string? format) => string.IsNullOrEmpty(format) ? "" : $"\0:{format}";

    /// <summary>Leaves out the calls of local functions that have only captured a variable.</summary>
    private static CallPath? PathOfDeclaration(IOperation value, CallPath? path)
    {
        var declaration = value.Variable()?.DeclaringSyntaxReferences.FirstOrDefault()?.GetSyntax();
        while ((declaration is not null || value is IInstanceReferenceOperation)
            && path?.Method is { MethodKind: MethodKind.LocalFunction } function
            && !function.DeclaringSyntaxReferences[0].GetSyntax().Contains(declaration))
        {
            path = path.Caller;
        }
        return path;
    }

    private static IOperation? Only(IEnumerable<IOperation> values) =>
        values.Take(2).ToList() is { Count: 1 } only ? only[0] : null;
}
