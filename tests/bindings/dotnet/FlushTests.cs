using System.Buffers;
using System.IO.Pipelines;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.DependencyInjection;

/// <summary>When the bytes of a locked request's reply leave the server.</summary>
public sealed class FlushTests
{
    public static TheoryData<string> Styles => EndpointTests.Styles;

    private static Task<HttpResponseMessage> ReadHeadersAsync(WebApp app, string style = "mvc") =>
        app.Client.SendAsync(new(HttpMethod.Post, $"{style}/empty"), HttpCompletionOption.ResponseHeadersRead).WaitAsync(Long);

    [Theory, MemberData(nameof(Styles))]
    public async Task AShortChunkedReplyLeavesInOnePieceAfterTheRelease(string style)
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(services =>
            services.AddPawl(redis.Url + "?recovery_period=0", options => options.WaitTimeout = Long));
        // The first request is slow anyway, because its code is being compiled.
        Assert.Equal(200, (await app.PostAsync($"{style}/empty")).Item1);
        using var written = new SemaphoreSlim(0);
        app.Work.Run = async (http, ct) =>
        {
            redis.Send("CLIENT PAUSE 120000 WRITE"); // delays the release
            await http.Response.WriteAsJsonAsync("done", ct);
            written.Release();
        };

        // An idle thread can flush before the pipeline has ended, so this need not hold for every request.
        await Eventually(async () =>
        {
            var headers = ReadHeadersAsync(app, style);
            Assert.True(await written.WaitAsync(Long));
            await Task.Delay(Short / 10);
            var followsRelease = !headers.IsCompleted;
            redis.Send("CLIENT UNPAUSE");
            using var response = await headers;
            Assert.Equal((200, "\"done\""), await WebApp.ReadAsync(response));
            return followsRelease;
        });
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AFlushedBodyDoesNotWaitForASlowRelease(string style)
    {
        using var redis = new RedisServer();
        await using var app = await WebApp.StartAsync(services =>
            services.AddPawl(redis.Url + "?recovery_period=0&release_timeout=60s&reply_timeout=60s", options => options.Lease = Long * 10));
        Assert.Equal(200, (await app.PostAsync($"{style}/empty")).Item1);
        app.Work.Run = (http, ct) =>
        {
            redis.Send("CLIENT PAUSE 120000 WRITE");
            return http.Response.WriteAsync("done", ct);
        };
        // Repeat, because an idle thread can flush before the pipeline has ended.
        for (var i = 0; i < 5; i++)
        {
            using var response = await ReadHeadersAsync(app, style);
            await using var body = await response.Content.ReadAsStreamAsync();
            await body.ReadExactlyAsync(new byte[4]).AsTask().WaitAsync(Long);
            var end = body.ReadAsync(new byte[1]).AsTask();
            Assert.False(end.IsCompleted);
            redis.Send("CLIENT UNPAUSE");
            Assert.Equal(0, await end.WaitAsync(Long));
        }
    }

    [Theory]
    [InlineData("awaits")]
    [InlineData("blocks")]
    [InlineData("fills a buffer")]
    [InlineData("fills a buffer of an earlier writer")]
    [InlineData("writes to the stream")]
    public async Task AFlushReachesTheClientWhileTheRequestContinues(string continuation)
    {
        await using var app = await WebApp.StartAsync();
        var received = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        PipeWriter? earlier = null;
        app.Work.Middleware = (http, next) =>
        {
            earlier = continuation.EndsWith("earlier writer") ? http.Response.BodyWriter : null;
            return next();
        };
        app.Work.Run = async (http, ct) =>
        {
            var writer = earlier ?? http.Response.BodyWriter;
            await http.Response.WriteAsync("first ", ct);
            var buffer = continuation.StartsWith("fills") ? writer.GetMemory(6) : Memory<byte>.Empty;
            if (continuation == "writes to the stream")
                await http.Response.Body.WriteAsync("second"u8.ToArray(), ct);
            if (continuation == "blocks")
                received.Task.Wait(Long, ct);
            await received.Task.WaitAsync(Long, ct);
            if ("second"u8.TryCopyTo(buffer.Span))
                writer.Advance(6);
            else if (continuation != "writes to the stream")
                writer.Write("second"u8);
        };
        // Repeat, because the request races with the thread that flushes.
        for (var i = 0; i < 50; i++, received = new(TaskCreationOptions.RunContinuationsAsynchronously))
        {
            using var response = await ReadHeadersAsync(app);
            await using var body = await response.Content.ReadAsStreamAsync();
            var first = new byte[6];
            await body.ReadExactlyAsync(first).AsTask().WaitAsync(Long);
            received.SetResult();
            Assert.Equal("first "u8, first);
            Assert.Equal("second", await new StreamReader(body).ReadToEndAsync());
        }
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task AFlushReachesTheClientAlthoughTheRequestThenFails(string style)
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Run = async (http, ct) =>
        {
            await http.Response.WriteAsync("first", ct);
            throw new FormatException();
        };
        using var response = await ReadHeadersAsync(app, style);
        var body = new MemoryStream();
        await Assert.ThrowsAsync<HttpRequestException>(() => response.Content.CopyToAsync(body));
        Assert.Equal("first"u8, body.ToArray());
    }

    [Fact]
    public async Task TheFlushOfALongBodyWaitsForTheClient()
    {
        await using var app = await WebApp.StartAsync();
        var hasWaited = new TaskCompletionSource<bool>(TaskCreationOptions.RunContinuationsAsynchronously);
        app.Work.Run = async (http, ct) =>
        {
            http.Response.BodyWriter.Write(new byte[64 << 20]); // more than the sockets can buffer
            var flush = http.Response.BodyWriter.FlushAsync(ct);
            hasWaited.SetResult(!flush.IsCompleted);
            await flush;
        };
        using var response = await ReadHeadersAsync(app);
        Assert.True(await hasWaited.Task.WaitAsync(Long));
        await response.Content.CopyToAsync(Stream.Null);
    }
}
