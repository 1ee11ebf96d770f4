using Microsoft.AspNetCore.Http.Features;
using Pawl;
using Pawl.AspNetCore;

namespace Microsoft.AspNetCore.Builder;

/// <summary>Chooses where in the pipeline pawl's exceptions become replies.</summary>
public static class LockApplicationBuilderExtensions
{
    /// <summary>Sends the <see cref="LockProblem"/> here, so that earlier middleware sees its status and no exception.</summary>
    /// <remarks>
    /// Optional. Call it after request logging and metrics, and <b>before any middleware that commits</b>, which needs
    /// the exception to roll back. It does not change how long a lock lasts.
    /// </remarks>
    public static IApplicationBuilder UseLockProblems(this IApplicationBuilder app) => app.Use(next => async http =>
    {
        var body = http.Features.Get<IHttpResponseBodyFeature>();
        try
        {
            await next(http);
        }
        catch (PawlException error) when (!http.Response.HasStarted && LockProblem.From(error) is { } problem)
        {
            http.Features.Set(body);
            await problem.ExecuteAsync(http);
        }
    });
}
