using System.Text.Json;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Diagnostics;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.Http.Json;
using Microsoft.AspNetCore.Mvc.ApiExplorer;
using Microsoft.AspNetCore.Routing;
using Microsoft.Extensions.DependencyInjection;

namespace Pawl.AspNetCore;

/// <summary>Puts pawl's middleware around the application's pipeline, and checks the endpoints.</summary>
internal sealed class PawlStartupFilter : IStartupFilter
{
    /// <summary>AddPawl calls this by name, because its assembly does not reference ASP.NET Core.</summary>
    public static void Register(IServiceCollection services)
    {
        if (services.Any(service => !service.IsKeyedService && service.ImplementationInstance is PawlStartupFilter))
            return;
        // The first filter is the outermost. The lock must also outlast the middleware of other start-up filters.
        services.Insert(0, ServiceDescriptor.Singleton<IStartupFilter>(new PawlStartupFilter()));
        var handler = new LockExceptionHandler();
        services.AddSingleton<IExceptionHandler>(handler).AddSingleton<IDeveloperPageExceptionFilter>(handler);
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
            LossEndpointFilter.AddToActions(endpoints.DataSources);
        EndpointValidator.Validate(app.ApplicationServices);
    };

    private static async Task RunPipelineAsync(HttpContext http, RequestDelegate pipeline)
    {
        var locks = RequestLocks.Begin(http);
        var body = http.Features.Get<IHttpResponseBodyFeature>();
        LockProblem? problem = null;
        try
        {
            await pipeline(http);
            if (locks.AreHeld && !http.Response.HasStarted)
            {
                http.Features.Set(body); // a buffer that middleware has left behind would not start the reply
                await StartEmptyReplyAsync(http);
            }
        }
        catch (PawlException error) when (!http.Response.HasStarted && LockProblem.From(error) is { } mapped)
        {
            problem = mapped;
        }
        finally
        {
            // Completing the response first would save a socket write. But the release can find that the lock was lost,
            // and only an unfinished reply can still be aborted.
            await locks.ReleaseAsync(reportsFailure: problem is not null);
        }
        if (problem is not null)
        {
            http.Features.Set(body); // middleware that buffers replies often leaves its stream behind when it fails
            await problem.ExecuteAsync(http);
        }
    }

    /// <summary>Runs the callbacks of <c>Response.OnStarting</c>, in which some applications commit.</summary>
    /// <remarks>For a reply without a body, the server would run them after the release. This sends nothing yet.</remarks>
    private static Task StartEmptyReplyAsync(HttpContext http)
    {
        var response = http.Response;
        var canHaveBody = response.StatusCode is >= 200 and not (204 or 304) && !HttpMethods.IsHead(http.Request.Method);
        if (canHaveBody && response.BodyWriter is { CanGetUnflushedBytes: true, UnflushedBytes: 0 })
            response.ContentLength ??= 0; // as the server would have set it
        return response.StartAsync();
    }
}
