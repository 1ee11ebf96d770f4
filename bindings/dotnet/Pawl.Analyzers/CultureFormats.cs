using System.Text.RegularExpressions;

namespace Pawl.Analyzers;

/// <summary>Knows which values and formats .NET prints differently in different cultures.</summary>
/// <remarks>
/// A number without separators counts as fixed. Only its minus sign varies, which <c>LockRequest</c> checks at run time.
/// </remarks>
internal static class CultureFormats
{
    private static readonly Regex Literal = new(@"\\.|'[^']*'|""[^""]*""");

    // Years, months and days depend on the culture's calendar: 2030 is 2573 in Thailand.
    private static readonly Regex CulturalDate = new("^[^OoRrsu]?$|[yMdgt/:]");
    private static readonly Regex CulturalInteger = new(@"^[CcNnPpEe]\d*$|^[Ff]([1-9]\d*)?$|[.,%]");
    private static readonly Regex WholeNumber = new("^([Ff]0|[0#]+)$");
    private static readonly Regex Placeholder = new(@"\{\{|\{(?<index>\d+)[^:}]*(:(?<format>[^}]*))?\}");

    /// <summary>Returns whether the text of a date or a number with this format depends on the culture.</summary>
    public static bool Varies(ITypeSymbol? type, string format)
    {
        type = type?.WithoutNullable();
        format = Literal.Replace(format, "__");
        return (type.IsIn("System") || type.IsIn("System.Numerics")) && type!.Name switch
        {
            "DateTime" or "DateTimeOffset" or "DateOnly" or "TimeOnly" => CulturalDate.IsMatch(format),
            "Decimal" or "Double" or "Single" or "Half" => !WholeNumber.IsMatch(format),
            "TimeSpan" => format is "g" or "G",
            var name => (name.Contains("Int") || name is "Byte" or "SByte") && CulturalInteger.IsMatch(format),
        };
    }

    /// <summary>Returns whether the generated ToString of a tuple, a record or an anonymous type prints such a value.</summary>
    public static bool HasMemberThatVaries(ITypeSymbol? type, int depth = 0) =>
        depth < 4 && type?.WithoutNullable() is INamedTypeSymbol composite
        && (composite.IsTupleType ? composite.TupleElements.Select(element => element.Type)
            : composite.IsAnonymousType || (composite.IsRecord && composite.OwnToString() is { IsImplicitlyDeclared: true })
                ? composite.SelfAndBaseTypes().SelectMany(each => each.GetMembers()).OfType<IPropertySymbol>()
                    .Where(property => property is { IsStatic: false, DeclaredAccessibility: Accessibility.Public })
                    .Select(property => property.Type)
                : [])
        .Any(member => Varies(member, "") || HasMemberThatVaries(member, depth + 1));

    /// <summary>Returns the formats with which a composite format, as of <c>string.Format</c>, prints one argument.</summary>
    public static IEnumerable<string> FormatsOf(string? composite, int index) => composite is null ? [""]
        : Placeholder.Matches(composite).Cast<Match>().Where(match => match.Groups["index"].Value == $"{index}")
            .Select(match => match.Groups["format"].Value);

    /// <summary>Returns the standard format that a method such as <c>ToShortDateString</c> stands for.</summary>
    public static string? FormatOfMethod(string name) => name switch
    {
        "ToShortDateString" => "d",
        "ToLongDateString" => "D",
        "ToShortTimeString" => "t",
        "ToLongTimeString" => "T",
        _ => null,
    };

    public static bool IsCulture(IArgumentOperation argument) => argument.Parameter?.Type.Name is "IFormatProvider" or "CultureInfo";

    /// <summary>Returns whether a call formats with a culture of its own choice, and not with the current one.</summary>
    public static bool NamesCulture(IInvocationOperation call) =>
        call.TargetMethod is { Name: "Invariant", ContainingType.Name: "FormattableString" }
        || call.Arguments.Any(argument => IsCulture(argument) && !IsCurrentCulture(argument.Value.WithoutConversions()));

    // The only constant culture is null, which stands for the current one.
    private static bool IsCurrentCulture(IOperation culture) => culture is { ConstantValue.HasValue: true }
        or IPropertyReferenceOperation { Property.Name: "CurrentCulture" or "CurrentUICulture" or "InstalledUICulture" or "CurrentInfo" };
}
