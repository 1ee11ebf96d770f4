using System.Collections;
using System.Diagnostics.CodeAnalysis;
using System.Net;
using System.Numerics;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl.AspNetCore.Names;

/// <summary>
/// Converts values to text for lock names. The text must be stable: equal values must give the same text on every
/// machine, or two requests for one resource would get different locks.
/// </summary>
internal static class NameValue
{
    private const string IsoTime = "HH:mm:ss.FFFFFFF", IsoDateTime = "yyyy-MM-ddT" + IsoTime;
    private const string NoTrailingZeros = "0.############################";

    // The .NET types that a lock name may contain, besides primitives and enums. Other types, such as tuples and
    // JsonElement, can print equal values differently, which would give one resource two locks.
    private static readonly HashSet<Type> StableTypes =
    [
        typeof(string), typeof(Guid), typeof(byte[]), typeof(Uri), typeof(Version), typeof(IPAddress), typeof(IPEndPoint),
        typeof(decimal), typeof(Half), typeof(Int128), typeof(UInt128), typeof(BigInteger),
        typeof(DateTime), typeof(DateTimeOffset), typeof(DateOnly), typeof(TimeOnly), typeof(TimeSpan),
    ];

    /// <summary>
    /// Returns whether equal values of the type give the same text, so that a lock name may contain it. An
    /// application's type is trusted if it implements <c>IFormattable</c> or has a hand-written <c>ToString</c>.
    /// </summary>
    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "An override of ToString is never trimmed.")]
    public static bool IsStable(Type type)
    {
        if (type.IsPrimitive || type.IsEnum || StableTypes.Contains(type))
            return true;
        if (IsOfDotNet(type) || type.IsAssignableTo(typeof(IEnumerable)))
            return false;
        // Under Native AOT, reflection cannot show whether a type overrides ToString. Accept the type for now: Format
        // rejects a default ToString when it sees an actual value.
        if (type.IsAssignableTo(typeof(IFormattable)) || !RuntimeFeature.IsDynamicCodeSupported)
            return true;
        return type.GetMethod(nameof(ToString), Type.EmptyTypes) is { } method
            && !IsOfDotNet(method.DeclaringType!) && !method.IsDefined(typeof(CompilerGeneratedAttribute), inherit: false);
    }

    /// <summary>
    /// Returns the text of a value for a lock name. The caller must have made the invariant culture current.
    /// </summary>
    /// <returns>Null if the value has only the default <c>ToString</c> of an object or a record.</returns>
    public static string? Format(object value, string? format) => value switch
    {
        string text => text,
        byte[] bytes => Convert.ToHexString(bytes),
        decimal number => decimal.Parse(number.ToString(NoTrailingZeros)).ToString(format),
        // Negative zero equals zero, so it must not print as "-0".
        0d or 0f => 0d.ToString(format),
        Half number when number == Half.Zero => 0d.ToString(format),
        // Two DateTime values are equal even if their Kind differs, so give them all the same Kind. Use UTC, because
        // with any other kind a format could print the machine's time zone.
        DateTime time => DateTime.SpecifyKind(time, DateTimeKind.Utc).ToString(format ?? IsoDateTime),
        DateTimeOffset time => time.ToUniversalTime().ToString(format ?? IsoDateTime + "Z"),
        DateOnly day => day.ToString(format ?? "O"),
        TimeOnly time => time.ToString(format ?? IsoTime),
        // Leave out the user info and the fragment. Uri.Equals ignores them, and equal values must give the same lock
        // name.
        Uri { IsAbsoluteUri: true, Scheme: not "mailto" } uri =>
            uri.GetComponents(UriComponents.HttpRequestUrl, UriFormat.SafeUnescaped),
        IFormattable formattable => formattable.ToString(format, null),
        _ => HandwrittenText(value),
    };

    /// <summary>
    /// Returns <c>value.ToString()</c>, or null if that is only the type name or the compiler-generated text of a
    /// record.
    /// </summary>
    private static string? HandwrittenText(object value)
    {
        var (text, type) = (value.ToString() ?? "", value.GetType());
        var recordPrefix = type.Name.Split('`')[0] + " { ";
        return text == type.ToString() || text.StartsWith(recordPrefix, StringComparison.Ordinal) ? null : text;
    }

    private static bool IsOfDotNet(Type type) => type.Namespace?.Split('.')[0] is "System" or "Microsoft";
}
