using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Hosting;
using Pawl;
using Pawl.Hosting;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Runs a hosted service on one instance of the application.</summary>
public static class LeaderServiceExtensions
{
    /// <summary>Like <c>AddHostedService</c>, but the service runs only while this instance holds the lock.</summary>
    /// <remarks>
    /// <para>
    /// Each time this instance becomes the leader, pawl creates a new service object in a new dependency-injection
    /// scope. The service is stopped when the lock is lost and at shutdown, and the lock is released after it has
    /// stopped.
    /// </para>
    /// <para>
    /// If the service throws, the exception is logged, the lock is released, and the instance competes again after 1 to
    /// 30 s. If the service finishes normally, the instance keeps the lock, so the service runs again only when the
    /// leader changes. If it is still running 10 s after a loss, an error is logged, and again every minute.
    /// </para>
    /// </remarks>
    /// <typeparam name="TService">
    /// Usually a <see cref="BackgroundService"/>. To get the fencing token, its constructor can take an
    /// <see cref="ILockHandle"/>. If it is another kind of hosted service, its <c>StopAsync</c> must wait for all its
    /// work, such as a running timer callback. If <c>StartAsync</c> throws, <c>StopAsync</c> gets 5 s to end the work
    /// that has already begun.
    /// </typeparam>
    /// <param name="services">The application's services. <c>AddPawl</c> must be called on them too.</param>
    /// <param name="name">The lock name.</param>
    /// <param name="configure">Sets the lease or the provider.</param>
    /// <exception cref="ArgumentException">The name is empty, or the lease is out of range.</exception>
    /// <exception cref="InvalidOperationException">
    /// Another leader service has the same name, or the service is an <see cref="IHostedLifecycleService"/>.
    /// </exception>
    public static IServiceCollection AddLeaderService<[DynamicallyAccessedMembers(DynamicallyAccessedMemberTypes.PublicConstructors)] TService>(
        this IServiceCollection services, string name, Action<LeaderServiceOptions>? configure = null)
        where TService : class, IHostedService
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        if (typeof(TService).IsAssignableTo(typeof(IHostedLifecycleService)))
        {
            throw new InvalidOperationException($"{typeof(TService).Name} is an IHostedLifecycleService, but a leader starts and stops"
                + " with its lock, not with the host. Move its work to StartAsync and StopAsync, and implement only IHostedService.");
        }
        var options = new LeaderServiceOptions();
        configure?.Invoke(options);
        var provider = options.Provider;
        var request = new LockRequest(name) { Lease = options.Lease, MaxHold = Timeout.InfiniteTimeSpan, Label = LeaderElection.Label };
        var registration = new Registration(name, provider);
        if (services.Any(service => service.ServiceType == typeof(Registration) && registration.Equals(service.ImplementationInstance)))
            throw new InvalidOperationException(
                $"AddLeaderService was already called with the name '{Printable.Escape(name)}'. Each service needs its own.");

        return services.AddSingleton(registration).AddSingleton<IHostedService>(root =>
        {
            if (services.Any(service => service.ServiceType == typeof(IHostedService) && !service.IsKeyedService
                && service.ImplementationType == typeof(TService)))
            {
                throw new InvalidOperationException(
                    $"{typeof(TService).Name} would also run without lock '{Printable.Escape(name)}'. Remove its AddHostedService.");
            }
            var locks = provider is null
                ? root.GetService<ILockProvider>() ?? throw new InvalidOperationException("AddLeaderService needs AddPawl.")
                : root.GetRequiredKeyedService<ILockProvider>(provider);
            return new LeaderElection(root, locks, request, typeof(TService));
        });
    }

    private sealed record Registration(string Name, string? Provider);
}
