using System.Diagnostics.Metrics;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;
using Pawl;
using Pawl.Transactions;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Adds pawl to an application's services.</summary>
public static class PawlServiceCollectionExtensions
{
    /// <summary>
    /// Registers <see cref="ILockProvider"/> and <see cref="ILockAdmin"/> as singletons, and
    /// <see cref="IScopedLocks"/>.
    /// </summary>
    /// <remarks>A missing address or an invalid setting stops the host at start-up. A store outage does not.</remarks>
    /// <param name="services">The application's services.</param>
    /// <param name="url">
    /// A StackExchange.Redis or Npgsql connection string, or a store URL such as <c>redis://host</c> or
    /// <c>memory://</c>.
    /// </param>
    /// <param name="configure">Changes the defaults for all locks.</param>
    /// <exception cref="InvalidOperationException">
    /// A provider is already registered. For a second one, call <c>AddKeyedPawl</c>.
    /// </exception>
    public static IServiceCollection AddPawl(
        this IServiceCollection services, string? url, Action<PawlOptions>? configure = null) =>
        Add(services, key: null, () => url, section: null, configure);

    /// <summary>
    /// Registers <see cref="ILockProvider"/> and <see cref="ILockAdmin"/> from a configuration section.
    /// </summary>
    /// <remarks>An unknown key or an invalid value stops the host at start-up. A store outage does not.</remarks>
    /// <param name="services">The application's services.</param>
    /// <param name="section">
    /// <c>Url</c>, and optionally <c>Prefix</c>, <c>Lease</c>, <c>WaitTimeout</c>, <c>MaxHold</c> and <c>Grace</c>.
    /// A duration is written <c>"00:00:05"</c> or <c>"Infinite"</c>.
    /// </param>
    /// <param name="configure">Changes the options after they have been read from the section.</param>
    /// <exception cref="InvalidOperationException">
    /// A provider is already registered. For a second one, call <c>AddKeyedPawl</c>.
    /// </exception>
    public static IServiceCollection AddPawl(
        this IServiceCollection services, IConfigurationSection section, Action<PawlOptions>? configure = null)
    {
        ArgumentNullException.ThrowIfNull(section);
        return Add(services, key: null, () => section[PawlSection.UrlKey], section, configure);
    }

    /// <summary>
    /// Like <see cref="AddPawl(IServiceCollection, string, Action{PawlOptions})"/>, as keyed services.
    /// </summary>
    /// <remarks>
    /// Inject the services with <c>[FromKeyedServices(key)]</c>. Their <see cref="PawlOptions"/> are named options,
    /// with the key as the name.
    /// </remarks>
    public static IServiceCollection AddKeyedPawl(
        this IServiceCollection services, string key, string? url, Action<PawlOptions>? configure = null)
    {
        ArgumentException.ThrowIfNullOrEmpty(key);
        return Add(services, key, () => url, section: null, configure);
    }

    /// <summary>
    /// Like <see cref="AddPawl(IServiceCollection, IConfigurationSection, Action{PawlOptions})"/>, as keyed services.
    /// </summary>
    /// <remarks>
    /// Inject the services with <c>[FromKeyedServices(key)]</c>. Their <see cref="PawlOptions"/> are named options,
    /// with the key as the name.
    /// </remarks>
    public static IServiceCollection AddKeyedPawl(
        this IServiceCollection services, string key, IConfigurationSection section, Action<PawlOptions>? configure = null)
    {
        ArgumentException.ThrowIfNullOrEmpty(key);
        ArgumentNullException.ThrowIfNull(section);
        return Add(services, key, () => section[PawlSection.UrlKey], section, configure);
    }

    // Registers the services of one provider. The settings are not read until the provider is created, so that a test
    // host can still replace the settings or the whole provider.
    private static IServiceCollection Add(
        IServiceCollection services, string? key, Func<string?> getUrl,
            IConfigurationSection? section, Action<PawlOptions>? configure)
    {
        bool Has<T>() => services.Any(service => service.ServiceType == typeof(T) && Equals(service.ServiceKey, key));
        // Reject a second call only if both services are still registered. A test host may remove one of them, and then
        // call AddPawl again with its own store.
        if (Has<LockProvider>() && Has<ILockProvider>())
        {
            throw new InvalidOperationException(key is null
                ? "AddPawl was already called, directly or by AddPawlDistributedLock. For a second store, call AddKeyedPawl."
                : $"AddKeyedPawl was already called with the key '{key}'.");
        }
        // Do not wait for the provider: a DbContext that has run a statement before notices a listener only a second later.
        ILockTransactions.Subscribe();
        var optionsName = key ?? Options.Options.DefaultName;
        services.AddOptions<PawlOptions>(optionsName).Configure(options =>
        {
            if (section is not null)
                PawlSection.Bind(section, options, optionsName);
            configure?.Invoke(options);
        });
        AddSingleton(services, key, provider =>
        {
            var options = provider.GetRequiredService<IOptionsMonitor<PawlOptions>>().Get(optionsName);
            var url = getUrl();
            if (string.IsNullOrWhiteSpace(url))
            {
                var setting = section?.GetSection(PawlSection.UrlKey).Path ?? "The connection string passed to AddPawl";
                throw new OptionsValidationException(optionsName, typeof(PawlOptions),
                    [$"{setting} is not set. Examples: \"localhost:6379\", or \"memory://\" for tests."]);
            }
            return new LockProvider(url, options, provider.GetService<ILoggerFactory>()?.CreateLogger("Pawl"),
                provider.GetService<IMeterFactory>());
        });
        AddSingleton<ILockProvider>(services, key, provider => Resolve<LockProvider>(provider, key));
        AddSingleton<ILockAdmin>(services, key, provider => Resolve<LockProvider>(provider, key));
        AddScopedLocks(services, key);
        services.AddSingleton<IHostedService>(provider =>
        {
            // Create ContainerRoot now, while `provider` is the root. Some containers build a singleton in the scope
            // that first resolves it, and ContainerRoot would then mistake that scope for the root.
            provider.GetRequiredService<ContainerRoot>();
            return new ConnectAtStartup(() =>
            {
                // If the application used the provider before the host started, no metrics listener saw the zeros.
                LockProvider.StartTelemetry(provider.GetService<IMeterFactory>());
                return Resolve<ILockProvider>(provider, key);
            });
        });

        // If the application references Pawl.AspNetCore, register its middleware and filters, so that AddPawl is the
        // only call needed. This uses reflection, because this assembly does not reference ASP.NET Core.
        Type.GetType("Pawl.AspNetCore.Requests.PawlStartupFilter, Pawl.AspNetCore")?.GetMethod("Register")?.Invoke(null, [services]);
        return services;
    }

    private static void AddScopedLocks(IServiceCollection services, string? key)
    {
        services.TryAddSingleton(provider => new ContainerRoot(provider));
        services.TryAddScoped(_ => new ScopeLifetime());
        services.Add(key is null
            ? ServiceDescriptor.Scoped(Create)
            : ServiceDescriptor.KeyedScoped(key, (provider, _) => Create(provider)));

        IScopedLocks Create(IServiceProvider provider)
        {
            var locks = Resolve<ILockProvider>(provider, key);
            // If a decorator wraps the provider, its default timeout is not accessible, so read it from the options.
            var timeout = (locks as LockProvider)?.WaitTimeout
                ?? provider.GetRequiredService<IOptionsMonitor<PawlOptions>>().Get(key).WaitTimeout ?? LockProvider.DefaultWaitTimeout;
            return new ScopedLocks(locks, timeout, provider.GetRequiredService<ContainerRoot>().FindScope(provider));
        }
    }

    private static void AddSingleton<T>(IServiceCollection services, string? key, Func<IServiceProvider, T> create)
        where T : class =>
        services.Add(key is null
            ? ServiceDescriptor.Singleton(create)
            : ServiceDescriptor.KeyedSingleton(key, (provider, _) => create(provider)));

    private static T Resolve<T>(IServiceProvider provider, string? key) where T : notnull =>
        key is null ? provider.GetRequiredService<T>() : provider.GetRequiredKeyedService<T>(key);

    private sealed class ConnectAtStartup(Func<ILockProvider> connect) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken) => Task.FromResult(connect());

        public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
    }
}
