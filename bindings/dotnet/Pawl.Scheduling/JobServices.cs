using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;

namespace Pawl.Scheduling;

/// <summary>What one scheduled job needs from the application's container.</summary>
internal sealed class JobServices
{
    private readonly string? providerKey;

    public JobServices(IServiceProvider root, string? providerKey)
    {
        (Root, this.providerKey) = (root, providerKey);
        Logger = root.GetRequiredService<ILoggerFactory>().CreateLogger("Pawl.Scheduling").WithEscaping();
        Metrics = root.GetRequiredService<JobMetrics>();
        Time = root.GetService<TimeProvider>() ?? TimeProvider.System;
        Locks = Find<ILockProvider>(root) ?? throw new InvalidOperationException(
            providerKey is null ? "AddScheduledJob needs AddPawl." : $"AddScheduledJob needs AddKeyedPawl with the key '{providerKey}'.");
    }

    public IServiceProvider Root { get; }
    public ILogger Logger { get; }
    public JobMetrics Metrics { get; }
    public TimeProvider Time { get; }
    public ILockProvider Locks { get; }

    /// <summary>
    /// Resolves one of pawl's services, as a keyed service if the job uses a provider from <c>AddKeyedPawl</c>.
    /// </summary>
    public T? Find<T>(IServiceProvider services) =>
        providerKey is null ? services.GetService<T>() : services.GetKeyedService<T>(providerKey);
}
