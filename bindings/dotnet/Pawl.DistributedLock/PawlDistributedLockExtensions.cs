using Medallion.Threading;
using Pawl;
using Pawl.DistributedLock;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Registers pawl as the provider behind DistributedLock's interfaces.</summary>
public static class PawlDistributedLockExtensions
{
    /// <summary>
    /// Calls <c>AddPawl</c>, and registers <see cref="IDistributedLockProvider"/>,
    /// <see cref="IDistributedReaderWriterLockProvider"/> and <see cref="IDistributedSemaphoreProvider"/>.
    /// </summary>
    /// <param name="services">The application's services.</param>
    /// <param name="url">
    /// A StackExchange.Redis or Npgsql connection string, or a store URL such as <c>memory://</c>.
    /// </param>
    /// <param name="configure">
    /// Changes the prefix or the lease. WaitTimeout and MaxHold do not apply to these interfaces.
    /// </param>
    public static IServiceCollection AddPawlDistributedLock(
        this IServiceCollection services, string? url, Action<PawlOptions>? configure = null) =>
        services.AddPawl(url, configure).AddPawlDistributedLock();

    /// <summary>
    /// Registers DistributedLock's three provider interfaces. They use the store that you register separately with
    /// <c>AddPawl</c>.
    /// </summary>
    public static IServiceCollection AddPawlDistributedLock(this IServiceCollection services) => services
        .AddSingleton<IDistributedLockProvider, PawlDistributedSynchronizationProvider>()
        .AddSingleton<IDistributedReaderWriterLockProvider, PawlDistributedSynchronizationProvider>()
        .AddSingleton<IDistributedSemaphoreProvider, PawlDistributedSynchronizationProvider>();
}
