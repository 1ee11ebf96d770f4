using System.Diagnostics.CodeAnalysis;
using System.Reflection;
using System.Runtime.CompilerServices;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Routing;
using FilterFactory = System.Func<
    Microsoft.AspNetCore.Http.EndpointFilterFactoryContext,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate,
    Microsoft.AspNetCore.Http.EndpointFilterDelegate>;

namespace Pawl.AspNetCore;

/// <summary>The inner endpoint filter, which shows a loss to the filters that would commit.</summary>
/// <remarks>
/// It must be the innermost. ASP.NET Core has no public way to ensure that: its final conventions run after it has built
/// the filters, and an attribute cannot add an endpoint filter. So this file, and no other, uses its private members.
/// They are the same in .NET 8 to 10. If a later version lacks one, only an endpoint filter can miss a loss, and the
/// filters and middleware around the lock still get the exception.
/// </remarks>
internal sealed class LossEndpointFilter(EndpointBuilder endpoint)
{
    /// <summary>Adds the filter so that it stays inside all filters that are added later, as by a group's endpoints.</summary>
    public static void AddTo(EndpointBuilder endpoint)
    {
        if (endpoint.FilterFactories.Any(factory => factory.Target is LossEndpointFilter))
            return;
        endpoint.FilterFactories.Add(new LossEndpointFilter(endpoint).Create);
        try
        {
            FilterFactoriesOf(endpoint) = new ListWithFixedEnd(endpoint.FilterFactories);
        }
        catch (MissingFieldException)
        {
            // Create reports it, if it matters for this endpoint.
        }
    }

    /// <summary>Adds the filter to each action with [Lock], because endpoint filters run inside all action filters.</summary>
    /// <remarks>Call it after the application has mapped its controllers, and before their endpoints are built.</remarks>
    [UnconditionalSuppressMessage("Trimming", "IL2075", Justification = "Controllers do not work in a trimmed application.")]
    public static void AddToActions(IEnumerable<EndpointDataSource> sources)
    {
        foreach (var source in sources)
        {
            var type = source.GetType();
            if (type.GetProperty("DefaultBuilder")?.GetValue(source) is ControllerActionEndpointConventionBuilder controllers)
            {
                controllers.Add(endpoint =>
                {
                    if (endpoint.Metadata.OfType<LockActionFilter>().Any())
                        AddTo(endpoint);
                });
            }
            var groupField = type.GetField("_routeGroupBuilder", BindingFlags.Instance | BindingFlags.NonPublic);
            if (groupField?.GetValue(source) is IEndpointRouteBuilder group)
                AddToActions(group.DataSources);
        }
    }

    private EndpointFilterDelegate Create(EndpointFilterFactoryContext handler, EndpointFilterDelegate next)
    {
        if (endpoint.FilterFactories[^1].Target != this)
        {
            throw new InvalidOperationException($"A filter of '{endpoint.DisplayName}' would not see a lost lock. Call"
                + " WithLock on the endpoint, after AddEndpointFilter.");
        }
        if (endpoint.FilterFactories.Count == 1) // an action without endpoint filters
            return next;
        return async call =>
        {
            LockChain.CheckNames(call);
            var locks = RequestLocks.Of(call.HttpContext);
            locks.BeginEndpoint();
            object? result;
            try
            {
                result = await next(call);
            }
            catch (Exception error)
            {
                if (locks.EndEndpoint(error) is { } replacement)
                    throw replacement;
                throw;
            }
            return locks.EndEndpoint(error: null) is { } loss ? throw loss : result;
        };
    }

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "_filterFactories")]
    private static extern ref List<FilterFactory>? FilterFactoriesOf(EndpointBuilder endpoint);

    private sealed class ListWithFixedEnd(IEnumerable<FilterFactory> factories)
        : List<FilterFactory>(factories), ICollection<FilterFactory>
    {
        void ICollection<FilterFactory>.Add(FilterFactory factory) => Insert(Count - 1, factory);
    }
}
