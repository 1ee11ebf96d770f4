using System.Collections;
using System.Diagnostics.CodeAnalysis;
using System.Net;
using System.Numerics;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl.AspNetCore;

/// <summary>The text of a value in a lock name. Equal values have the same text, on every machine.</summary>
internal static class NameValue
{
    private const string IsoTime = "HH:mm:ss.FFFFFFF", IsoDateTime = "yyyy-MM-ddT" + IsoTime;
    private const string NoTrailingZeros = "0.############################";

    // Other types of .NET, such as tuples and JsonElement, can print equal values differently.
    private static readonly HashSet<Type> StableTypes =
    [
        typeof(string), typeof(Guid), typeof(byte[]), typeof(Uri), typeof(Version), typeof(IPAddress), typeof(IPEndPoint),
        typeof(decimal), typeof(Half), typeof(Int128), typeof(UInt128), typeof(BigInteger),
        typeof(DateTime), typeof(DateTimeOffset), typeof(DateOnly), typeof(TimeOnly), typeof(TimeSpan),
    ];

    /// <summary>Whether a name may contain the type. An application's type is trusted if its author wrote its text.</summary>
    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "An override of ToString is never trimmed.")]
    public static bool IsStable(Type type)
    {
        if (type.IsPrimitive || type.IsEnum || StableTypes.Contains(type))
            return true;
        if (IsOfDotNet(type) || type.IsAssignableTo(typeof(IEnumerable)))
            return false;
        // Native AOT does not tell whether a type overrides ToString. There, Format finds it out.
        if (type.IsAssignableTo(typeof(IFormattable)) || !RuntimeFeature.IsDynamicCodeSupported)
            return true;
        return type.GetMethod(nameof(ToString), Type.EmptyTypes) is { } method
            && !IsOfDotNet(method.DeclaringType!) && !method.IsDefined(typeof(CompilerGeneratedAttribute), inherit: false);
    }

    /// <summary>Call it in the invariant culture.</summary>
    /// <returns>Null if the value turns out to have no stable text.</returns>
    public static string? Format(object value, string? format) => value switch
    {
        string text => text,
        byte[] bytes => Convert.ToHexString(bytes),
        decimal number => decimal.Parse(number.ToString(NoTrailingZeros)).ToString(format),
        0d or 0f => 0d.ToString(format), // also the negative zero
        Half number when number == Half.Zero => 0d.ToString(format),
        // DateTime's equality ignores Kind. With any other kind, a format could print the machine's time zone.
        DateTime time => DateTime.SpecifyKind(time, DateTimeKind.Utc).ToString(format ?? IsoDateTime),
        DateTimeOffset time => time.ToUniversalTime().ToString(format ?? IsoDateTime + "Z"),
        DateOnly day => day.ToString(format ?? "O"),
        TimeOnly time => time.ToString(format ?? IsoTime),
        // Uri's equality ignores the user and the fragment.
        Uri { IsAbsoluteUri: true, Scheme: not "mailto" } uri =>
            uri.GetComponents(UriComponents.HttpRequestUrl, UriFormat.SafeUnescaped),
        IFormattable formattable => formattable.ToString(format, null),
        _ => HandwrittenText(value),
    };

    /// <summary>Returns null for the default text of an object or a record.</summary>
    private static string? HandwrittenText(object value)
    {
        var (text, type) = (value.ToString() ?? "", value.GetType());
        var recordPrefix = type.Name.Split('`')[0] + " { ";
        return text == type.ToString() || text.StartsWith(recordPrefix, StringComparison.Ordinal) ? null : text;
    }

    private static bool IsOfDotNet(Type type) => type.Namespace?.Split('.')[0] is "System" or "Microsoft";
}
