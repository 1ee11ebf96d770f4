using System.IO.Pipelines;
using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore.Requests;

/// <summary>
/// Wraps the response body, and throws <see cref="LockLostException"/> when code is about to write to it after a lock
/// was lost. If nothing has been sent yet, the response can then still become a 503.
/// </summary>
internal sealed class GuardedResponseBody(RequestLockSet locks, IHttpResponseFeature response, IHttpResponseBodyFeature server)
    : IHttpResponseBodyFeature
{
    // True once code has had direct access to the server's body. A postponed flush could then race with its writes.
    private bool isExposed;

    /// <summary>Whether the application has ended the response with <see cref="CompleteAsync"/>.</summary>
    public bool IsCompleted { get; private set; }

    /// <summary>The writer of a request that was holding a lock when it began to write. Otherwise null.</summary>
    public PostponingWriter? Postponing { get; private set; }

    public Stream Stream => Expose(Checked()).Stream;

    public PipeWriter Writer
    {
        get
        {
            var body = Checked();
            if (!isExposed && locks.AreHeld && PostponingWriter.Supports(body))
                Postponing ??= new(response, body);
            return Postponing ?? Expose(body).Writer;
        }
    }

    public void DisableBuffering() => Expose(server).DisableBuffering();

    public Task StartAsync(CancellationToken cancellationToken) => Checked().StartAsync(cancellationToken);

    public Task SendFileAsync(string path, long offset, long? count, CancellationToken cancellationToken) =>
        Expose(Checked()).SendFileAsync(path, offset, count, cancellationToken);

    public Task CompleteAsync()
    {
        var body = Expose(Checked());
        IsCompleted = true;
        return body.CompleteAsync();
    }

    private IHttpResponseBodyFeature Expose(IHttpResponseBodyFeature body)
    {
        isExposed = true;
        Postponing?.StopPostponing();
        return body;
    }

    private IHttpResponseBodyFeature Checked() => locks.TakeLoss(cause: null) is { } loss ? throw loss : server;
}
