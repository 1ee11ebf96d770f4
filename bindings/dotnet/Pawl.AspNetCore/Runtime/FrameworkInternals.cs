using System.Collections;
using System.Diagnostics.CodeAnalysis;
using System.Reflection;

namespace Pawl.AspNetCore.Runtime;

/// <summary>All access to non-public members of ASP.NET Core. No other file uses such members.</summary>
/// <remarks>
/// <para>
/// pawl needs an innermost filter on every endpoint, to throw a lost lock before an outer filter commits. There is no
/// public way to add one, because the final conventions run after the filters are built.
/// </para>
/// <para>
/// If a version of ASP.NET Core lacks a member, mutual exclusion still holds, and a loss still cancels and fails the
/// request. But code that commits without the cancellation token may miss the loss, so pawl warns at start-up.
/// </para>
/// </remarks>
internal static class FrameworkInternals
{
    private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;
    private const string Namespace = "Microsoft.AspNetCore.Routing.", Assembly = ", Microsoft.AspNetCore.Routing";

    private static readonly FieldInfo? FilterFactories = typeof(EndpointBuilder).GetField("_filterFactories", Private);

    // These lookups also work in a trimmed application: the type and member names are constants, so the trimmer keeps
    // the members.
    private static readonly FieldInfo? Group =
        Type.GetType(Namespace + "RouteGroupBuilder+GroupEndpointDataSource" + Assembly)?.GetField("_routeGroupBuilder", Private);
    private static readonly FieldInfo? Routes =
        Type.GetType(Namespace + "RouteEndpointDataSource" + Assembly)?.GetField("_routeEntries", Private);
    private static readonly PropertyInfo? Conventions =
        Type.GetType(Namespace + "RouteEndpointDataSource+RouteEntry" + Assembly)?.GetProperty("Conventions");

    /// <summary>Applies a convention to all actions and minimal API endpoints. Call it before they are built.</summary>
    public static void AddConvention(IEnumerable<EndpointDataSource> sources, Action<EndpointBuilder> convention)
    {
        foreach (var source in sources)
        {
            if (ControllersOf(source.GetType())?.GetValue(source) is ControllerActionEndpointConventionBuilder controllers)
                controllers.Add(convention);
            if (Read(Group, source) is IEndpointRouteBuilder group)
                AddConvention(group.DataSources, convention);
            foreach (var route in Read(Routes, source) as IEnumerable ?? Array.Empty<object>())
                (Conventions?.GetValue(route) as List<Action<EndpointBuilder>>)?.Add(convention);
        }
    }

    /// <summary>Replaces the list of an endpoint's filters, if this version of ASP.NET Core allows it.</summary>
    public static void SetFilterFactories<T>(EndpointBuilder endpoint, List<T> factories)
    {
        if (FilterFactories?.FieldType == typeof(List<T>))
            FilterFactories.SetValue(endpoint, factories);
    }

    /// <summary>Reports each member that this version of ASP.NET Core lacks.</summary>
    [UnconditionalSuppressMessage("Trimming", "IL2026", Justification = "Controllers do not work in a trimmed application.")]
    public static void ReportMissing(Action<string> report, bool hasControllers)
    {
        Check<IList>(FilterFactories?.FieldType, "EndpointBuilder._filterFactories");
        // Compare with the class, because the trimmer removes its interfaces from an application without route groups.
        Check<RouteGroupBuilder>(Group?.FieldType, "GroupEndpointDataSource._routeGroupBuilder");
        Check<IEnumerable>(Routes?.FieldType, "RouteEndpointDataSource._routeEntries");
        Check<List<Action<EndpointBuilder>>>(Conventions?.PropertyType, "RouteEntry.Conventions");
        if (hasControllers)
        {
            var source = typeof(ControllerActionEndpointConventionBuilder).Assembly
                .GetType("Microsoft.AspNetCore.Mvc.Routing.ControllerActionEndpointDataSource");
            Check<ControllerActionEndpointConventionBuilder>(
                ControllersOf(source)?.PropertyType, "ControllerActionEndpointDataSource.DefaultBuilder");
        }

        void Check<T>(Type? type, string member)
        {
            if (!typeof(T).IsAssignableFrom(type))
                report(member);
        }
    }

    [UnconditionalSuppressMessage("Trimming", "IL2070", Justification = "Controllers do not work in a trimmed application.")]
    private static PropertyInfo? ControllersOf(Type? source) => source?.GetProperty("DefaultBuilder");

    private static object? Read(FieldInfo? field, object source) =>
        field?.DeclaringType == source.GetType() ? field.GetValue(source) : null;
}
