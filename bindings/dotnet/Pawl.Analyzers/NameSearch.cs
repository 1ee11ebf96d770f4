using Microsoft.CodeAnalysis.CSharp.Syntax;

namespace Pawl.Analyzers;

/// <summary>
/// Follows lock names back through variables, helper methods and wrappers, to the code that formats a value with the
/// current culture.
/// </summary>
internal sealed class NameSearch(ValueSources sources)
{
    private const string Invariant = "CultureInfo.InvariantCulture";
    private const int MaxCallDepth = 5;

    private readonly HashSet<(IOperation, SyntaxNode?, IOperation?, IOperation?)> visited = [];
    private readonly Dictionary<SyntaxNode, string> found = [];

    /// <summary>Returns whether a value of the type can be text, or can hide a value that is formatted later.</summary>
    public static bool CanCarryText(ITypeSymbol? type) => (type.ElementType() ?? type?.AwaitedType()) is ITypeParameterSymbol
        or { Name: "String" or "Char" or "Byte" or "Object" or "StringBuilder" or "FormattableString" or "IFormattable" or "IConvertible" };

    /// <summary>Returns each expression that depends on the culture, with the code that should replace it.</summary>
    public Dictionary<SyntaxNode, string> FindCulturalText(IEnumerable<IOperation> names)
    {
        foreach (var name in names)
            Visit(name, null, []);
        return found;
    }

    // `formatting` is the code that turns the value into text. `calls` are the calls of helper methods through whose
    // results the search has come, the innermost first.
    private void Visit(IOperation? value, Formatting? formatting, IInvocationOperation[] calls)
    {
        if ((value?.Type.ElementType() ?? value?.Type)?.SpecialType == SpecialType.System_String)
            formatting = null;
        if (value is null || !visited.Add((value, formatting?.Code, calls.FirstOrDefault(), calls.LastOrDefault())))
            return;
        if (formatting is not null)
            CheckType(value, formatting, calls);
        if (IsInterpolated(value))
        {
            VisitHoles(value, namesCulture: formatting?.NamesCulture == true && (IsHandler(value) || value.Type?.Name != "Object"), calls);
            return;
        }
        if (value is IConversionOperation { Type.Name: "Object" or "IFormattable" or "IConvertible" or "IEnumerable" } boxing)
            Visit(boxing.Operand, formatting, calls);
        else if (value.Type is null or { SpecialType: SpecialType.System_Void } || CanCarryText(value.Type))
            VisitParts(value, formatting, calls);
    }

    private void CheckType(IOperation value, Formatting formatting, IInvocationOperation[] calls)
    {
        var type = formatting.IsList ? value.Type.ElementType() ?? value.Type : value.Type;
        if (!formatting.NamesCulture && CultureFormats.Varies(type, formatting.Format) && !(formatting.Format == "" && IsRounded(value)))
        {
            found[formatting.Code] = type.Is(value.Type) || formatting.Code != value.Syntax ? formatting.Fix
                : $"{value.Syntax}.Select(each => FormattableString.Invariant($\"{{each}}\"))";
        }
        // The ToString of a tuple or a record ignores the culture that its caller has named.
        else if (CultureFormats.HasMemberThatVaries(type))
        {
            found[formatting.Code] = $"each member of {value.Syntax} in FormattableString.Invariant($\"...\")";
        }
        else if (type?.OwnToString() is { } toString
            && !(formatting.NamesCulture && type.AllInterfaces.Any(each => each.Name == "IFormattable")))
        {
            foreach (var text in sources.BodyOf(toString, value).Results())
                Visit(text, null, calls);
        }
    }

    // A handler, as in string.Create(culture, $"..."), gets the values of the holes and formats them itself.
    private static bool IsHandler(IOperation value) =>
        value.Type?.Name.EndsWith("InterpolatedStringHandler", StringComparison.Ordinal) == true;

    private static bool IsInterpolated(IOperation value) => IsHandler(value) || value.WithoutConversions() is IInterpolatedStringOperation;

    // The holes are found by their syntax, because the operations of a handler differ between versions of the compiler.
    private void VisitHoles(IOperation text, bool namesCulture, IInvocationOperation[] calls)
    {
        foreach (var hole in text.Syntax.DescendantNodes(node => node is not InterpolationSyntax).OfType<InterpolationSyntax>())
        {
            var value = text.Descendants().FirstOrDefault(each => each.Type is not null && hole.Expression.Contains(each.Syntax));
            var format = hole.FormatClause?.FormatStringToken.ValueText ?? "";
            Visit(value, new(hole.Parent!, $"FormattableString.Invariant({hole.Parent})", format, namesCulture), calls);
        }
    }

    private void VisitParts(IOperation value, Formatting? formatting, IInvocationOperation[] calls)
    {
        switch (value)
        {
            case IBinaryOperation or ICompoundAssignmentOperation:
                foreach (var operand in value.ChildOperations)
                    Visit(operand, Formatting.Of(operand), calls);
                break;
            case IInvocationOperation call:
                VisitCall(call, formatting, calls);
                break;
            // A helper that tests the type of an object may format dates and numbers in another branch.
            case IParameterReferenceOperation reference when formatting is not null && IsTestedForType(reference):
                break;
            case IParameterReferenceOperation { Parameter: var parameter }
                when Array.FindIndex(calls, call => parameter.BelongsTo(call.TargetMethod)) is >= 0 and var index:
                Visit(calls[index].Arguments.FirstOrDefault(each => each.Parameter?.Ordinal == parameter.Ordinal)?.Value,
                    formatting, [.. calls.Skip(index + 1)]);
                break;
            case IParameterReferenceOperation { Parameter.ContainingSymbol: INamedTypeSymbol { IsExtension: true } block }
                when Array.FindIndex(calls, call => block.Is(call.TargetMethod.ContainingType.OriginalDefinition)) is >= 0 and var index:
                Visit(calls[index].Instance, formatting, [.. calls.Skip(index + 1)]);
                break;
            case IPropertyReferenceOperation { Property.ContainingType.IsExtension: true } property:
                VisitAll([property.Instance, .. sources.ValuesOf(property)], formatting, calls);
                break;
            case IMethodReferenceOperation group:
                VisitAll(sources.BodyOf(group.Method, group).Results(), formatting, calls);
                break;
            case IAnonymousFunctionOperation:
                VisitAll(value.Results(), formatting, calls);
                break;
            case IPropertyReferenceOperation { Property.IsIndexer: true } element:
                Visit(element.Instance, formatting, calls);
                break;
            case ILocalReferenceOperation or IParameterReferenceOperation or IMemberReferenceOperation:
                VisitAll(sources.ValuesOf(value), formatting, calls);
                break;
            case IConditionalOperation choice:
                VisitAll([choice.WhenTrue, choice.WhenFalse], formatting, calls);
                break;
            case ISwitchExpressionOperation choice:
                VisitAll(choice.Arms.Select(arm => arm.Value), formatting, calls);
                break;
            case IArrayCreationOperation array:
                Visit(array.Initializer, formatting, calls);
                break;
            case IObjectCreationOperation creation:
                VisitAll(creation.Arguments, formatting, calls);
                VisitAll(creation.Initializer?.Initializers.SelectMany(add => add.ChildOperations) ?? [], formatting, calls);
                break;
            default:
                VisitAll(value.ChildOperations, formatting, calls);
                break;
        }
    }

    private void VisitAll(IEnumerable<IOperation?> values, Formatting? formatting, IInvocationOperation[] calls)
    {
        foreach (var value in values)
            Visit(value, formatting, calls);
    }

    private void VisitCall(IInvocationOperation call, Formatting? formatting, IInvocationOperation[] calls)
    {
        var method = call.TargetMethod;
        if (method.MethodKind == MethodKind.DelegateInvoke)
        {
            VisitAll(sources.ValuesOf(call.Instance!).OfType<IDelegateCreationOperation>().Select(each => each.Target), formatting, calls);
        }
        else if (sources.BodyOf(method, call) is { } body)
        {
            if (calls.Length < MaxCallDepth)
                VisitAll(body.Results(), formatting, [call, .. calls]);
        }
        else if (method.Name == "ToString" && call.Instance is not null || CultureFormats.FormatOfMethod(method.Name) is not null)
        {
            VisitToString(call, calls);
        }
        else if (method.ContainingType.Name is "String" or "StringBuilder" or "FormattableString" or "Convert")
        {
            VisitTextMethod(call, calls);
        }
        else if (method.ContainingType.IsIn("System.Linq") || method.ContainingType.ElementType() is not null
            || method.ContainingType.Name is "Path" or "Uri" or "Encoding" || method.ContainingType.IsIn("System.Security.Cryptography"))
        {
            var selectors = call.Arguments.Select(argument => (argument.Value as IDelegateCreationOperation)?.Target)
                .Where(_ => method.Name is "Select" or "SelectMany" or "ConvertAll");
            var inputs = call.Arguments.Select(argument => argument.Value).Append(call.Instance).Where(input => CanCarryText(input?.Type));
            VisitAll(inputs.Concat(selectors), formatting, calls);
        }
    }

    private void VisitToString(IInvocationOperation call, IInvocationOperation[] calls)
    {
        var argument = call.Arguments.FirstOrDefault(each => each.Parameter?.Type.SpecialType == SpecialType.System_String);
        var standard = CultureFormats.FormatOfMethod(call.TargetMethod.Name);
        var written = standard is not null ? $"\"{standard}\", " : argument is not null ? $"{argument.Syntax}, " : "";
        var receiver = (call.Syntax as InvocationExpressionSyntax)?.Expression.ToString()
            .Replace($".{call.TargetMethod.Name}", ".ToString");
        var fix = call.Instance?.Type is { IsValueType: true, Name: not "Nullable" }
            ? $"{receiver}({written}{Invariant})"
            : Formatting.Of(call.Instance ?? call).Fix;
        var format = standard ?? argument?.Value.ConstantValue.Value as string ?? "";
        Visit(call.Instance, new(call.Syntax, fix, format, CultureFormats.NamesCulture(call)), calls);
    }

    private void VisitTextMethod(IInvocationOperation call, IInvocationOperation[] calls)
    {
        var (name, namesCulture) = (call.TargetMethod.Name, CultureFormats.NamesCulture(call));
        var callee = (call.Syntax as InvocationExpressionSyntax)?.Expression;
        var values = call.Arguments.Where(argument => !CultureFormats.IsCulture(argument)).OrderBy(argument => argument.Parameter?.Ordinal)
            .SelectMany(argument => Elements(argument, isList: argument.Parameter?.IsParams == true)).ToList();
        Visit(call.Instance, null, calls);
        // Turkish has other capital and small forms of the letter i.
        if (name is "ToLower" or "ToUpper" && !namesCulture && !IsHexadecimal(call.Instance))
            found[call.Syntax] = $"{callee}Invariant()";
        if (name is not ("Format" or "AppendFormat"))
        {
            var isList = name is "Join" or "AppendJoin" or "Concat";
            foreach (var value in values)
                Visit(value, Formatting.Of(value, namesCulture, isList), calls);
            return;
        }
        Visit(values[0], null, calls);
        var fix = $"{callee}({Invariant}, {string.Join(", ", values.Select(value => value.Syntax))})";
        // An array in a variable has an unknown number of elements, so the format of each is unknown.
        var composite = values.Last().Type is IArrayTypeSymbol ? null : values[0].ConstantValue.Value as string;
        for (var index = 1; index < values.Count; index++)
        {
            foreach (var format in CultureFormats.FormatsOf(composite, index - 1))
                Visit(values[index], new(call.Syntax, fix, format, namesCulture), calls);
        }
    }

    /// <summary>Returns the values that the caller has written for a <c>params</c> parameter, or else the argument.</summary>
    private static IEnumerable<IOperation> Elements(IArgumentOperation argument, bool isList) => argument.Value switch
    {
        IArrayCreationOperation { Initializer: { } array } when isList => array.ElementValues,
        var list when isList && list.WithoutConversions() is ICollectionExpressionOperation collection => collection.Elements,
        var value => [value],
    };

    private static bool IsTestedForType(IParameterReferenceOperation reference) =>
        reference.WholeMember().OfType<IParameterReferenceOperation>().Any(use => use.Parameter.Is(reference.Parameter)
            && use.Parent is IIsTypeOperation or ISwitchOperation or ISwitchExpressionOperation or IConversionOperation { IsTryCast: true }
                or IIsPatternOperation { Pattern: IDeclarationPatternOperation });

    private static bool IsRounded(IOperation number) => number is IInvocationOperation
    {
        TargetMethod: { Name: "Floor" or "Ceiling" or "Truncate" or "Round", Parameters.Length: 1 } method,
    } && method.ContainingType.IsIn("System");

    private static bool IsHexadecimal(IOperation? text) => text is IInvocationOperation call
        && (call.Instance?.Type?.Name == "Guid" || call.TargetMethod.ContainingType.Name == "BitConverter"
            || (call.TargetMethod.Name == "ToString" && call.Arguments.Any(each => each.Value.ConstantValue.Value is "x" or "X" or "x2" or "X2"))
            || call.TargetMethod.Name == "ToHexString" || (call.TargetMethod.Name == "Replace" && IsHexadecimal(call.Instance)));

    /// <summary>Code that turns a value into text, and the <c>Fix</c> that does the same with the invariant culture.</summary>
    private sealed class Formatting(SyntaxNode code, string fix, string format, bool namesCulture, bool isList = false)
    {
        public SyntaxNode Code => code;

        public string Fix => fix;

        public string Format => format;

        public bool NamesCulture => namesCulture;

        /// <summary>Whether the code formats the elements of a collection, as <c>string.Join</c> does.</summary>
        public bool IsList => isList;

        public static Formatting Of(IOperation value, bool namesCulture = false, bool isList = false) =>
            new(value.Syntax, $"FormattableString.Invariant($\"{{{value.Syntax}}}\")", "", namesCulture, isList);
    }
}
