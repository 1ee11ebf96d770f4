using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;

namespace Pawl;

/// <summary>Competes for a lock until shutdown, and runs the application's hosted service during each term.</summary>
internal sealed class LeaderElection(IServiceProvider root, ILockProvider locks, LockRequest request,
    [DynamicallyAccessedMembers(DynamicallyAccessedMemberTypes.PublicConstructors)] Type serviceType) : BackgroundService
{
    /// <summary>Tells the dashboard and pawl doctor that a long hold and waiting standbys are intended.</summary>
    public const string Label = "leader";

    private static readonly TimeSpan FirstDelay = TimeSpan.FromSeconds(1), LongestDelay = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan FirstReportDelay = TimeSpan.FromSeconds(10), ReportInterval = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan FailedStartStopTimeout = TimeSpan.FromSeconds(5);

    [DynamicallyAccessedMembers(DynamicallyAccessedMemberTypes.PublicConstructors)]
    private readonly Type type = serviceType;
    private readonly ILogger logger = root.GetRequiredService<ILoggerFactory>().CreateLogger("Pawl");
    private readonly TimeProvider time = root.GetService<TimeProvider>() ?? TimeProvider.System;

    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        // Before .NET 10, a service that blocks would otherwise delay the start of the host.
        await Task.CompletedTask.ConfigureAwait(ConfigureAwaitOptions.ForceYielding);
        // The host stops this service only after the web server has drained. Until then, it must not begin another term.
        using var shutdown = CancellationTokenSource.CreateLinkedTokenSource(
            stoppingToken, root.GetService<IHostApplicationLifetime>()?.ApplicationStopping ?? default);
        stoppingToken = shutdown.Token;
        var delay = FirstDelay;
        while (!stoppingToken.IsCancellationRequested)
        {
            var start = time.GetTimestamp();
            try
            {
                logger.LeaderWaiting(type.Name, request.ToString());
                await locks.RunAsync(request, LeadAsync, Timeout.InfiniteTimeSpan, stoppingToken);
            }
            catch (OperationCanceledException) when (stoppingToken.IsCancellationRequested)
            {
                return;
            }
            catch (Exception error)
            {
                logger.LeaderFailed(error, type.Name, request.ToString());
            }
            if (time.GetElapsedTime(start) > LongestDelay)
                delay = FirstDelay;
            await Task.Delay(delay, time, stoppingToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            delay = 2 * delay < LongestDelay ? 2 * delay : LongestDelay;
        }
    }

    private async Task LeadAsync(ILockHandle handle, CancellationToken termEnded)
    {
        logger.LeaderStarting(type.Name, request.ToString(), handle.FencingToken);
        using var overdue = time.CreateTimer(_ => ReportOverdueStop(handle), null, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        using var onLoss = handle.LostToken.Register(() => overdue.Change(FirstReportDelay, ReportInterval));
        await using var scope = root.CreateAsyncScope();
        var takesHandle = type.GetConstructors().SelectMany(each => each.GetParameters()).Any(each => each.ParameterType == typeof(ILockHandle));
        var service = (IHostedService)ActivatorUtilities.CreateInstance(scope.ServiceProvider, type, takesHandle ? [handle] : []);
        await using var asyncDisposal = service as IAsyncDisposable;
        using var disposal = asyncDisposal is null ? service as IDisposable : null;
        using var stop = CancellationTokenSource.CreateLinkedTokenSource(termEnded);
        var hasStarted = false;
        try
        {
            await service.StartAsync(stop.Token); // a BackgroundService links its own token to this one
            hasStarted = true;
            await WaitForEndOfTermAsync(service, termEnded);
        }
        catch (Exception error) when (error is not OperationCanceledException || !termEnded.IsCancellationRequested)
        {
            // Log the cause now. Stopping or disposing a broken service can hang, or throw another exception.
            logger.LeaderFailed(error, type.Name, request.ToString());
            overdue.Change(FirstReportDelay, ReportInterval);
        }
        finally
        {
            await StopServiceAsync(service, hasStarted, stop);
        }
    }

    private async Task WaitForEndOfTermAsync(IHostedService service, CancellationToken termEnded)
    {
        if (service is BackgroundService { ExecuteTask: { } work })
        {
            await work.WaitAsync(termEnded);
            termEnded.ThrowIfCancellationRequested();
            logger.LeaderFinished(type.Name, request.ToString());
        }
        await Task.Delay(Timeout.Infinite, termEnded);
    }

    private void ReportOverdueStop(ILockHandle handle)
    {
        if (handle.LostToken.IsCancellationRequested)
            logger.LeaderOutlivesLock(type.Name, request.ToString());
        else
            logger.FailedLeaderKeepsLock(type.Name, request.ToString());
    }

    /// <summary>Waits without a timeout, because the lock must not be released under running work.</summary>
    private static async Task StopServiceAsync(IHostedService service, bool hasStarted, CancellationTokenSource stop)
    {
        var runningWork = service is BackgroundService { ExecuteTask: { IsCompleted: false } work } ? work : Task.CompletedTask;
        try
        {
            await (hasStarted ? service.StopAsync(CancellationToken.None) : StopAfterFailedStartAsync(service));
        }
        finally
        {
            // An override of StopAsync can fail, or return while the work is still running.
            await stop.CancelAsync().ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await runningWork;
        }
    }

    /// <summary>A start that has failed halfway may have begun work, which must not continue without the lock.</summary>
    /// <remarks>
    /// But StopAsync may also wait forever for work that never began, so it gets a timeout. Its exception, typically from a
    /// field that is still null, is only a consequence of the failure that has been logged.
    /// </remarks>
    private static async Task StopAfterFailedStartAsync(IHostedService service)
    {
        using var timeout = new CancellationTokenSource(FailedStartStopTimeout);
        var token = timeout.Token;
        await Task.Run(() => service.StopAsync(token)).WaitAsync(token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }
}
