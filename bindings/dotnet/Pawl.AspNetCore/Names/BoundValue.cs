using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using Microsoft.AspNetCore.Http.Metadata;
using Microsoft.AspNetCore.Mvc.Abstractions;
using Microsoft.AspNetCore.Mvc.ModelBinding;

namespace Pawl.AspNetCore.Names;

/// <summary>A parameter, or a property of one, that ASP.NET Core fills from a named value of the request.</summary>
/// <param name="Path">
/// How a lock name template refers to the value, without the braces, such as <c>request.OrderId</c>.
/// </param>
/// <param name="Key">The name under which the request supplies the value, such as a route key or header name.</param>
/// <param name="IsParsedHeader">True if it is a header that is converted to another type than string.</param>
internal sealed record BoundValue(string Path, string Key, bool IsParsedHeader)
{
    /// <summary>
    /// Returns the values that ASP.NET Core binds for a parameter: the parameter itself, or each of its properties.
    /// </summary>
    /// <param name="parameter">A parameter of the endpoint's method.</param>
    /// <param name="action">The MVC action, or null for a minimal API.</param>
    public static IEnumerable<BoundValue> In(ParameterInfo parameter, ActionDescriptor? action)
    {
        var (name, type) = (parameter.Name!, parameter.ParameterType);
        if (NameValue.IsStable(Nullable.GetUnderlyingType(type) ?? type) || !BindsProperties(parameter, action))
            return [Create(name, name, type, parameter.GetCustomAttributes())];
        return from property in ArgumentPath.PropertiesOf(type)
               select Create($"{name}.{property.Name}", property.Name, property.PropertyType, AttributesOf(property));
    }

    private static bool BindsProperties(ParameterInfo parameter, ActionDescriptor? action)
    {
        if (action is null)
            return parameter.IsDefined(typeof(AsParametersAttribute));
        // MVC binds the properties one by one, unless the source is "greedy". A greedy source, such as the body or a
        // service, supplies the whole object.
        var binding = action.Parameters.FirstOrDefault(each => each.Name == parameter.Name)?.BindingInfo;
        return binding?.BindingSource is not { IsGreedy: true };
    }

    /// <summary>
    /// Returns the attributes of a property, and of any constructor parameter with the same name. A positional record
    /// has attributes such as [FromRoute] on that parameter.
    /// </summary>
    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "ASP.NET Core keeps the constructors that it calls.")]
    private static IEnumerable<Attribute> AttributesOf(PropertyInfo property) => property.DeclaringType!.GetConstructors()
        .SelectMany(constructor => constructor.GetParameters())
        .Where(parameter => property.Name.Equals(parameter.Name, StringComparison.OrdinalIgnoreCase))
        .SelectMany(parameter => parameter.GetCustomAttributes())
        .Concat(property.GetCustomAttributes());

    private static BoundValue Create(string path, string name, Type type, IEnumerable<Attribute> attributes) => new(
        path,
        Key: attributes.OfType<IModelNameProvider>().FirstOrDefault()?.Name ?? name,
        IsParsedHeader: type != typeof(string) && attributes.OfType<IFromHeaderMetadata>().Any());
}
