using System.IO.Pipelines;
using Microsoft.AspNetCore.Http.Features;

namespace Pawl.AspNetCore;

/// <summary>
/// Wraps the response body, and throws <see cref="LockLostException"/> when code is about to write to it after a lock
/// was lost. If nothing has been sent yet, the response can then still become a 503.
/// </summary>
internal sealed class GuardedResponseBody(RequestLockSet locks, IHttpResponseBodyFeature server) : IHttpResponseBodyFeature
{
    /// <summary>Whether the application has ended the response with <see cref="CompleteAsync"/>.</summary>
    public bool IsCompleted { get; private set; }

    public Stream Stream => Checked().Stream;

    public PipeWriter Writer => Checked().Writer;

    public void DisableBuffering() => server.DisableBuffering();

    public Task StartAsync(CancellationToken cancellationToken) => Checked().StartAsync(cancellationToken);

    public Task SendFileAsync(string path, long offset, long? count, CancellationToken cancellationToken) =>
        Checked().SendFileAsync(path, offset, count, cancellationToken);

    public Task CompleteAsync()
    {
        var body = Checked();
        IsCompleted = true;
        return body.CompleteAsync();
    }

    private IHttpResponseBodyFeature Checked() => locks.TakeLoss(cause: null) is { } loss ? throw loss : server;
}
