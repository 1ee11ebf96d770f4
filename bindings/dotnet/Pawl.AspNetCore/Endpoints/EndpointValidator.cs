using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Mvc.RazorPages;
using Microsoft.AspNetCore.SignalR;

namespace Pawl.AspNetCore.Endpoints;

/// <summary>A filter that acquires a lock. It is also in its endpoint's metadata, where pawl looks it up.</summary>
internal interface ILockFilter
{
    /// <summary>
    /// The lock that the filter acquires. Null if the filter was never built, because this kind of endpoint does not
    /// run filters.
    /// </summary>
    EndpointLock? Lock { get; }
}

/// <summary>
/// Builds all endpoints at start-up, so that an invalid lock stops the host instead of failing requests.
/// </summary>
internal static class EndpointValidator
{
    /// <summary>Checks the locks of all endpoints.</summary>
    /// <exception cref="InvalidOperationException">A lock is invalid, or would have no effect.</exception>
    public static void Validate(IServiceProvider services)
    {
        var endpoints = (services.GetService<EndpointDataSource>()?.Endpoints ?? [])
            .Where(endpoint => endpoint.Metadata.GetMetadata<ISuppressMatchingMetadata>() is not { SuppressMatching: true })
            .ToList();
        endpoints.ForEach(RejectIgnoredAttribute);

        // Group the endpoints by lock. With conventional routing, one action has an endpoint for each route, and a
        // route value in its lock name only has to exist in one of them.
        var endpointsByLock =
            from endpoint in endpoints
            from filter in endpoint.Metadata.GetOrderedMetadata<ILockFilter>()
            group endpoint by filter.Lock ?? throw new InvalidOperationException(
                $"WithLock has no effect on '{endpoint.DisplayName}', which does not run endpoint filters.");
        using var scope = services.CreateScope();
        foreach (var routes in endpointsByLock)
        {
            routes.Key.GetProvider(scope.ServiceProvider);
            if (routes.Key.RouteKeys.FirstOrDefault(key => !routes.Any(route => MayHaveValue(route, key))) is { } missing)
                throw routes.Key.Invalid($"{{@route:{missing}}} matches no parameter of the route.");
            RejectRawTextOfBoundValue(routes.Key, routes.First());
        }
    }

    /// <summary>
    /// Throws if a lock name uses the raw text of a route value or header that the method also binds to a parameter.
    /// </summary>
    /// <remarks>
    /// Two requests for the same resource could then get different locks: the texts "1" and "01" bind to the same
    /// number, and in MVC a form field overrides a route value.
    /// </remarks>
    private static void RejectRawTextOfBoundValue(EndpointLock endpointLock, Endpoint endpoint)
    {
        var action = endpoint.Metadata.GetMetadata<ControllerActionDescriptor>();
        foreach (var value in endpointLock.Parameters.SelectMany(parameter => BoundValue.In(parameter, action)))
        {
            var (source, keys) = value.IsParsedHeader ? ("@header", endpointLock.HeaderKeys) : ("@route", endpointLock.RouteKeys);
            if (keys.FirstOrDefault(key => key.Equals(value.Key, StringComparison.OrdinalIgnoreCase)) is { } raw)
            {
                throw endpointLock.Invalid($"{{{source}:{raw}}} is the client's text, which can differ from the value"
                    + $" that the method binds. Write {{{value.Path}}}.");
            }
        }
    }

    private static bool MayHaveValue(Endpoint endpoint, string key) =>
        endpoint is not RouteEndpoint { RoutePattern: var pattern }
        || pattern.GetParameter(key) is not null || pattern.Defaults.ContainsKey(key);

    private static void RejectIgnoredAttribute(Endpoint endpoint)
    {
        if (HandlersOfPageOrHub(endpoint).FirstOrDefault(method => method.IsDefined(typeof(LockAttribute))) is { } handler)
        {
            throw new InvalidOperationException(
                $"[Lock] has no effect on {handler.DeclaringType?.Name}.{handler.Name}, which is not a controller action."
                + " Call IScopedLocks.RunAndHoldAsync instead.");
        }
        if (endpoint.Metadata.GetMetadata<LockAttribute>() is not null
            && endpoint.Metadata.GetMetadata<ControllerActionDescriptor>() is null)
        {
            throw new InvalidOperationException(
                $"[Lock] has no effect on '{endpoint.DisplayName}', which is not an action. Call WithLock instead.");
        }
    }

    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "SignalR keeps the methods that it can call.")]
    private static IEnumerable<MethodInfo> HandlersOfPageOrHub(Endpoint endpoint) =>
        endpoint.Metadata.GetMetadata<CompiledPageActionDescriptor>()?.HandlerMethods.Select(handler => handler.MethodInfo)
        ?? endpoint.Metadata.GetMetadata<HubMetadata>()?.HubType.GetMethods()
        ?? [];
}
