using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc.Controllers;
using FilterFactory = System.Func<
    Microsoft.AspNetCore.Http.EndpointFilterFactoryContext,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate>;

namespace Pawl.AspNetCore;

/// <summary>The inner endpoint filter, which shows a loss to the filters that would commit.</summary>
internal sealed class LossEndpointFilter(EndpointBuilder endpoint)
{
    /// <summary>Adds the filter so that it stays inside all filters that are added later, as by a group's endpoints.</summary>
    public static void AddTo(EndpointBuilder endpoint)
    {
        if (endpoint.FilterFactories.Any(factory => factory.Target is LossEndpointFilter))
            return;
        endpoint.FilterFactories.Add(new LossEndpointFilter(endpoint).Create);
        if (FrameworkInternals.FilterFactories is { } field && field.FieldType == typeof(List<FilterFactory>))
            field.SetValue(endpoint, new ListWithFixedEnd(endpoint.FilterFactories));
    }

    /// <summary>The last convention of every endpoint, because any of them can call <see cref="IScopedLocks"/>.</summary>
    public static void Apply(EndpointBuilder endpoint)
    {
        var hasFilters = endpoint.FilterFactories.Count > 0 || endpoint.Metadata.OfType<ControllerActionDescriptor>().Any();
        if (hasFilters) // a first filter would change how a minimal API's result is serialized
            AddTo(endpoint);
        if (endpoint.RequestDelegate is { } handler)
            endpoint.RequestDelegate = http => RunWithResultAsync(http, handler, hasFilters);
    }

    /// <summary>The handler also writes its result. <see cref="GuardedResponseBody"/> throws a loss before that.</summary>
    /// <remarks>
    /// A serializer that a loss cancels returns quietly. Without an exception, middleware would commit the partial work,
    /// or send the partial reply from its buffer as a complete one.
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
        if (endpoint.FilterFactories.Count == 1) // an action without endpoint filters
            return next;
        return async call =>
        {
            EnclosingLocks.CheckNames(call);
            var locks = call.HttpContext.Features.Get<RequestLockSet>();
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

    private sealed class ListWithFixedEnd(IEnumerable<FilterFactory> factories)
        : List<FilterFactory>(factories), ICollection<FilterFactory>
    {
        void ICollection<FilterFactory>.Add(FilterFactory factory) => Insert(Count - 1, factory);
    }
}
