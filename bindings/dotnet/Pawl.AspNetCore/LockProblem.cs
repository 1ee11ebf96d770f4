using System.Globalization;
using System.Text.Json;
using System.Text.Json.Serialization;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Mvc.Infrastructure;
using Microsoft.Extensions.Options;
using JsonOptions = Microsoft.AspNetCore.Http.Json.JsonOptions;

namespace Pawl.AspNetCore;

/// <summary>
/// The HTTP error reply for a request that did not get its lock, or that failed with one of pawl's exceptions.
/// Immutable.
/// </summary>
/// <remarks>
/// pawl sends this reply if the application does not handle the exception. If your exception filter or handler catches
/// all exceptions, call <see cref="From"/> there, and use the problem as the result or read its properties. MVC's
/// result filters do not run for this reply. To change its format, set <see cref="LockReplyOptions.OnRejected"/>.
/// </remarks>
public sealed class LockProblem : IResult, IStatusCodeHttpResult, IStatusCodeActionResult
{
    private static readonly TimeSpan BusyRetryAfter = TimeSpan.FromSeconds(1), OutageRetryAfter = TimeSpan.FromSeconds(5);

    private readonly PawlException error;

    // isRefusal means that the endpoint did not run. isInHook marks the copy that OnRejected receives: executing that
    // copy sends the problem details instead of calling OnRejected again.
    private bool isRefusal, isInHook;

    private LockProblem(PawlException error, int status, string type, string title, string detail) =>
        (this.error, Status, Type, Title, Detail) = (error, status, type, title, detail);

    /// <summary>
    /// The HTTP status: 400 for an invalid lock name, 409 for a busy lock, and 503 for a store failure or a lost lock.
    /// </summary>
    public int Status { get; }

    /// <summary>One of <see cref="LockProblemTypes"/>.</summary>
    public string Type { get; }

    /// <summary>
    /// A short description of the error for the client. It reveals no lock name and no server address.
    /// </summary>
    public string Title { get; }

    /// <summary>Advice for the client, such as "Try again later."</summary>
    public string Detail { get; }

    /// <summary>
    /// The value of the header <c>Retry-After</c>. Null if repeating the request is useless or unsafe.
    /// </summary>
    public TimeSpan? RetryAfter { get; private init; }

    int? IStatusCodeHttpResult.StatusCode => Status;

    int? IStatusCodeActionResult.StatusCode => Status;

    /// <summary>Gets the reply for an exception.</summary>
    /// <returns>
    /// The reply, or null if the exception is not pawl's or indicates a bug in the application. Such bugs are a
    /// <see cref="LockUsageException"/> other than an invalid name, and a wait for a lock that the caller's own request
    /// holds.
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

    /// <summary>
    /// Sends problem details, or calls <see cref="LockReplyOptions.OnRejected"/>. Logs the cause of a 503.
    /// </summary>
    /// <remarks>
    /// The reply for an exception discards all response headers that were set before. If the response has already
    /// started, it is aborted instead, so that the client does not take it for a success.
    /// </remarks>
    public Task ExecuteAsync(HttpContext httpContext)
    {
        ArgumentNullException.ThrowIfNull(httpContext);
        if (isInHook)
            return WriteDetailsAsync(httpContext);
        var (response, services) = (httpContext.Response, httpContext.RequestServices);
        var locks = httpContext.Features.Get<RequestLockSet>();
        // Mark any loss as reported by this reply. Otherwise writing the reply would throw the loss again.
        locks?.TakeLoss(error);
        // Clear the pending error reply. A status code page can run the pipeline again, and RefusalFilter must not
        // replace that page with this reply.
        locks?.Refusal = null;
        if (response.HasStarted)
        {
            (locks ?? throw error).LateFailure ??= error;
            return Task.CompletedTask;
        }
        if (Status == StatusCodes.Status503ServiceUnavailable || error is LockBusyException { IsOverThreadLimit: true })
            services.GetService<FailureLog>()?.Write(Status, error);
        // If the endpoint has run and failed, discard the headers that it set, such as a cookie or a location.
        if (!isRefusal)
            response.Clear();
        response.ContentType = null;
        response.StatusCode = Status;
        if (RetryAfter is { } delay)
            response.Headers.RetryAfter = Math.Ceiling(delay.TotalSeconds).ToString(CultureInfo.InvariantCulture);

        return services.GetRequiredService<IOptions<LockReplyOptions>>().Value.OnRejected is { } hook
            ? hook(httpContext, new(error, Status, Type, Title, Detail) { RetryAfter = RetryAfter, isInHook = true })
            : WriteDetailsAsync(httpContext);
    }

    /// <summary>
    /// Creates the reply for an endpoint that did not run, because its lock was not acquired. This reply keeps the
    /// response headers that are already set.
    /// </summary>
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
        // Look at the response to see whether a writer has sent the problem. The result of TryWriteAsync is not
        // reliable: MVC's writer reports success even for a controller for which it writes nothing.
        if (response.ContentType is not null || response.HasStarted)
            return;
        services.GetRequiredService<IOptions<ProblemDetailsOptions>>().Value.CustomizeProblemDetails?.Invoke(context);
        var json = services.GetRequiredService<IOptions<JsonOptions>>().Value.SerializerOptions;
        await response.WriteAsJsonAsync(
            context.ProblemDetails, json.GetTypeInfo(typeof(ProblemDetails)), "application/problem+json");
    }

    Task IActionResult.ExecuteResultAsync(ActionContext context) => ExecuteAsync(context.HttpContext);
}

/// <summary>
/// Source-generated JSON metadata for problem details. An application without reflection, as under Native AOT, needs it
/// to send pawl's error replies and to describe them in OpenAPI.
/// </summary>
[JsonSerializable(typeof(ProblemDetails)), JsonSerializable(typeof(JsonElement))]
internal sealed partial class ProblemJsonContext : JsonSerializerContext;
