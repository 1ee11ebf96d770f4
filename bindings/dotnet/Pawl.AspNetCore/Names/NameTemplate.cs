using System.Reflection;
using System.Security.Claims;
using System.Text.RegularExpressions;
using Part = System.Func<Microsoft.AspNetCore.Http.EndpointFilterInvocationContext, string>;

namespace Pawl.AspNetCore.Names;

/// <summary>A lock name with placeholders for the arguments of a method and for values of the request.</summary>
internal sealed partial class NameTemplate
{
    // The literal texts and placeholders of the name, in order. Null marks the placeholder that refers to a collection.
    private readonly List<Part?> parts = [];
    private Func<EndpointFilterInvocationContext, IEnumerable<string>>? elements;

    /// <summary>Parses a template such as <c>lock:order:{id}</c>.</summary>
    /// <exception cref="FormatException">The template is malformed, or does not match the parameters.</exception>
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

    /// <summary>The route values that the template refers to with <c>{@route:NAME}</c>.</summary>
    public List<string> RouteKeys { get; } = [];

    /// <summary>The HTTP headers that the template refers to with <c>{@header:NAME}</c>.</summary>
    public List<string> HeaderKeys { get; } = [];

    /// <summary>
    /// The path of the placeholder that refers to a collection, in quotes for error messages. Null if there is none.
    /// </summary>
    public string? Collection { get; private set; }

    public bool HasCollection => elements is not null;

    /// <summary>
    /// Returns the lock name for a request, or one name per element if the template refers to a collection. The result
    /// is lazy, so the invariant culture must still be current while it is enumerated.
    /// </summary>
    /// <exception cref="InvalidLockNameException">A value is null or empty.</exception>
    public IEnumerable<string> Format(EndpointFilterInvocationContext call) =>
        elements?.Invoke(call).Select(element => Join(call, element)) ?? [Join(call, element: null)];

    /// <summary>Returns the name for one element of the collection. Pass null if the template has no collection.</summary>
    public string Join(EndpointFilterInvocationContext call, string? element)
    {
        var name = "";
        foreach (var part in parts)
            name += part is null ? element : part(call);
        return name;
    }

    [GeneratedRegex(@"\{\{|\}\}|\{(?<path>[^{}:]+)(:(?<suffix>[^{}]+))?\}|[^{}]+|[{}]")]
    private static partial Regex Token();

    private Part RequestValue(string source, string? key)
    {
        switch (source, key)
        {
            case ("@user", null):
                return call => Require("A signed-in user with the claim ClaimTypes.NameIdentifier or 'sub'", IdOf(call.HttpContext.User),
                    " If the user's id is in another claim, write {@claim:TYPE} instead of {@user}.");
            case ("@claim", not null):
                return call => Require($"The claim '{key}'", call.HttpContext.User.FindFirstValue(key));
            // Require exactly one value. If the header is repeated, the application might use another value than the
            // lock does.
            case ("@header", not null):
                HeaderKeys.Add(key);
                return call => Require($"Exactly one header '{key}'", call.HttpContext.Request.Headers[key] is [var only] ? only : null);
            case ("@route", not null):
                RouteKeys.Add(key);
                return call => Require($"'{key}'", call.HttpContext.Request.RouteValues[key]?.ToString());
            default:
                throw new FormatException($"{{{source}{(key is null ? "" : ":")}{key}}} is unknown. Write {{@user}},"
                    + " {@claim:TYPE}, {@header:NAME} or {@route:NAME}.");
        }
    }

    private Part? Argument(string path, string? format, ParameterInfo[] parameters)
    {
        var argument = new ArgumentPath(path, format, parameters);
        if (argument.IsCollection && HasCollection)
        {
            throw new FormatException($"{{{path}}} is the second collection in one name. Write two names, or give the"
                + " elements a property that joins both values.");
        }
        var description = $"'{path}'";
        if (!argument.IsCollection)
            return call => Require(description, argument.Read(call));
        Collection = description;
        elements = call => argument.ReadAll(call).Select(text => Require(description, text));
        return null;
    }

    /// <summary>
    /// Returns the id of the signed-in user. A JWT has it in the claim "sub", which ASP.NET Core renames to
    /// <c>NameIdentifier</c> unless the application has disabled claim mapping.
    /// </summary>
    private static string? IdOf(ClaimsPrincipal user) => user.FindFirstValue(ClaimTypes.NameIdentifier) ?? user.FindFirstValue("sub");

    /// <summary>
    /// Returns the text of a placeholder, or throws if it is null or empty. Otherwise all requests that lack the value
    /// would share one lock.
    /// </summary>
    private static string Require(string description, string? text, string advice = "") =>
        string.IsNullOrEmpty(text) ? throw new InvalidLockNameException($"{description} is required.{advice}") : text;
}
