using System.Net.Sockets;
using System.Text;
using System.Text.RegularExpressions;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Pawl.AspNetCore;

/// <summary>
/// Compares the bytes that Kestrel sends for a locked endpoint with those of an application without pawl. HttpClient
/// would hide which HTTP/2 frame ends a reply, and most gRPC clients depend on that.
/// </summary>
public sealed class UnchangedReplyTests
{
    private static readonly (string Name, int Status, Func<HttpResponse, Task> Write)[] Replies =
    [
        ("empty", 200, _ => Task.CompletedTask),
        ("text", 200, response => response.WriteAsync("text")),
        ("unflushed", 200, Do(response => Encoding.ASCII.GetBytes("text", response.BodyWriter))),
        ("204", 204, Do(response => response.StatusCode = 204)),
        ("205", 205, Do(response => response.StatusCode = 205)),
        ("304", 304, Do(response => response.StatusCode = 304)),
        ("redirect", 302, Do(response => response.Redirect("/next"))),
        ("file range", 206, response =>
            Results.File(typeof(Work).Assembly.Location, enableRangeProcessing: true).ExecuteAsync(response.HttpContext)),
        ("missing body", 500, Do(response => response.ContentLength = 4)),
        ("only trailers", 200, response => WriteGrpcAsync(response, message: null)),
        ("gRPC with a message", 200, response => WriteGrpcAsync(response, new byte[5])),
        ("gRPC without a message", 200, Do(SetGrpcError)),
        ("gRPC status from OnStarting", 200, OnStarting(Do(SetGrpcError))),
        ("204 from OnStarting", 204, OnStarting(Do(response => response.StatusCode = 204))),
        ("body from OnStarting", 200, OnStarting(Append("a"), response => response.WriteAsync("text"))),
        ("order of OnStarting", 200, OnStarting(Append("a"), OnStarting(Append("b")), Append("c"))),
        ("exception in OnStarting", 500, OnStarting(Append("a"), _ => throw new FormatException())),
    ];

    [Theory, InlineData(HttpProtocols.Http1), InlineData(HttpProtocols.Http2)]
    public async Task ALockedEndpointRepliesLikeAnUnlockedOne(HttpProtocols protocol)
    {
        IServiceCollection UseProtocol(IServiceCollection services) => services.Configure<KestrelServerOptions>(
            kestrel => kestrel.ConfigureEndpointDefaults(endpoint => endpoint.Protocols = protocol));
        var run = (Work work, HttpContext http) => work.Run(http, default);
        await using var app = await WebApp.StartAsync(
            services => UseProtocol(services).AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Long),
            host =>
            {
                host.Map("request", run).WithLock("k");
                host.Map("action", run).WithLock(new LockAttribute("k") { Scope = LockScope.Action });
                host.Map("service", http => http.Locks.RunAndHoldAsync("k", _ => run(host.Services.GetRequiredService<Work>(), http)));
            },
            typeof(AnyMethodController));
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders();
        UseProtocol(builder.Services).AddSingleton(app.Work);
        await using var plain = builder.Build();
        plain.Urls.Add("http://127.0.0.1:0");
        plain.Map("/", run);
        await plain.StartAsync();

        var differences = new List<string>();
        foreach (var (name, status, write) in Replies)
        {
            app.Work.Run = (http, _) => write(http.Response);
            foreach (var method in new[] { "GET", "HEAD" })
            {
                var expected = Send(plain, protocol, method, "/");
                if ((protocol, method) is (HttpProtocols.Http1, "GET"))
                    Assert.StartsWith($"HTTP/1.1 {status}", expected);
                differences.AddRange(
                    from path in new[] { "/controller", "/request", "/action", "/service" }
                    let actual = Send(app.Host, protocol, method, path)
                    where actual != expected
                    select $"{name}, {method} {path}:\n{actual}\ninstead of\n{expected}");
            }
        }
        Assert.True(differences.Count == 0, string.Join("\n\n", differences));
    }

    private static Func<HttpResponse, Task> Do(Action<HttpResponse> change) => response =>
    {
        change(response);
        return Task.CompletedTask;
    };

    private static Func<HttpResponse, Task> Append(string value) => Do(response => response.Headers.Append("order", value));

    private static Func<HttpResponse, Task> OnStarting(params Func<HttpResponse, Task>[] callbacks) =>
        Do(response => Array.ForEach(callbacks, callback => response.OnStarting(() => callback(response))));

    private static void SetGrpcError(HttpResponse response) =>
        (response.ContentType, response.Headers.GrpcStatus, response.Headers.GrpcMessage) = ("application/grpc", "9", "sold out");

    private static async Task WriteGrpcAsync(HttpResponse response, byte[]? message)
    {
        response.ContentType = "application/grpc";
        if (message is not null)
            await response.Body.WriteAsync(message);
        if (response.SupportsTrailers())
            response.AppendTrailer("grpc-status", "0");
    }

    /// <summary>Sends one request on a new connection, and returns the reply without its dates.</summary>
    private static string Send(WebApplication host, HttpProtocols protocol, string method, string path)
    {
        using var client = new TcpClient("127.0.0.1", new Uri(host.Urls.Single()).Port) { ReceiveTimeout = (int)Long.TotalMilliseconds };
        var stream = client.GetStream();
        stream.Write(Encoding.Latin1.GetBytes(protocol == HttpProtocols.Http2
            ? Http2Request((":method", method), (":scheme", "http"), (":path", path), (":authority", "shop"), ("range", "bytes=1-4"))
            : $"{method} {path} HTTP/1.1\r\nHost: shop\r\nRange: bytes=1-4\r\nConnection: close\r\n\r\n"));
        var reply = protocol == HttpProtocols.Http2 ? ReadFrames(stream) : new StreamReader(stream, Encoding.Latin1).ReadToEnd();
        return Regex.Replace(reply, @"\w{3}, .{20} GMT", "");
    }

    /// <summary>Returns the preface, an empty SETTINGS frame, and a HEADERS frame with literal fields that ends stream 1.</summary>
    private static string Http2Request(params (string Name, string Value)[] fields)
    {
        var block = string.Concat(fields.Select(each => $"\0{(char)each.Name.Length}{each.Name}{(char)each.Value.Length}{each.Value}"));
        return "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\0\0\0\u0004\0\0\0\0\0" + $"\0\0{(char)block.Length}\u0001\u0005\0\0\0\u0001{block}";
    }

    /// <summary>Describes the frames of stream 1. It joins adjacent DATA frames, whose boundaries depend on timing.</summary>
    private static string ReadFrames(Stream stream)
    {
        const byte Data = 0, Headers = 1, EndStream = 1;
        var (text, header) = ("", new byte[9]);
        while (true)
        {
            stream.ReadExactly(header);
            var (payload, type, flags, streamId) = (new byte[header[1] << 8 | header[2]], header[3], header[4], header[8]);
            stream.ReadExactly(payload);
            if (streamId != 1)
                continue;
            text += type == Data ? Encoding.Latin1.GetString(payload) : $"[frame {type}, flags {flags}: {Encoding.Latin1.GetString(payload)}]";
            if (type is not (Data or Headers) || (flags & EndStream) != 0)
                return text;
        }
    }
}

public sealed class AnyMethodController(Work work) : ControllerBase
{
    [Route("controller"), Lock("k")]
    public Task Run() => work.Run(HttpContext, default);
}
