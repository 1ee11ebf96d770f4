using System.Diagnostics;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Pawl;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Adds pawl to an ASP.NET Core application or a worker service.</summary>
public static class PawlExtensions
{
    /// <summary>Registers <see cref="ILockProvider"/> as a singleton.</summary>
    /// <remarks>An invalid setting stops the host at startup. A store outage does not.</remarks>
    /// <param name="services">The application's services.</param>
    /// <param name="url">A URL (docs/urls.md) or a StackExchange.Redis connection string.</param>
    /// <param name="configure">Changes the defaults for all locks.</param>
    /// <exception cref="ArgumentException">The URL is null or empty.</exception>
    public static IServiceCollection AddPawl(
        this IServiceCollection services, string? url, Action<PawlOptions>? configure = null)
    {
        if (string.IsNullOrWhiteSpace(url))
        {
            throw new ArgumentException("The lock store's connection string is not set. Example: "
                + "ConnectionStrings__Redis=localhost:6379", nameof(url));
        }
        services.AddOptions<PawlOptions>().Configure(options => configure?.Invoke(options));
        services.AddSingleton<ILockProvider>(provider => new LockProvider(url,
            provider.GetRequiredService<IOptions<PawlOptions>>().Value,
            provider.GetService<ILoggerFactory>()?.CreateLogger("Pawl")));
        return services.AddHostedService<ConnectAtStartup>();
    }

    /// <summary>
    /// Gives each request one <see cref="LockOwner"/>, labelled with its trace id, so that nested
    /// calls re-enter the request's locks. Two requests never share an owner.
    /// </summary>
    public static IApplicationBuilder UsePawl(this IApplicationBuilder app) =>
        app.Use(async (context, next) =>
        {
            using (LockOwner.BeginScope(TraceLabel(context)))
                await next(context).ConfigureAwait(false);
        });

    /// <summary>Adds a health check that tries a lock once. A busy lock counts as healthy.</summary>
    /// <param name="builder">The result of AddHealthChecks.</param>
    /// <param name="name">The name of the check.</param>
    /// <param name="failureStatus">The status if the store fails. Default: unhealthy.</param>
    /// <param name="tags">Tags for filtering checks.</param>
    /// <param name="lockName">The lock to try. The store's permissions must allow it.</param>
    public static IHealthChecksBuilder AddPawl(this IHealthChecksBuilder builder,
        string name = "pawl", HealthStatus? failureStatus = null, IEnumerable<string>? tags = null,
        string lockName = "pawl-health-check") =>
        builder.Add(new HealthCheckRegistration(name,
            provider => new HealthCheck(provider.GetRequiredService<ILockProvider>(), lockName),
            failureStatus, tags));

    // Applications often copy TraceIdentifier from a header, so it may not be a valid label.
    private static string TraceLabel(HttpContext context) =>
        Activity.Current is { IdFormat: ActivityIdFormat.W3C } activity
            ? activity.TraceId.ToString()
            : new([.. context.TraceIdentifier.Where(c => c is >= ' ' and <= '~').Take(Native.LABEL_MAX)]);

    private sealed class ConnectAtStartup(IServiceProvider services) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken) =>
            Task.FromResult(services.GetRequiredService<ILockProvider>());

        public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
    }

    private sealed class HealthCheck(ILockProvider locks, string lockName) : IHealthCheck
    {
        public async Task<HealthCheckResult> CheckHealthAsync(
            HealthCheckContext context, CancellationToken cancellationToken)
        {
            try
            {
                await using var probe =
                    await locks.TryAcquireAsync(lockName, TimeSpan.Zero, cancellationToken);
                return HealthCheckResult.Healthy();
            }
            catch (PawlException error)
            {
                return new(context.Registration.FailureStatus, error.Message, error);
            }
        }
    }
}
