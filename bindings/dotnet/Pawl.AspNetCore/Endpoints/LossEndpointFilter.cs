using Microsoft.AspNetCore.Mvc.Controllers;
using FilterFactory = System.Func<
    Microsoft.AspNetCore.Http.EndpointFilterFactoryContext,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate>;

namespace Pawl.AspNetCore.Endpoints;

/// <summary>
/// The innermost endpoint filter. It throws if a lock is lost, so that the application's filters around it see an
/// exception and do not commit.
/// </summary>
internal sealed class LossEndpointFilter(EndpointBuilder endpoint)
{
    /// <summary>
    /// Adds this filter to an endpoint, and keeps it the innermost even if more filters are added later. That happens
    /// when a route group has the lock, and its endpoints add their own filters.
    /// </summary>
    public static void AddTo(EndpointBuilder endpoint)
    {
        if (endpoint.FilterFactories.Any(factory => factory.Target is LossEndpointFilter))
            return;
        endpoint.FilterFactories.Add(new LossEndpointFilter(endpoint).Create);
        FrameworkInternals.SetFilterFactories(endpoint, new ListWithFixedEnd(endpoint.FilterFactories));
    }

    /// <summary>
    /// Adds the checks for a lost lock to an endpoint. This is applied to every endpoint as its last convention,
    /// because even an endpoint without [Lock] can acquire locks through <see cref="IScopedLocks"/>.
    /// </summary>
    public static void Apply(EndpointBuilder endpoint)
    {
        var hasFilters = endpoint.FilterFactories.Count > 0 || endpoint.Metadata.OfType<ControllerActionDescriptor>().Any();
        // Do not give a filter to a minimal API endpoint that has none: that would change how ASP.NET Core serializes
        // its result.
        if (hasFilters)
            AddTo(endpoint);
        if (endpoint.RequestDelegate is { } handler)
            endpoint.RequestDelegate = http => RunWithResultAsync(http, handler, hasFilters);
    }

    /// <summary>
    /// Runs the endpoint's request delegate, which also writes the response, and then throws if a lock was lost.
    /// <see cref="GuardedResponseBody"/> covers a loss that is known before the first write.
    /// </summary>
    /// <remarks>
    /// If a loss cancels the JSON serializer, the serializer returns without an exception. Unless this method threw,
    /// middleware would commit the partial work, or send the partial response from its buffer as a complete one.
    /// </remarks>
    private static async Task RunWithResultAsync(HttpContext http, RequestDelegate handler, bool hasFilters)
    {
        var locks = http.Features.Get<RequestLockSet>();
        if (!hasFilters)
            locks?.BeginEndpoint();
        try
        {
            await handler(http);
        }
        catch (Exception error)
        {
            locks?.EndEndpoint(error);
            throw;
        }
        locks?.EndEndpoint(error: null);
    }

    private EndpointFilterDelegate Create(EndpointFilterFactoryContext handler, EndpointFilterDelegate next)
    {
        if (endpoint.FilterFactories[^1].Target != this && endpoint.Metadata.OfType<ILockFilter>().Any())
        {
            throw new InvalidOperationException($"A filter of '{endpoint.DisplayName}' would not see a lost lock. Call"
                + " WithLock on the endpoint, after AddEndpointFilter.");
        }
        // If the endpoint has no other endpoint filter, it is a controller action. Add nothing then, because
        // LossActionFilter already checks actions for a lost lock.
        if (endpoint.FilterFactories.Count == 1)
            return next;
        var mayChangeNames = endpoint.FilterFactories.Any(factory => factory.Target is not (LockEndpointFilter or LossEndpointFilter));
        return async call =>
        {
            var locks = call.HttpContext.Features.Get<RequestLockSet>();
            if (mayChangeNames)
                locks?.Enclosing?.CheckNames(call);
            locks?.BeginEndpoint();
            object? result;
            try
            {
                result = await next(call);
            }
            catch (Exception error)
            {
                locks?.EndEndpoint(error);
                throw;
            }
            locks?.EndEndpoint(error: null);
            return result;
        };
    }

    /// <summary>
    /// A filter list whose <c>Add</c> inserts before the last element, so that the last filter stays the innermost.
    /// </summary>
    private sealed class ListWithFixedEnd(IEnumerable<FilterFactory> factories)
        : List<FilterFactory>(factories), ICollection<FilterFactory>
    {
        void ICollection<FilterFactory>.Add(FilterFactory factory) => Insert(Count - 1, factory);
    }
}
