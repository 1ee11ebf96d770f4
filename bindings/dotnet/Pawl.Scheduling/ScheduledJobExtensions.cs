using System.Diagnostics.CodeAnalysis;
using System.Diagnostics.Metrics;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Pawl;
using Pawl.Scheduling;

namespace Microsoft.Extensions.DependencyInjection;

/// <summary>Runs a job on a schedule, on one instance of the application.</summary>
public static class ScheduledJobExtensions
{
    /// <summary>
    /// Runs a job once at each time of a cron schedule, however many instances of the application are running.
    /// </summary>
    /// <remarks>
    /// <para>
    /// No run starts before the host has started all of its services.
    /// A run starts late if the previous run has not ended, if the store is unavailable, or after a restart of the
    /// application during which the store has provably kept its data. It is logged as missed if it has not started when
    /// the next run is due, or after half of <see cref="ScheduledJobOptions.MinHold"/>. A run that has started is never
    /// retried. The clock is the registered <see cref="TimeProvider"/>, if there is one.
    /// </para>
    /// <para>
    /// If the store does not support a minimum hold time, the host fails at start-up. A store outage does not prevent
    /// the start.
    /// </para>
    /// </remarks>
    /// <typeparam name="TJob">The job. Unless it is registered already, it becomes a scoped service.</typeparam>
    /// <param name="services">The application's services. <c>AddPawl</c> must be called on them too.</param>
    /// <param name="name">
    /// The job's lock name: up to 480 UTF-8 bytes. No other job in the store may have it, not even in another
    /// application. The job also takes locks whose names begin with this name and a colon.
    /// </param>
    /// <param name="cron">
    /// A cron expression with five fields, such as <c>"0 2 * * *"</c>, or with six, of which the first is the second.
    /// It may restrict the day of the month or the weekday, but not both. The default time zone is UTC.
    /// </param>
    /// <param name="configure">Sets the time zone, the hold times or the provider.</param>
    /// <exception cref="ArgumentException">The name, the expression or an option is invalid.</exception>
    /// <exception cref="InvalidOperationException">
    /// Another job has the same name. When both were due, only one of them would run.
    /// </exception>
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
            throw new InvalidOperationException($"Another scheduled job has the name '{Printable.Escape(name)}'. Each job needs its own.");
        }
        services.TryAddScoped<TJob>();
        services.TryAddSingleton(root => new JobMetrics(root.GetService<IMeterFactory>()));
        return services.AddSingleton(schedule).AddSingleton<IHostedService>(root => new JobRunner(new(root, options.Provider), schedule));
    }
}
