using Microsoft.Extensions.Diagnostics.HealthChecks;
using Pawl;
using Pawl.AspNetCore;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Adds a health check for the lock store.</summary>
public static class PawlHealthCheckExtensions
{
    /// <summary>Adds a health check that tries a lock once. A busy lock counts as healthy.</summary>
    /// <remarks>
    /// A store that replies but is not ready to grant locks, as in the recovery period after a failover, counts as
    /// degraded. That state ends by itself, and reporting it as unhealthy would take all instances out of the load
    /// balancer at once.
    /// </remarks>
    /// <param name="builder">The result of <c>AddHealthChecks</c>.</param>
    /// <param name="name">The name of the check.</param>
    /// <param name="failureStatus">The status if the store fails. Default: unhealthy.</param>
    /// <param name="tags">Tags for filtering checks.</param>
    /// <param name="configure">Selects the provider and the lock to try.</param>
    /// <exception cref="ArgumentException">The lock name is null or empty.</exception>
    public static IHealthChecksBuilder AddPawl(this IHealthChecksBuilder builder, string name = "pawl",
        HealthStatus? failureStatus = null, IEnumerable<string>? tags = null, Action<PawlHealthCheckOptions>? configure = null)
    {
        var options = new PawlHealthCheckOptions();
        configure?.Invoke(options);
        var (provider, lockName) = (options.Provider, options.LockName);
        ArgumentException.ThrowIfNullOrEmpty(lockName);
        return builder.Add(new HealthCheckRegistration(name, services => new HealthCheck(provider is null
            ? services.GetRequiredService<ILockProvider>()
            : services.GetRequiredKeyedService<ILockProvider>(provider), lockName), failureStatus, tags));
    }

    private sealed class HealthCheck(ILockProvider locks, string lockName) : IHealthCheck
    {
        public async Task<HealthCheckResult> CheckHealthAsync(
            HealthCheckContext context, CancellationToken cancellationToken)
        {
            try
            {
                await using var probe = await locks.TryAcquireAsync(lockName, cancellationToken: cancellationToken);
                return HealthCheckResult.Healthy();
            }
            catch (LockStoreException error) when (error.IsNotReady)
            {
                return HealthCheckResult.Degraded(error.Message, error);
            }
            catch (PawlException error)
            {
                return new(context.Registration.FailureStatus, error.Message, error);
            }
        }
    }
}
