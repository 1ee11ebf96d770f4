using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Pawl.Scheduling;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Runs a job on a schedule, on one instance of the application.</summary>
public static class ScheduledJobExtensions
{
    /// <summary>Runs each occurrence of a schedule once, however many instances are running.</summary>
    /// <remarks>
    /// An occurrence starts late if the previous run has not ended, or if the store is unavailable. It is logged as missed
    /// when the next one is due, or after half of <see cref="ScheduledJobOptions.MinHold"/>. A run that has started is
    /// never retried. The clock is the registered <see cref="TimeProvider"/>, if there is one. A store without
    /// a minimum hold time stops the host at start-up. An outage does not.
    /// </remarks>
    /// <typeparam name="TJob">The job. Unless it is registered already, it becomes a scoped service.</typeparam>
    /// <param name="services">The application's services, with <c>AddPawl</c>.</param>
    /// <param name="name">The lock name: up to 480 UTF-8 bytes. Each occurrence also locks this name followed by its time.</param>
    /// <param name="cron">Five fields, such as <c>"0 2 * * *"</c>, or six that begin with the second. By default in UTC.</param>
    /// <param name="configure">Sets the time zone, the hold times or the provider.</param>
    /// <exception cref="ArgumentException">The name, the expression or an option is invalid.</exception>
    /// <exception cref="InvalidOperationException">Another job has the same name, and would take its occurrences.</exception>
    public static IServiceCollection AddScheduledJob<[DynamicallyAccessedMembers(DynamicallyAccessedMemberTypes.PublicConstructors)] TJob>(
        this IServiceCollection services, string name, string cron, Action<ScheduledJobOptions>? configure = null)
        where TJob : class, IScheduledJob
    {
        var options = new ScheduledJobOptions();
        configure?.Invoke(options);
        var schedule = new Schedule(typeof(TJob), name, cron, options);
        if (services.Any(service => service.ServiceType == typeof(Schedule) && service.ImplementationInstance is Schedule other
            && (other.Name, other.Options.Provider) == (name, options.Provider) && other.JobType != typeof(TJob)))
        {
            throw new InvalidOperationException($"Another scheduled job has the name '{name}'. Each job needs its own.");
        }
        services.TryAddScoped<TJob>();
        return services.AddSingleton(schedule).AddSingleton<IHostedService>(root => new JobRunner(new(root, options.Provider), schedule));
    }
}
