using Pawl.AspNetCore;

namespace Microsoft.AspNetCore.Builder;

/// <summary>Runs minimal API endpoints under a lock.</summary>
public static class LockEndpointExtensions
{
    /// <summary>Runs the requests of an endpoint, or of each endpoint in a group, under a lock.</summary>
    /// <remarks>
    /// It behaves as <see cref="LockAttribute"/> does on a controller action. The lock surrounds all endpoint filters,
    /// in whatever order they are added.
    /// </remarks>
    /// <param name="builder">The endpoint or group.</param>
    /// <param name="names">One name, such as <c>"lock:order:{id}"</c>, or several that are acquired together.</param>
    public static TBuilder WithLock<TBuilder>(this TBuilder builder, params string[] names)
        where TBuilder : IEndpointConventionBuilder => builder.WithLock(new LockAttribute(names));

    /// <summary>
    /// Runs the requests of an endpoint or group under a lock whose name is computed for each request.
    /// </summary>
    /// <remarks>It otherwise behaves as <see cref="WithLock{TBuilder}(TBuilder, string[])"/> does.</remarks>
    /// <param name="builder">The endpoint or group.</param>
    /// <param name="name">
    /// Computes the name from the request and the bound arguments. If it returns null or an empty string, the request
    /// gets status 400.
    /// </param>
    public static TBuilder WithLock<TBuilder>(this TBuilder builder, Func<EndpointFilterInvocationContext, string?> name)
        where TBuilder : IEndpointConventionBuilder => builder.WithLock(new LockAttribute(name));

    /// <summary>Runs the requests of an endpoint or group under a lock with the given options.</summary>
    /// <remarks>It otherwise behaves as <see cref="WithLock{TBuilder}(TBuilder, string[])"/> does.</remarks>
    /// <param name="builder">The endpoint or group.</param>
    /// <param name="settings">
    /// The names and options, such as <c>new LockAttribute("lock:export") { Limit = 3 }</c>.
    /// </param>
    public static TBuilder WithLock<TBuilder>(this TBuilder builder, LockAttribute settings)
        where TBuilder : IEndpointConventionBuilder
    {
        ArgumentNullException.ThrowIfNull(settings);
        builder.Add(endpoint => new LockEndpointFilter(endpoint, settings).Apply());
        return builder;
    }
}
