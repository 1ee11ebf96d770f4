using System.Globalization;
using System.Text.Json;
using System.Text.Json.Serialization;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Infrastructure;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Options;
using JsonOptions = Microsoft.AspNetCore.Http.Json.JsonOptions;

namespace Pawl.AspNetCore;

/// <summary>The HTTP reply for a refused request, or for one of pawl's exceptions. Immutable.</summary>
/// <remarks>
/// pawl sends it for an exception that the application does not handle. An exception filter or handler that handles
/// all exceptions calls <see cref="From"/>, and uses the problem as its result or reads its properties.
/// Result filters do not run for a problem. To change its format, set <see cref="LockReplyOptions.OnRejected"/>.
/// </remarks>
public sealed class LockProblem : IResult, IStatusCodeHttpResult, IStatusCodeActionResult
{
    private static readonly TimeSpan BusyRetryAfter = TimeSpan.FromSeconds(1), OutageRetryAfter = TimeSpan.FromSeconds(5);

    private readonly PawlException error;
    private bool isRefusal, isInHook;

    private LockProblem(PawlException error, int status, string type, string title, string detail) =>
        (this.error, Status, Type, Title, Detail) = (error, status, type, title, detail);

    /// <summary>400, 409 or 503.</summary>
    public int Status { get; }

    /// <summary>One of <see cref="LockProblemTypes"/>.</summary>
    public string Type { get; }

    /// <summary>What has happened, for the client. It names no lock and no server.</summary>
    public string Title { get; }

    /// <summary>What the client can do.</summary>
    public string Detail { get; }

    /// <summary>The value of the header <c>Retry-After</c>. Null if repeating the request is useless or unsafe.</summary>
    public TimeSpan? RetryAfter { get; private init; }

    int? IStatusCodeHttpResult.StatusCode => Status;

    int? IStatusCodeActionResult.StatusCode => Status;

    /// <summary>Gets the reply for an exception.</summary>
    /// <returns>
    /// Null if the exception is not pawl's, or shows a bug in the application: a <see cref="LockUsageException"/>, or a
    /// timeout behind the caller's own request.
    /// </returns>
    public static LockProblem? From(Exception? exception) => exception switch
    {
        InvalidLockNameException error =>
            new(error, 400, LockProblemTypes.InvalidName, "The request does not name a valid resource.", error.Message),
        LockBusyException { IsHeldByCaller: false } error =>
            new(error, 409, LockProblemTypes.Busy, "The resource is busy.", "Another request is working on it. Try again later.")
            {
                RetryAfter = error.MinHold ?? BusyRetryAfter,
            },
        LockStoreException error =>
            new(error, 503, LockProblemTypes.Unavailable, "The lock store is unavailable.", "Try again later.")
            {
                RetryAfter = OutageRetryAfter,
            },
        LockLostException error =>
            new(error, 503, LockProblemTypes.Lost, "The lock was lost.",
                "The work may have been committed. Check its outcome before you repeat the request."),
        _ => null,
    };

    /// <summary>Sends problem details, or calls <see cref="LockReplyOptions.OnRejected"/>. Logs the cause of a 503.</summary>
    /// <remarks>The reply for an exception drops all earlier headers. If the response has already started, it is cut off.</remarks>
    public Task ExecuteAsync(HttpContext httpContext)
    {
        ArgumentNullException.ThrowIfNull(httpContext);
        if (isInHook)
            return WriteDetailsAsync(httpContext);
        var (response, services) = (httpContext.Response, httpContext.RequestServices);
        var locks = httpContext.Features.Get<RequestLockSet>();
        locks?.TakeLoss(error); // this reply reports it
        locks?.Refusal = null; // a status code page can run the pipeline again
        if (response.HasStarted)
        {
            (locks ?? throw error).LateFailure ??= error;
            return Task.CompletedTask;
        }
        if (Status == StatusCodes.Status503ServiceUnavailable || error is LockBusyException { IsOverThreadLimit: true })
            services.GetService<FailureLog>()?.Write(Status, error);
        if (!isRefusal) // the failed work may have set a cookie or a location
            response.Clear();
        response.ContentType = null;
        response.StatusCode = Status;
        if (RetryAfter is { } delay)
            response.Headers.RetryAfter = Math.Ceiling(delay.TotalSeconds).ToString(CultureInfo.InvariantCulture);

        return services.GetRequiredService<IOptions<LockReplyOptions>>().Value.OnRejected is { } hook
            ? hook(httpContext, new(error, Status, Type, Title, Detail) { RetryAfter = RetryAfter, isInHook = true })
            : WriteDetailsAsync(httpContext);
    }

    /// <summary>The result of an endpoint that did not run.</summary>
    internal static LockProblem Refusal(PawlException reason)
    {
        var problem = From(reason)!;
        problem.isRefusal = true;
        return problem;
    }

    private async Task WriteDetailsAsync(HttpContext httpContext)
    {
        var (response, services) = (httpContext.Response, httpContext.RequestServices);
        var context = new ProblemDetailsContext
        {
            HttpContext = httpContext,
            Exception = error,
            ProblemDetails = { Status = Status, Type = Type, Title = Title, Detail = Detail },
        };
        if (services.GetService<IProblemDetailsService>() is { } writers)
            await writers.TryWriteAsync(context);
        // The result of that call does not tell: MVC's writer reports success for a controller that it ignores.
        if (response.ContentType is not null || response.HasStarted)
            return;
        services.GetRequiredService<IOptions<ProblemDetailsOptions>>().Value.CustomizeProblemDetails?.Invoke(context);
        var json = services.GetRequiredService<IOptions<JsonOptions>>().Value.SerializerOptions;
        await response.WriteAsJsonAsync(
            context.ProblemDetails, json.GetTypeInfo(typeof(ProblemDetails)), "application/problem+json");
    }

    Task IActionResult.ExecuteResultAsync(ActionContext context) => ExecuteAsync(context.HttpContext);
}

/// <summary>Lets an application without reflection, as under Native AOT, write and describe the problems.</summary>
[JsonSerializable(typeof(ProblemDetails)), JsonSerializable(typeof(JsonElement))]
internal sealed partial class ProblemJsonContext : JsonSerializerContext;
