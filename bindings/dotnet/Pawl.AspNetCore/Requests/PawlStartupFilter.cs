using System.Runtime.ExceptionServices;
using System.Text.Json;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Diagnostics;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.Http.Json;
using Microsoft.AspNetCore.Mvc.ApiExplorer;
using Microsoft.AspNetCore.Mvc.Controllers;
using Microsoft.AspNetCore.Mvc.Filters;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.DependencyInjection;

namespace Pawl.AspNetCore;

/// <summary>Puts pawl's middleware around the application's pipeline, and checks the endpoints.</summary>
internal sealed class PawlStartupFilter : IStartupFilter
{
    private static readonly TimeSpan ResetDelay = TimeSpan.FromSeconds(1);

    /// <summary>AddPawl calls this by name, because its assembly does not reference ASP.NET Core.</summary>
    public static void Register(IServiceCollection services)
    {
        if (services.Any(service => !service.IsKeyedService && service.ImplementationInstance is PawlStartupFilter))
            return;
        // The first filter is the outermost. The lock must also outlast the middleware of other start-up filters.
        services.Insert(0, ServiceDescriptor.Singleton<IStartupFilter>(new PawlStartupFilter()));
        var handler = new LockExceptionHandler();
        services.AddSingleton<IExceptionHandler>(handler).AddSingleton<IDeveloperPageExceptionFilter>(handler);
        services.AddSingleton(provider => new FailureLog(RequestLog.For(provider)));
        services.AddSingleton<IFilterProvider>(new LossActionFilter()).AddSingleton<IFilterProvider>(new RefusalFilter());
        services.AddSingleton<IApiDescriptionProvider>(provider => new LockApiDescription(provider));
        if (!JsonSerializer.IsReflectionEnabledByDefault)
        {
            services.PostConfigure<JsonOptions>(
                options => options.SerializerOptions.TypeInfoResolverChain.Add(ProblemJsonContext.Default));
        }
    }

    public Action<IApplicationBuilder> Configure(Action<IApplicationBuilder> next) => app =>
    {
        app.Use(pipeline => http => RunPipelineAsync(http, pipeline));
        next(app);
        if (app.ApplicationServices.GetService<EndpointDataSource>() is CompositeEndpointDataSource endpoints)
        {
            FrameworkInternals.AddConvention(endpoints.DataSources, LossEndpointFilter.Apply);
            FrameworkInternals.AddConvention(endpoints.DataSources, RefusalFilter.Apply);
            FrameworkInternals.ReportMissing(RequestLog.For(app.ApplicationServices),
                endpoints.Endpoints.Any(endpoint => endpoint.Metadata.GetMetadata<ControllerActionDescriptor>() is not null));
        }
        EndpointValidator.Validate(app.ApplicationServices);
    };

    private static async Task RunPipelineAsync(HttpContext http, RequestDelegate pipeline)
    {
        var locks = new RequestLockSet(http);
        var body = http.Features.GetRequiredFeature<IHttpResponseBodyFeature>();
        http.Features.Set<IHttpResponseBodyFeature>(new GuardedResponseBody(locks, body));
        Exception? failure;
        try
        {
            await pipeline(http);
            // A known loss has canceled RequestAborted. Exception handlers and serializers take that for a disconnect
            // and return quietly, so a normal end does not show that the work was committed.
            failure = locks.TakeLoss(cause: null) ?? locks.LateFailure;
            if (failure is null && locks.AreHeld && !http.Response.HasStarted)
            {
                http.Features.Set(body); // a buffer that middleware has left behind would not start the reply
                await StartEmptyReplyAsync(http);
            }
        }
        catch (Exception error) when (error is PawlException || locks.AreHeld)
        {
            failure = locks.TakeLoss(error) ?? error;
        }
        finally
        {
            // Completing the response first would save a socket write. But the client's next request could then reach
            // another instance before the release has reached the store.
            await locks.ReleaseAsync();
        }
        if (failure is null)
            return;
        http.Features.Set(body); // middleware that buffers replies often leaves its stream behind when it fails
        if (!http.Response.HasStarted && LockProblem.From(failure) is { } problem)
        {
            await problem.ExecuteAsync(http);
            return;
        }
        if (http.Response.HasStarted && failure is PawlException late)
            await PrepareCutOffAsync(http, late);
        ExceptionDispatchInfo.Throw(failure);
    }

    /// <summary>At an exception, the server ends a started reply without its last chunk.</summary>
    /// <remarks>
    /// An abort would discard what is still buffered. A client that receives no byte on a reused connection silently
    /// sends its request again.
    /// </remarks>
    private static async Task PrepareCutOffAsync(HttpContext http, PawlException failure)
    {
        RequestLog.For(http.RequestServices).ReplyCutOff(failure.LockName);
        await http.Response.Body.FlushAsync();
        // HTTP/1.0, which nginx uses by default, has no chunks. Only a reset shows that the body is incomplete.
        if (HttpProtocol.IsHttp10(http.Request.Protocol) && http.Response.ContentLength is null)
        {
            await Task.Delay(ResetDelay); // a flush does not wait for the socket
            http.Abort();
        }
    }

    /// <summary>Runs the callbacks of <c>Response.OnStarting</c>, in which some applications commit.</summary>
    /// <remarks>For a reply without a body, the server would run them after the release. This sends nothing yet.</remarks>
    private static Task StartEmptyReplyAsync(HttpContext http)
    {
        var response = http.Response;
        var canHaveBody = response.StatusCode is >= 200 and not (204 or 304) && !HttpMethods.IsHead(http.Request.Method);
        // After a disconnect, a serializer has written bytes that the server has dropped, but still counts.
        if (canHaveBody && !http.RequestAborted.IsCancellationRequested && response.BodyWriter is { CanGetUnflushedBytes: true, UnflushedBytes: 0 })
            response.ContentLength ??= 0; // as the server would have set it
        return response.StartAsync();
    }
}
