using Microsoft.AspNetCore.Http.Connections;
using Microsoft.AspNetCore.Mvc.Controllers;

namespace Pawl.AspNetCore.Endpoints;

/// <summary>
/// The filter that acquires the lock of a minimal API endpoint, before the application's endpoint filters run.
/// <see cref="RequestLockSet"/> shows how the filters are nested.
/// </summary>
internal sealed class LockEndpointFilter(EndpointBuilder endpoint, LockAttribute settings) : ILockFilter
{
    public EndpointLock? Lock { get; private set; }

    public void Apply()
    {
        RejectConnectionEndpoint(); // MapRazorComponents never builds the filters of its hub, so Create is not called.
        // Filters run in list order. Insert this one before the application's filters, but after the locks that were
        // added earlier, so that a route group's lock is acquired before its endpoint's.
        var earlierLocks = endpoint.Metadata.OfType<LockEndpointFilter>().Count();
        endpoint.FilterFactories.Insert(earlierLocks, Create);
        LossEndpointFilter.AddTo(endpoint);
        endpoint.Metadata.Add(this);
    }

    private EndpointFilterDelegate Create(EndpointFilterFactoryContext handler, EndpointFilterDelegate next)
    {
        RejectConnectionEndpoint(); // A route group calls Apply before the endpoint has its metadata.
        var endpointLock = Lock = new(settings, handler.MethodInfo, endpoint.DisplayName);
        LockApiDescription.AddReplies(endpoint.Metadata);
        var bindsArguments = !endpoint.Metadata.OfType<ControllerActionDescriptor>().Any()
            && endpointLock.Parameters.Any(parameter => parameter.ParameterType != typeof(HttpContext));
        // Skip the lock if an argument could not be bound. ASP.NET Core then runs the filters with default values, but
        // not the handler. A name made of those values, such as id 0, would lock an unrelated resource.
        return call => bindsArguments && call.HttpContext.Response.StatusCode == StatusCodes.Status400BadRequest
            ? next(call)
            : endpointLock.RunAsync(call, next);
    }

    /// <summary>Throws if the endpoint belongs to a SignalR hub, Blazor Server or another connection handler.</summary>
    /// <remarks>
    /// These accept a connection in a pipeline of their own, where pawl can neither refuse it nor close it. It would
    /// still be served after the maximum hold time, beside the next holder. ASP.NET Core maps two endpoints for each of
    /// them, and adds a lock to both. Only the first, ROUTE/negotiate, has metadata that identifies it.
    /// </remarks>
    private void RejectConnectionEndpoint()
    {
        if (endpoint is RouteEndpointBuilder { RoutePattern.RawText: var negotiateRoute }
            && endpoint.Metadata.OfType<NegotiateMetadata>().Any())
        {
            var route = negotiateRoute?[..negotiateRoute.LastIndexOf('/')];
            throw new InvalidOperationException(
                $"WithLock cannot protect '{route}', because its connections would outlast the lock. Remove WithLock from it,"
                + " or map it outside the group that has the lock. Lock each message instead, with BindToScope and"
                + " RunAndHoldAsync of IScopedLocks. Outside a hub method, first create a scope for the message.");
        }
    }
}
