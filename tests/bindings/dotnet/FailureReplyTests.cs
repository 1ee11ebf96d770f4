using System.Collections.Concurrent;
using System.Diagnostics;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Diagnostics;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Mvc;
using Microsoft.Extensions.DependencyInjection;
using Pawl.AspNetCore;

/// <summary>How a failure travels through the pipeline, and which reply it becomes.</summary>
public sealed class FailureReplyTests
{
    public static TheoryData<string> Styles => EndpointTests.Styles;

    public static MatrixTheoryData<string, string> Hosts =>
        new(["/mvc", "/minimal"], ["plain", "exception handler", "error page", "developer page", "buffering"]);

    private static Task<WebApp> StartAsync(string host) => WebApp.StartAsync(
        services =>
        {
            services.AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Short);
            if (host == "exception handler")
                services.AddProblemDetails();
        },
        app => _ = host switch
        {
            "exception handler" => app.UseExceptionHandler(),
            "error page" => app.UseExceptionHandler("/mvc/unlocked"),
            "buffering" => app.Use(BufferAsync),
            _ => app,
        },
        environment: host == "developer page" ? "Development" : "Production");

    /// <summary>As many loggers of replies do, this restores the body only after a success.</summary>
    private static async Task BufferAsync(HttpContext http, RequestDelegate next)
    {
        using var buffer = new MemoryStream();
        (var body, http.Response.Body) = (http.Response.Body, buffer);
        await next(http);
        await (http.Response.Body = body).WriteAsync(buffer.ToArray());
    }

    [Theory, MemberData(nameof(Hosts))]
    public async Task AFailureIsAnExceptionInEveryLayerAndThenTheDocumentedReply(string style, string host)
    {
        await using var app = await StartAsync(host);
        await using var busy = await app.Locks.AcquireAsync("order:busy");
        Func<HttpContext, Task> acquire = _ => app.Locks.AcquireAsync("order:busy").AsTask();
        (string Path, Func<HttpContext, Task> Fail, int Status, string Type, double? RetryAfter)[] cases =
        [
            ("order/1", acquire, 409, LockProblemTypes.Busy, 1),
            ("unlocked", acquire, 409, LockProblemTypes.Busy, 1),
            ("order/2", app.LoseAsync, 503, LockProblemTypes.Lost, null), // returns normally
            ("brief", http => Canceled(http.RequestAborted), 503, LockProblemTypes.Lost, null),
            ("unlocked", _ => throw new LockStoreException("down"), 503, LockProblemTypes.Unavailable, 5),
        ];
        var seen = new List<Exception?>();
        app.Work.Filter = async (_, next) => seen.Add(await next());
        app.Work.Middleware = async (_, next) =>
        {
            seen.Add(await Record.ExceptionAsync(next));
            throw seen[^1]!;
        };
        foreach (var (path, fail, status, type, retryAfter) in cases)
        {
            seen.Clear();
            app.Work.Run = (http, _) =>
            {
                http.Response.Headers.Location = "/orders/1";
                http.Response.Cookies.Append("order", "1");
                return fail(http);
            };
            var response = await app.Client.PostAsync($"{style}/{path}", null);
            Assert.Equal((status, type), await WebApp.ReadAsync(response));
            Assert.Equal(retryAfter, response.Headers.RetryAfter?.Delta?.TotalSeconds);
            Assert.False(response.Headers.Contains("Location") || response.Headers.Contains("Set-Cookie"));
            Assert.Equal([type, type], seen.Select(error => LockProblem.From(error)?.Type));
        }
    }

    [Theory, MemberData(nameof(Hosts))]
    public async Task ARefusalIsAResultThatKeepsTheHeadersAndLogsNothing(string style, string host)
    {
        await using var app = await StartAsync(host);
        await using var busy = await app.Locks.AcquireAsync("order:busy");
        var seen = new ConcurrentQueue<Exception?>();
        app.Work.ExceptionFilter = _ => new StatusCodeResult(500);
        app.Work.Middleware = async (http, next) =>
        {
            http.Response.Headers.XFrameOptions = "DENY";
            seen.Enqueue(await Record.ExceptionAsync(next));
        };
        var response = await app.Client.PostAsync($"{style}/order/busy", null);
        Assert.Equal((409, LockProblemTypes.Busy), await WebApp.ReadAsync(response));
        Assert.True(response.Headers.Contains("X-Frame-Options"));
        Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync($"{style}/cart", new Cart(null)));
        await app.Host.StopAsync();
        Assert.Equal([null, null], seen);
        Assert.DoesNotContain(app.Log.Entries, entry => entry.Error is not null);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task OneHookFormatsRefusalsAndFailures(string style)
    {
        await using var app = await WebApp.StartAsync(services => services
            .AddPawl(NewMemoryUrl(), options => options.WaitTimeout = Short)
            .Configure<LockReplyOptions>(options => options.OnRejected = (http, problem) =>
                problem.Status == 400 ? problem.ExecuteAsync(http) : http.Response.WriteAsJsonAsync(new[] { problem.Status })));
        await using var busy = await app.Locks.AcquireAsync("order:busy");
        app.Work.Run = (http, _) => app.LoseAsync(http);
        Assert.Equal((409, "[409]"), await app.PostAsync($"{style}/order/busy"));
        Assert.Equal((503, "[503]"), await app.PostAsync($"{style}/order/1"));
        Assert.Equal((400, LockProblemTypes.InvalidName), await app.PostAsync($"{style}/cart", new Cart(null)));
    }

    [Fact]
    public async Task AnOutageIsARefusalAndLogsOneStackTracePerSecond()
    {
        await using var app = await WebApp.StartAsync("redis://127.0.0.1:1", Short);
        app.Work.ExceptionFilter = _ => new StatusCodeResult(500);
        var clock = Stopwatch.StartNew();
        var replies = await Task.WhenAll(Enumerable.Range(0, 100).Select(i => app.PostAsync($"/mvc/order/{i}")));
        Assert.All(replies, reply => Assert.Equal((503, LockProblemTypes.Unavailable), reply));
        Assert.InRange(app.Log.Entries.Count(entry => entry.Error is not null), 1, 1 + clock.Elapsed.TotalSeconds);
    }

    [Theory]
    [InlineData("")]
    [InlineData("/group")]
    public async Task AnEndpointFilterOfAControllerSeesALossThatTheActionIgnored(string prefix)
    {
        var inner = new Work();
        await using var app = await WebApp.StartAsync(configure: host =>
        {
            host.MapControllers().AddEndpointFilter(inner);
            host.MapGroup("group").AddEndpointFilter(inner).MapControllers();
        });
        Exception? seen = null;
        inner.Filter = async (_, next) => seen = await next();
        Assert.Equal((200, "done"), await app.PostAsync($"{prefix}/mvc/order/1"));
        app.Work.Run = (http, _) => app.LoseAsync(http);
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{prefix}/mvc/order/2"));
        Assert.IsType<LockLostException>(seen);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ALossThatCancelsTheSerializerIsThrownAtMiddleware(string style)
    {
        await using var app = await StartAsync("buffering");
        var committed = false;
        app.Work.Run = (http, ct) => Task.WhenAll(app.LoseAsync(http), Task.Delay(Long, ct));
        app.Work.Middleware = async (_, next) =>
        {
            await next();
            committed = true;
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/stream"));
        Assert.False(committed);
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ARollbackThatTheLossCancelsStillGives503(string style)
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Run = (http, _) => app.LoseAsync(http);
        app.Work.Filter = async (http, next) =>
        {
            await next();
            http.RequestAborted.ThrowIfCancellationRequested();
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/order/1"));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ALossInAnEarlierFilterKeepsTheEndpointFromRunning(string style)
    {
        await using var app = await WebApp.StartAsync();
        var ran = false;
        app.Work.Run = (_, _) => Task.FromResult(ran = true);
        app.Work.Filter = async (http, next) =>
        {
            await app.LoseAsync(http);
            await next();
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/order/1"));
        Assert.False(ran);
    }

    [Theory]
    [InlineData("Production", true)]
    [InlineData("Production", false)]
    [InlineData("Development", false)]
    public async Task TheApplicationsHandlerComesFirstInAnyOrderOfRegistration(string environment, bool registeredFirst)
    {
        var handler = new TeapotHandler();
        await using var app = await WebApp.StartAsync(services =>
        {
            if (!registeredFirst)
                services.AddPawl(NewMemoryUrl());
            services.AddProblemDetails().AddSingleton<IExceptionHandler>(handler).AddSingleton<IDeveloperPageExceptionFilter>(handler);
            if (registeredFirst)
                services.AddPawl(NewMemoryUrl());
        }, host => _ = environment == "Production" ? host.UseExceptionHandler() : host, environment: environment);

        app.Work.Run = (_, _) => throw new LockBusyException("busy");
        Assert.Equal((418, ""), await app.PostAsync("/mvc/order/1"));
        app.Work.Run = (http, _) => app.LoseAsync(http);
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/mvc/order/2"));
    }

    [Fact]
    public async Task AnExceptionFilterComesFirstAndCanUseTheMapping()
    {
        await using var app = await WebApp.StartAsync();
        app.Work.Run = (http, _) => app.LoseAsync(http);
        app.Work.ExceptionFilter = error => new ObjectResult(new[] { LockProblem.From(error)!.Status }) { StatusCode = 200 };
        Assert.Equal((200, "[503]"), await app.PostAsync("/mvc/order/1"));
        app.Work.ExceptionFilter = LockProblem.From;
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync("/mvc/order/2"));
        Assert.Null(LockProblem.From(new LockUsageException("a bug")));
    }

    [Theory, MemberData(nameof(Styles))]
    public async Task ALossDuringAFiltersCommitCancelsItAndGives503(string style)
    {
        await using var app = await WebApp.StartAsync();
        var canceled = false;
        app.Work.Filter = async (http, next) =>
        {
            await next();
            await app.LoseAsync(http);
            canceled = true;
        };
        Assert.Equal((503, LockProblemTypes.Lost), await app.PostAsync($"{style}/order/1"));
        Assert.True(canceled);
    }

    [Fact]
    public async Task ADisconnectBeforeAJsonReplyLogsNoError()
    {
        using var disconnect = new CancellationTokenSource();
        await using var app = await WebApp.StartAsync(configure: host => host.MapPost("json", async (CancellationToken ct) =>
        {
            await disconnect.CancelAsync();
            await Canceled(ct);
            return new Customer("1");
        }).WithLock(new LockAttribute("k") { Shared = true }));
        await Assert.ThrowsAnyAsync<OperationCanceledException>(() => app.PostAsync("/json", ct: disconnect.Token));
        await app.Host.StopAsync();
        Assert.DoesNotContain(app.Log.Entries, entry => entry.Error is not null);
    }

    private sealed class TeapotHandler : IExceptionHandler, IDeveloperPageExceptionFilter
    {
        public ValueTask<bool> TryHandleAsync(HttpContext http, Exception exception, CancellationToken ct)
        {
            if (exception is LockBusyException)
                http.Response.StatusCode = 418;
            return new(exception is LockBusyException);
        }

        public async Task HandleExceptionAsync(ErrorContext error, Func<ErrorContext, Task> next)
        {
            if (!await TryHandleAsync(error.HttpContext, error.Exception, default))
                await next(error);
        }
    }
}
