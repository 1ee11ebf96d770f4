using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore.Requests;

/// <summary>
/// Records the callbacks of <c>Response.OnStarting</c>, in which some applications commit, so that pawl can run them
/// under the request's locks. For a response without a body, the server would run them only after the release.
/// </summary>
/// <remarks>
/// <c>Response.StartAsync</c> would run them too, but it changes the reply, because the server must then expect a body.
/// On HTTP/2, the headers would no longer end the stream, and most gRPC clients would lose the call's status.
/// </remarks>
internal sealed class StartingCallbacks(RequestLockSet locks, IHttpResponseFeature server) : IHttpResponseFeature
{
    private Stack<(Func<object, Task> Callback, object State)>? pending;

    public int StatusCode { get => server.StatusCode; set => server.StatusCode = value; }

    public string? ReasonPhrase { get => server.ReasonPhrase; set => server.ReasonPhrase = value; }

    public IHeaderDictionary Headers { get => server.Headers; set => server.Headers = value; }

    [Obsolete("Use IHttpResponseBodyFeature.Stream.")]
    public Stream Body { get => server.Body; set => server.Body = value; }

    public bool HasStarted => server.HasStarted;

    public void OnCompleted(Func<object, Task> callback, object state) => server.OnCompleted(callback, state);

    public void OnStarting(Func<object, Task> callback, object state)
    {
        // Register with the server each time, so that it still throws if the response has started.
        server.OnStarting(static self => ((StartingCallbacks)self).RunAsync(), this);
        (pending ??= new()).Push((callback, state));
    }

    /// <summary>Runs the action when the response starts, after all callbacks of the application.</summary>
    public void AfterCallbacks(Action action) => server.OnStarting(async _ =>
    {
        if (pending is { Count: > 0 })
            await RunAsync();
        action();
    }, this);

    /// <summary>Runs the callbacks that have not run yet, newest first, as the server would.</summary>
    private async Task RunPendingAsync()
    {
        try
        {
            while (pending is not null && pending.TryPop(out var next))
                await next.Callback(next.State);
        }
        finally
        {
            // If a callback has thrown, skip the others. With the error reply, they would commit after the release.
            pending?.Clear();
        }
    }

    /// <summary>
    /// Runs the callbacks, and throws if a lock was lost meanwhile. If the server has called them to start the response,
    /// it then replies with 500.
    /// </summary>
    /// <remarks>
    /// The write that starts the response usually has <c>RequestAborted</c>, which the loss has canceled. Kestrel would
    /// abort the connection before the first byte, and the client would silently repeat the committed work.
    /// </remarks>
    public Task RunAsync() => pending is null ? Task.CompletedTask : locks.RunAndThrowIfLostAsync(RunPendingAsync);
}
