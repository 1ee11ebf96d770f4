using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Mvc.RazorPages;
using Microsoft.AspNetCore.Routing;
using Microsoft.AspNetCore.SignalR;
using Microsoft.Extensions.DependencyInjection;

namespace Pawl.AspNetCore;

/// <summary>A filter that acquires a lock. It is also part of its endpoint's metadata.</summary>
internal interface ILockFilter
{
    /// <summary>Null if the endpoint ignores the filter.</summary>
    EndpointLock? Lock { get; }
}

/// <summary>Builds all endpoints at start-up, so that an invalid lock stops the host instead of failing requests.</summary>
internal static class EndpointValidator
{
    /// <exception cref="InvalidOperationException">A lock is invalid, or would have no effect.</exception>
    public static void Validate(IServiceProvider services)
    {
        var endpoints = (services.GetService<EndpointDataSource>()?.Endpoints ?? [])
            .Where(endpoint => endpoint.Metadata.GetMetadata<ISuppressMatchingMetadata>() is not { SuppressMatching: true })
            .ToList();
        endpoints.ForEach(RejectIgnoredAttribute);

        // With conventional routing, one action has an endpoint for each route.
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

    /// <summary>The texts "1" and "01" bind to one number, and in MVC a form field overrides a route value.</summary>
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
