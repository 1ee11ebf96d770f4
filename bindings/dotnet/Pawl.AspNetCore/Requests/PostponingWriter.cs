using System.IO.Pipelines;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.Server.Kestrel.Core.Features;

namespace Pawl.AspNetCore.Requests;

/// <summary>Lets a short chunked response of a locked request leave in one TCP segment.</summary>
/// <remarks>
/// A chunked response ends only after the release. If its body were sent before, the last chunk would need a second
/// segment, which costs more than the rest of [Lock]. So this writer leaves the first flush to the thread pool, as
/// Kestrel does with the socket write. If the pipeline ends before that work item runs, the flush follows a quick release.
/// A request that continues is not delayed: the work item flushes, or else the next use of the body does.
/// </remarks>
internal sealed class PostponingWriter(IHttpResponseFeature response, IHttpResponseBodyFeature server) : PipeWriter, IThreadPoolWorkItem
{
    // A longer body must not skip the wait for a slow client.
    private const int MaxPostponedBytes = 16 * 1024;

    // A release takes seconds if the store is down. A proxy that has received no byte by then may repeat the request.
    private static readonly TimeSpan MaxWaitForRelease = TimeSpan.FromMilliseconds(50);

    private readonly PipeWriter writer = server.Writer;
    private readonly Lock stateLock = new();
    private bool mayPostpone = true, hasPipelineEnded;
    private Task postponedFlush = Task.CompletedTask;

    // While this is true, the work item may use the server's writer. All other code must first call SendPostponed.
    private volatile bool isPostponed;

    public override bool CanGetUnflushedBytes => writer.CanGetUnflushedBytes;

    public override long UnflushedBytes => Exclusive.UnflushedBytes;

    private PipeWriter Exclusive
    {
        get
        {
            SendPostponed();
            return writer;
        }
    }

    /// <summary>
    /// Returns whether the body belongs to an HTTP/1.x connection of Kestrel. Other servers may not accept a write while
    /// the postponed flush is waiting for the client.
    /// </summary>
    public static bool Supports(IHttpResponseBodyFeature server) => server is IHttpMinResponseDataRateFeature;

    public override Memory<byte> GetMemory(int sizeHint = 0) => Exclusive.GetMemory(sizeHint);

    public override Span<byte> GetSpan(int sizeHint = 0) => Exclusive.GetSpan(sizeHint);

    public override void Advance(int bytes) => Exclusive.Advance(bytes);

    public override ValueTask<FlushResult> WriteAsync(ReadOnlyMemory<byte> source, CancellationToken cancellationToken = default) =>
        Exclusive.WriteAsync(source, cancellationToken);

    public override void CancelPendingFlush() => Exclusive.CancelPendingFlush();

    public override void Complete(Exception? exception = null) => Exclusive.Complete(exception);

    public override ValueTask CompleteAsync(Exception? exception = null) => Exclusive.CompleteAsync(exception);

    public override async ValueTask<FlushResult> FlushAsync(CancellationToken cancellationToken = default)
    {
        // Starting the response runs the application's OnStarting callbacks, and decides whether it is chunked.
        if (mayPostpone)
            await server.StartAsync(cancellationToken);
        var postpones = mayPostpone && !cancellationToken.IsCancellationRequested && response.Headers.TransferEncoding.Count > 0
            && writer is { CanGetUnflushedBytes: true, UnflushedBytes: <= MaxPostponedBytes };
        mayPostpone = false;
        if (!postpones)
            return await Exclusive.FlushAsync(cancellationToken);
        isPostponed = true;
        ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: true);
        return default;
    }

    /// <summary>Starts a postponed flush, and postpones no other. Call it before the body is used in another way.</summary>
    public void StopPostponing()
    {
        mayPostpone = false;
        SendPostponed();
    }

    /// <summary>Keeps the work item from flushing. Call it before the release starts.</summary>
    public void EndPipeline()
    {
        lock (stateLock)
            hasPipelineEnded = true;
    }

    /// <summary>Waits for the release and for a postponed flush, which starts early if the release is slow.</summary>
    public async Task FinishAsync(Task release)
    {
        if (isPostponed)
            await release.WaitAsync(MaxWaitForRelease).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        StopPostponing();
        await release;
        await postponedFlush;
    }

    void IThreadPoolWorkItem.Execute()
    {
        lock (stateLock)
        {
            if (!hasPipelineEnded)
                SendPostponed();
        }
    }

    private void SendPostponed()
    {
        if (!isPostponed)
            return;
        lock (stateLock)
        {
            if (isPostponed)
                postponedFlush = FlushNowAsync();
            isPostponed = false;
        }

        async Task FlushNowAsync() => await writer.FlushAsync();
    }
}
