using System.Collections;
using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Pawl.AspNetCore.Names;

/// <summary>
/// Reads the values for a placeholder in a lock name, such as <c>{cart.Lines.Sku}</c>. The path starts at an argument
/// of the endpoint, and leads through properties and collections.
/// </summary>
internal sealed class ArgumentPath
{
    private const string TrimmedMembers = "A member that was trimmed is reported as missing, at start-up.";

    private readonly string path;
    private readonly string? format;
    private readonly int position;

    // The properties to read, in order. A null entry means "continue with each element of this collection".
    private readonly List<PropertyInfo?> steps = [];

    // The type of the values at the end of the path.
    private Type type;

    /// <summary>Resolves the path against the parameters of the endpoint's method.</summary>
    /// <exception cref="FormatException">
    /// The path does not exist, or ends at a type whose equal values can print differently.
    /// </exception>
    public ArgumentPath(string path, string? format, ParameterInfo[] parameters)
    {
        (this.path, this.format) = (path, format);
        var names = path.Split('.');
        var parameter = Find(parameters, parameter => parameter.Name, names[0]) ?? throw new FormatException(
            $"{{{path}}} matches no parameter of the method. It has ({string.Join(", ", parameters.Select(each => each.Name))})."
            + $" For a route value that the method does not bind, write {{@route:{names[0]}}}.");
        (position, type) = (parameter.Position, WithoutNullable(parameter.ParameterType));
        foreach (var name in names[1..])
            StepToProperty(name);
        TryStepToElements();
        if (!NameValue.IsStable(type))
            throw new FormatException(NoStableText);
        if (format is not null && !type.IsAssignableTo(typeof(IFormattable)))
            throw new FormatException($"{{{path}:{format}}} has a format, but a {type.Name} takes none.");
    }

    public bool IsCollection { get; private set; }

    private string NoStableText =>
        $"{{{path}}} is a {type.Name}, which has no stable text. Name a property that is a string, a number, a Guid or a date.";

    /// <summary>
    /// Returns the value as text, or null if the value is null. Only for a path that contains no collection.
    /// </summary>
    /// <exception cref="LockUsageException">
    /// A value has only a default <c>ToString</c>, which cannot identify a resource.
    /// </exception>
    public string? Read(EndpointFilterInvocationContext call)
    {
        var value = call.Arguments[position];
        foreach (var step in steps)
            value = value is null ? null : step!.GetValue(value);
        return Format(value);
    }

    /// <summary>
    /// Returns the text of each element. A null element gives null, and a null collection counts as empty.
    /// </summary>
    /// <exception cref="LockUsageException">
    /// A value has only a default <c>ToString</c>, which cannot identify a resource.
    /// </exception>
    public IEnumerable<string?> ReadAll(EndpointFilterInvocationContext call)
    {
        IEnumerable<object?> values = [call.Arguments[position]];
        foreach (var step in steps)
        {
            values = step is null
                ? values.SelectMany(value => ((IEnumerable?)value)?.Cast<object?>() ?? [])
                : values.Select(value => value is null ? null : step.GetValue(value));
        }
        return values.Select(Format);
    }

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = TrimmedMembers)]
    public static PropertyInfo[] PropertiesOf(Type type) =>
    [
        .. (type.IsInterface ? type.GetInterfaces() : []).Prepend(type)
            .SelectMany(declaring => declaring.GetProperties(BindingFlags.Public | BindingFlags.Instance))
            .Where(property => property.CanRead && property.GetIndexParameters().Length == 0),
    ];

    private string? Format(object? value)
    {
        if (value is null)
            return null;
        if (type.IsEnum) // reflection returns the default value of a nullable enum parameter as a number
            value = Enum.ToObject(type, value);
        return NameValue.Format(value, format) ?? throw new LockUsageException(NoStableText);
    }

    private void StepToProperty(string name)
    {
        var property = FindProperty(name);
        if (property is null && TryStepToElements())
            property = FindProperty(name);
        if (property is null)
        {
            var known = string.Join(", ", PropertiesOf(type).Select(each => each.Name));
            var hint = RuntimeFeature.IsDynamicCodeSupported ? "" : " If Native AOT has trimmed it, pass a delegate to WithLock.";
            throw new FormatException($"{{{path}}} matches no property of {type.Name}. It has ({known}).{hint}");
        }
        steps.Add(property);
        type = WithoutNullable(property.PropertyType);
    }

    private bool TryStepToElements()
    {
        if (NameValue.IsStable(type) || ElementTypeOf(type) is not { } element)
            return false;
        steps.Add(null);
        (type, IsCollection) = (WithoutNullable(element), true);
        return true;
    }

    private PropertyInfo? FindProperty(string name) => Find(PropertiesOf(type), property => property.Name, name);

    private static T? Find<T>(T[] candidates, Func<T, string?> nameOf, string name) =>
        candidates.FirstOrDefault(candidate => nameOf(candidate) == name)
        ?? candidates.FirstOrDefault(candidate => name.Equals(nameOf(candidate), StringComparison.OrdinalIgnoreCase));

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = TrimmedMembers)]
    private static Type? ElementTypeOf(Type type) => type.IsArray
        ? type.GetElementType()
        : type.GetInterfaces().Prepend(type)
            .FirstOrDefault(each => each.IsGenericType && each.GetGenericTypeDefinition() == typeof(IEnumerable<>))
            ?.GenericTypeArguments[0];

    private static Type WithoutNullable(Type type) => Nullable.GetUnderlyingType(type) ?? type;
}
