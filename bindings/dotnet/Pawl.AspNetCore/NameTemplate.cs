using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Security.Claims;
using System.Text.RegularExpressions;
using Microsoft.AspNetCore.Http;

namespace Pawl.AspNetCore;

/// <summary>A lock name with placeholders for the arguments of a method and for values of the request.</summary>
internal sealed partial class NameTemplate
{
    private const string TrimmedMembers = "A member that was trimmed is reported as missing, at start-up.";

    private readonly List<Func<EndpointFilterInvocationContext, string>> parts = [];

    /// <exception cref="FormatException">The template does not fit the parameters.</exception>
    public NameTemplate(string template, ParameterInfo[] parameters)
    {
        if (string.IsNullOrEmpty(template))
            throw new FormatException("The name is empty.");
        foreach (Match token in Token().Matches(template))
        {
            var text = token.Value switch
            {
                "{" or "}" => throw new FormatException($"'{template}' has an unmatched brace. Double a literal one."),
                "{{" or "}}" => token.Value[..1],
                _ => token.Value,
            };
            var (path, suffix) = (token.Groups["path"].Value, token.Groups["suffix"] is { Success: true } group ? group.Value : null);
            parts.Add(path switch
            {
                "" => _ => text,
                ['@', ..] => RequestValue(path, suffix),
                _ => Argument(path, suffix, parameters),
            });
        }
    }

    /// <summary>The route values that the name contains.</summary>
    public List<string> RouteKeys { get; } = [];

    /// <summary>Call it in the invariant culture.</summary>
    /// <exception cref="InvalidLockNameException">A value is null or empty.</exception>
    public string Format(EndpointFilterInvocationContext call) => string.Concat(parts.Select(part => part(call)));

    [GeneratedRegex(@"\{\{|\}\}|\{(?<path>[^{}:]+)(:(?<suffix>[^{}]+))?\}|[^{}]+|[{}]")]
    private static partial Regex Token();

    private Func<EndpointFilterInvocationContext, string> RequestValue(string source, string? key)
    {
        switch (source, key)
        {
            case ("@user", null): // a token's "sub" keeps that name only if the application does not map its claims
                return call => Require("A signed-in user",
                    call.HttpContext.User.FindFirstValue(ClaimTypes.NameIdentifier) ?? call.HttpContext.User.FindFirstValue("sub"));
            case ("@claim", not null):
                return call => Require($"The claim '{key}'", call.HttpContext.User.FindFirstValue(key));
            case ("@header", not null):
                return call => Require($"The header '{key}'", call.HttpContext.Request.Headers[key]);
            case ("@route", not null):
                RouteKeys.Add(key);
                return call => Require($"'{key}'", call.HttpContext.Request.RouteValues[key]?.ToString());
            default:
                throw new FormatException($"{{{source}{(key is null ? "" : ":")}{key}}} is unknown. Write {{@user}},"
                    + " {@claim:TYPE}, {@header:NAME} or {@route:NAME}.");
        }
    }

    private static Func<EndpointFilterInvocationContext, string> Argument(string path, string? format, ParameterInfo[] parameters)
    {
        var steps = path.Split('.');
        var parameter = Find(parameters, parameter => parameter.Name, steps[0], $"{{{path}}} matches no parameter of the method.",
            $" For a route value that the method does not bind, write {{@route:{steps[0]}}}.");
        var type = WithoutNullable(parameter.ParameterType);
        var properties = new List<PropertyInfo>();
        foreach (var step in steps[1..])
        {
            properties.Add(Find(PropertiesOf(type), property => property.Name, step, $"{{{path}}} matches no property of {type.Name}.",
                RuntimeFeature.IsDynamicCodeSupported ? "" : " If Native AOT has trimmed it, pass a delegate to WithLock."));
            type = WithoutNullable(properties[^1].PropertyType);
        }
        // Native AOT does not tell whether a type overrides ToString. There, the first request shows it.
        var sameText = $"{{{path}}} is a {type.Name}, whose text is the same for every value. Name a property.";
        if (RuntimeFeature.IsDynamicCodeSupported && !HasText(type))
            throw new FormatException(sameText);

        var description = $"'{path}'";
        return call =>
        {
            var value = call.Arguments[parameter.Position];
            foreach (var property in properties)
                value = value is null ? null : property.GetValue(value);
            var text = Require(description, value is IFormattable formattable ? formattable.ToString(format, null) : value?.ToString());
            return value is string or IFormattable || text != value!.GetType().ToString()
                ? text
                : throw new InvalidOperationException(sameText);
        };
    }

    /// <summary>All requests without the value would share one lock.</summary>
    private static string Require(string description, string? text) =>
        string.IsNullOrEmpty(text) ? throw new InvalidLockNameException($"{description} is required.") : text;

    private static T Find<T>(T[] candidates, Func<T, string?> nameOf, string name, string error, string hint) =>
        candidates.FirstOrDefault(candidate => nameOf(candidate) == name)
        ?? candidates.FirstOrDefault(candidate => name.Equals(nameOf(candidate), StringComparison.OrdinalIgnoreCase))
        ?? throw new FormatException($"{error} It has ({string.Join(", ", candidates.Select(nameOf))}).{hint}");

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = TrimmedMembers)]
    private static PropertyInfo[] PropertiesOf(Type type) =>
    [
        .. (type.IsInterface ? type.GetInterfaces() : []).Prepend(type)
            .SelectMany(declaring => declaring.GetProperties(BindingFlags.Public | BindingFlags.Instance))
            .Where(property => property.CanRead && property.GetIndexParameters().Length == 0),
    ];

    private static Type WithoutNullable(Type type) => Nullable.GetUnderlyingType(type) ?? type;

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = TrimmedMembers)]
    private static bool HasText(Type type) => type.IsAssignableTo(typeof(IFormattable))
        || (type.GetMethod(nameof(ToString), Type.EmptyTypes)?.DeclaringType is { } declaring
            && declaring != typeof(object) && declaring != typeof(ValueType));
}
